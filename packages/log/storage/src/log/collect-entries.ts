/** Finds consecutive entries of the log, or the pointers to them, in its database and among its recent writes. */
import type { Done } from '@kvd/log-core';
import type { Slot } from '@kvd/paxos';
import type { OrderedStore, Pair } from '../database/ordered-store.js';
import { isDamage } from '../errors.js';
import {
  decodeEntryRecord,
  entryKey,
  isPointer,
  keyNumber,
  type StoredEntry,
} from '../records/log-records.js';

const PAIRS_PER_READ = 64;

export interface EntryQuery {
  readonly fromSlot: Slot;
  readonly throughSlot: Slot;
  /** The first entry is taken even if it is larger. */
  readonly bytesMax: number;
}

/**
 * It stops before a slot whose record is missing or damaged. The entries that `recent` returns have no records yet, or
 * none at all, and take precedence.
 */
export function collectEntries(
  store: OrderedStore,
  recent: (slot: Slot) => StoredEntry | undefined,
  { fromSlot, throughSlot, bytesMax }: EntryQuery,
  done: Done<readonly StoredEntry[]>,
): void {
  const reader = store.range({ gte: entryKey(fromSlot), lt: entryKey(throughSlot + 1) });
  const entries: StoredEntry[] = [];
  let bytes = 0;
  /** These three functions return false if the result is full, or the next slot is missing. */
  const take = (entry: StoredEntry, recordBytes: number): boolean => {
    const entryBytes = isPointer(entry) ? entry.length : recordBytes;
    const isFull = entries.length > 0 && bytes + entryBytes > bytesMax;
    if (isFull || entry.slot !== fromSlot + entries.length) return false;
    entries.push(entry);
    bytes += entryBytes;
    return true;
  };
  const takeRecent = (): boolean => {
    for (let slot = fromSlot + entries.length; slot <= throughSlot; slot += 1) {
      const entry = recent(slot);
      if (entry === undefined) break;
      if (!take(entry, 0)) return false;
    }
    return true;
  };
  const takeStored = ([key, record]: Pair): boolean =>
    keyNumber(key) < fromSlot + entries.length ||
    (take(decodeEntryRecord(key, record).entry, record.length) && takeRecent());
  const end = (error: Error | null): void => {
    reader.close();
    done(error, entries);
  };
  const readNextPage = (): void =>
    reader.next(PAIRS_PER_READ, (error, pairs) => {
      if (error !== null) return end(error);
      let wantsMore: boolean;
      try {
        wantsMore = takeRecent() && pairs.length > 0 && pairs.every(takeStored);
      } catch (thrown) {
        return end(isDamage(thrown) ? null : (thrown as Error));
      }
      if (wantsMore) readNextPage();
      else end(null);
    });
  readNextPage();
}
