/**
 * Rebuilds the in-memory indexes of all queues (queue-table.ts) from their keys on disk, whenever a state is loaded.
 */
import type { Done } from '@kvd/replica';
import { forEachPair, keyBytes, keyText, type OrderedStore } from '@kvd/storage';
import { checkRecord } from '../kv/kv-record.js';
import { generationPrefix, kvKey, stateKey, userKey } from '../persistence/state-records.js';
import { withLoadedValue } from '../persistence/out-of-line-values.js';
import { QUEUES_PREFIX, parseQueueKey } from './queue-keys.js';
import { QueueTable } from './queue-table.js';
import { prefixEnd } from '@kvd/protocol';

/**
 * `generation` is the number in the disk key prefix of the current state (state-records.ts). Reports StoreError
 * damaged, or a disk error, to `done`.
 */
export function loadQueues(store: OrderedStore, generation: number, done: Done<QueueTable>): void {
  const table = new QueueTable();
  const prefix = generationPrefix(generation);
  const from = kvKey(prefix, QUEUES_PREFIX);
  forEachPair(
    store.range({ gte: from, lt: Buffer.from(prefixEnd(from)) }),
    ([diskKey, record]) => {
      const key = userKey(diskKey);
      const text = keyText(key);
      // The table does not index the contents of jobs.
      if (parseQueueKey(text)?.kind === 'job') return;
      // A large value is stored apart from its record, and `withLoadedValue()` fetches it with this function.
      const read = (unprefixedKey: Buffer): Buffer | undefined =>
        store.get(stateKey(generation, unprefixedKey));
      table.update(text, withLoadedValue(keyBytes(text), checkRecord(key, record), read));
    },
    (error) => done(error, table),
  );
}
