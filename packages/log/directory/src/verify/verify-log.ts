/**
 * Verifies a replica's Paxos log at startup (ARCHITECTURE, "The log"). One pass over the log's database shows whether
 * it still has every write that the replica acknowledged, or may have lost a promise. It never repairs. On a real disk
 * it runs in a child process (verify-main.ts), because LevelDB may crash on a corrupt table.
 *
 * Each write of the log stores a numbered marker: a commit record that lists the log entries and other records in that
 * write. A marker owns a record until a later write replaces or deletes the record (marker-series.ts). `acknowledged`
 * is the number of the last acknowledged write, which is kept in a file outside the database.
 */
import type { MarkerNumber, RecoveredLog } from '@kvd/paxos';
import type { Done } from '@kvd/log-core';
import {
  checkedEntry,
  damaged,
  entryKey,
  forEachPair,
  loadLog,
  lostTailError,
  type LoadedLog,
  type LogMarker,
  type OrderedStore,
  type Pair,
  storedCrc,
  asStoreError,
  type AckFile,
  type WalFile,
  WriteAheadLog,
} from '@kvd/storage';

/** Count and checksum of the entries of one write: as listed in its marker, and as found. */
interface Tally {
  readonly expectedCount: number;
  readonly expectedChecksum: number;
  foundCount: number;
  foundChecksum: number;
}

/**
 * Checks that the markers have no gaps and reach `acknowledged`, and that every record that a marker owns is present
 * and intact. Errors: StoreError damaged, with the reason.
 */
export function verifyLog(
  store: OrderedStore,
  acknowledged: MarkerNumber,
  done: Done<RecoveredLog | null>,
): void {
  const tallies = new Map<MarkerNumber, Tally>();
  const onMarker = (number: MarkerNumber, marker: LogMarker): void => {
    tallies.set(number, {
      expectedCount: marker.slots.length,
      expectedChecksum: marker.checksum,
      foundCount: 0,
      foundChecksum: 0,
    });
  };
  const onLoaded: Done<LoadedLog | null> = (error, loaded) => {
    if (error !== null || loaded === null) return done(error, null);
    const lostTail = lostTailError(loaded, acknowledged);
    if (lostTail !== null) return done(lostTail, null);
    verifyEntries(store, loaded, tallies, done);
  };
  loadLog(store, onLoaded, onMarker);
}

/**
 * Reads every entry of the log, adds it to the tally of the marker that owns it, and then compares the totals with the
 * markers. `series` is the index of all markers, which knows the owner of each slot.
 */
function verifyEntries(
  store: OrderedStore,
  { series, recovered }: LoadedLog,
  tallies: ReadonlyMap<MarkerNumber, Tally>,
  done: Done<RecoveredLog | null>,
): void {
  let entryCount = 0;
  const onEntry = (pair: Pair): void => {
    // Throws if the entry is damaged.
    const { slot } = checkedEntry(series, pair);
    const tally = tallies.get(series.ownerOf(slot) ?? 0);
    if (tally !== undefined) {
      const [, storedEntry] = pair;
      tally.foundCount += 1;
      // A marker's checksum is the sum of its entries' CRCs, modulo 2^32.
      tally.foundChecksum = (tally.foundChecksum + storedCrc(storedEntry)) >>> 0;
    }
    entryCount += 1;
  };
  const allEntries = { gte: entryKey(recovered.truncatedThrough + 1), lt: entryKey(Number.MAX_SAFE_INTEGER) };
  forEachPair(store.range(allEntries), onEntry, (readError) => {
    const error = readError ?? countError(series.slotCount, entryCount) ?? checksumError(tallies);
    done(error, error === null ? recovered : null);
  });
}

function countError(listedCount: number, foundCount: number): Error | null {
  if (foundCount === listedCount) return null;
  return damaged(`the markers list ${listedCount} entries, but ${foundCount} were found`);
}

function checksumError(tallies: ReadonlyMap<MarkerNumber, Tally>): Error | null {
  for (const [number, tally] of tallies) {
    // The sum can be compared only if none of the marker's entries has been replaced or deleted since.
    const hasAllEntries = tally.foundCount === tally.expectedCount;
    if (hasAllEntries && tally.foundChecksum !== tally.expectedChecksum)
      return damaged(`the entries of marker ${number} fail their checksum`);
  }
  return null;
}

/**
 * Checks that the log has every write up to the last acknowledged one, whose number is in `ackFile`. First replays
 * kvd's write-ahead log (`walFile`) into the database, as LevelDB does with its own WAL on open.
 */
export function verifyLogPart(
  store: OrderedStore,
  ackFile: Pick<AckFile, 'read'>,
  walFile: WalFile | undefined,
  done: Done<void>,
): void {
  let acknowledged: number;
  try {
    acknowledged = ackFile.read();
  } catch (error) {
    store.defer(() => done(asStoreError(error), undefined));
    return;
  }
  new WriteAheadLog(store, walFile).replay((failure) => {
    if (failure !== null) return done(failure, undefined);
    verifyLog(store, acknowledged, (error) => done(error, undefined));
  });
}
