/** Reads a page of the log, from wherever its slots are, and verifies each entry. (L10) */
import type { ReadSource, ScannedPage } from '@kvd/log-core';
import type { LogGap, Slot } from '@kvd/paxos';
import { type Coroutine, wait } from '../coroutines.js';
import type { OrderedStore } from '../database/ordered-store.js';
import { readEntries, readIndex } from '../wal/entry-runs.js';
import type { WalFiles } from '../wal/wal-files.js';
import { collectEntries, type EntryQuery } from './collect-entries.js';
import type { CommitSeries } from '../records/commit-series.js';
import { contiguousThrough, isInGap, nextSlot } from '../records/gaps.js';
import type { SealedSegment, StoredEntry } from '../records/log-records.js';
import type { SealedTable } from '../records/sealed-table.js';

/** The most rows of an index that one page reads. */
const ROWS_MAX = 4096;

export interface ScannedLog {
  readonly store: OrderedStore;
  readonly files: WalFiles;
  readonly sealed: SealedTable;
  readonly series: Pick<CommitSeries, 'pointers'>;
  /** The entries that the database may not have yet. */
  readonly recent: (slot: Slot) => StoredEntry | undefined;
  readonly gaps: readonly LogGap[];
  /** The slots through this one must exist, unless they are in a gap. */
  readonly chosenThrough: Slot;
}

/**
 * `fromSlot` must not be truncated. A checkpoint that runs meanwhile may make a slot seem damaged, but never yields a
 * wrong entry. Errors: those of the disk that are no damage.
 */
export function* scanLog(log: ScannedLog, wanted: EntryQuery, source?: ReadSource): Coroutine<ScannedPage> {
  const { fromSlot, throughSlot } = wanted;
  if (isInGap(log.gaps, fromSlot))
    return { throughSlot: Math.min(throughSlot, nextSlot(log.gaps, fromSlot) - 1), entries: [], damaged: [] };
  const query = { ...wanted, throughSlot: contiguousThrough(log.gaps, fromSlot, throughSlot) };
  const sealed = log.sealed.find(fromSlot);
  const known = (slot: Slot): StoredEntry | undefined => log.recent(slot) ?? log.series.pointers.get(slot);
  const stored =
    sealed === undefined
      ? yield* wait<readonly StoredEntry[]>((done) => collectEntries(log.store, known, query, done))
      : yield* findSealed(log.files, sealed, query, source);
  // LevelDB may also end an iteration early at a damaged table, without an error.
  if (stored.length === 0 && fromSlot <= log.chosenThrough) {
    const reason = `slot ${fromSlot} is chosen, but its record is missing or damaged`;
    return { throughSlot: fromSlot, entries: [], damaged: [{ slot: fromSlot, checksum: 0, reason }] };
  }
  return {
    throughSlot: fromSlot + stored.length - 1,
    ...(yield* readEntries(log.files, stored, source)),
    ...(sealed && { segmentThrough: sealed.lastSlot }),
  };
}

function* findSealed(
  files: WalFiles,
  sealed: SealedSegment,
  { fromSlot, throughSlot, bytesMax }: EntryQuery,
  source: ReadSource | undefined,
): Coroutine<readonly StoredEntry[]> {
  const pointers = yield* readIndex(
    files,
    sealed,
    fromSlot,
    Math.min(throughSlot, sealed.lastSlot, fromSlot + ROWS_MAX - 1),
    source,
  );
  let bytes = 0;
  const count = pointers.findIndex(({ length }, i) => (bytes += length) > bytesMax && i > 0);
  return count < 0 ? pointers : pointers.slice(0, count);
}
