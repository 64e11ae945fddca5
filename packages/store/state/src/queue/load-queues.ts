/**
 * Rebuilds the in-memory indexes of all queues (queue-table.ts) from their keys on disk, whenever a state is loaded.
 * The keys `job/ID`, which hold the jobs' data, are not indexed. They are most of a queue's bytes, and are skipped.
 */
import { prefixEnd } from '@kvd/store-protocol';
import type { Done } from '@kvd/log-core';
import { type Coroutine, keyText, nextPairs, type OrderedStore, run } from '@kvd/storage';
import { checkRecord, isStub } from '../kv/kv-record.js';
import { withLoadedValue } from '../persistence/out-of-line-values.js';
import { generationPrefix, kvKey, stateKey, userKey } from '../persistence/state-records.js';
import { parseQueueKey, prefixOf, QUEUES_PREFIX } from './queue-keys.js';
import { QueueTable } from './queue-table.js';

const PAGE_PAIRS = 1_024;
/** After this many keys `job/ID` in a row, seeking past the rest is cheaper than reading them. */
const SEEK_AFTER_JOBS = 128;

/**
 * `generation` is the number in the disk key prefix of the current state (state-records.ts). Reports StoreError
 * damaged, or a disk error, to `done`.
 */
export function loadQueues(store: OrderedStore, generation: number, done: Done<QueueTable>): void {
  const table = new QueueTable();
  run(store, readQueueKeys(store, generation, table), (error) => done(error, table));
}

/**
 * Reads every indexed key of every queue, verifies its checksum, and adds it to `table`. The state must not be
 * written meanwhile.
 */
function* readQueueKeys(store: OrderedStore, generation: number, table: QueueTable): Coroutine {
  const prefix = generationPrefix(generation);
  const endOf = (keyPrefix: string): Buffer => Buffer.from(prefixEnd(kvKey(prefix, keyPrefix)));
  const lt = endOf(QUEUES_PREFIX);
  // A large value is stored apart from its record, and `withLoadedValue()` fetches it with this function.
  const read = (unprefixedKey: Buffer): Buffer | undefined => store.get(stateKey(generation, unprefixedKey));
  let reader = store.range({ gte: kvKey(prefix, QUEUES_PREFIX), lt });
  let jobsInARow = 0;
  /** The queue of the last key `job/ID`. */
  let queueName = '';
  try {
    for (;;) {
      const pairs = yield* nextPairs(reader, PAGE_PAIRS);
      if (pairs.length === 0) return;
      for (const [diskKey, bytes] of pairs) {
        const key = userKey(diskKey);
        const text = keyText(key);
        const queueKey = parseQueueKey(text);
        if (queueKey?.kind === 'job') {
          jobsInARow = queueKey.queue === queueName && queueKey.hasRest ? jobsInARow + 1 : 0;
          queueName = queueKey.queue;
          continue;
        }
        jobsInARow = 0;
        const record = checkRecord(key, bytes);
        table.update(text, isStub(record) ? withLoadedValue(key, record, read) : record);
      }
      if (jobsInARow < SEEK_AFTER_JOBS) continue;
      reader.close();
      reader = store.range({ gte: endOf(`${prefixOf(queueName)}job/`), lt });
      jobsInARow = 0;
    }
  } finally {
    reader.close();
  }
}
