/** Serves the request that lists journals, with the last number and the retention policy of each. */
import {
  JOURNAL_PAGE_MAX,
  journalPrefix,
  JOURNALS_PREFIX,
  type JournalsPage,
  type JournalsRequest,
  prefixEnd,
} from '@kvd/store-protocol';
import { type Coroutine, nextPairs } from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { compareText } from '../kv/compare-text.js';
import { PREFIX_BYTES, stateKey } from '../persistence/state-records.js';
import { toKeyString } from '../queue/queue-keys.js';
import { decodeJournal, type Journal, journalRecordKey } from './journal-records.js';

/** Merges the records in memory with those on disk, both as they are when the read begins, in the order of their keys. */
export function* journalsPage(
  { journals: table, store, generation, revision }: StateModel,
  { after }: Pick<JournalsRequest, 'after'>,
): Coroutine<JournalsPage> {
  const { floor } = table;
  const afterPrefix = after === '' ? JOURNALS_PREFIX : journalPrefix(after);
  const afterKey = toKeyString(afterPrefix);
  const found = new Map<string, JournalsPage['journals'][number]>();
  const add = ({ prefix, last, retention }: Journal): void => {
    const key = toKeyString(prefix);
    if (!prefix.startsWith(JOURNALS_PREFIX) || key <= afterKey || found.has(key)) return;
    found.set(key, {
      name: prefix.slice(JOURNALS_PREFIX.length, -1),
      last: Math.max(last, floor),
      ...retention,
    });
  };
  for (const journal of table.journals.values()) add(journal);
  const reader = store.range({
    gte: stateKey(generation, journalRecordKey(`${afterPrefix}\0`)),
    lt: Buffer.from(prefixEnd(stateKey(generation, journalRecordKey(JOURNALS_PREFIX)))),
  });
  try {
    // One record more than fits shows that there is another page.
    for (let remaining = JOURNAL_PAGE_MAX + 1; remaining > 0;) {
      const pairs = yield* nextPairs(reader, remaining);
      if (pairs.length === 0) break;
      for (const [key, record] of pairs) add(decodeJournal(key.subarray(PREFIX_BYTES), record));
      remaining -= pairs.length;
    }
  } finally {
    reader.close();
  }
  const inOrder = [...found].sort(([a], [b]) => compareText(a, b));
  const journals = inOrder.slice(0, JOURNAL_PAGE_MAX).map(([, journal]) => journal);
  return { type: 'journals', journals, more: found.size > journals.length, revision };
}
