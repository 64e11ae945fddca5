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
import type { Done } from '@kvd/replica';
import {
  checkedEntry,
  damaged,
  entryKey,
  forEachPair,
  loadLog,
  lostTailError,
  type LogMarker,
  type OrderedStore,
  storedCrc,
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
  loadLog(
    store,
    (error, loaded) => {
      if (error !== null || loaded === null) return done(error, null);
      // `series` is the index of all markers, which knows the owner of each slot.
      const { series, recovered } = loaded;
      const lost = lostTailError(loaded, acknowledged);
      if (lost !== null) return done(lost, null);
      let found = 0;
      // The log is truncated through the slot `cutThrough`.
      const range = { gte: entryKey(recovered.cutThrough + 1), lt: entryKey(Number.MAX_SAFE_INTEGER) };
      forEachPair(
        store.range(range),
        (pair) => {
          const { slot } = checkedEntry(series, pair);
          const tally = tallies.get(series.ownerOf(slot) ?? 0);
          if (tally !== undefined) {
            tally.foundCount += 1;
            // A marker's checksum is the sum of its entries' CRCs, modulo 2^32.
            tally.foundChecksum = (tally.foundChecksum + storedCrc(pair[1])) >>> 0;
          }
          found += 1;
        },
        (failure) => {
          if (failure !== null) return done(failure, null);
          if (found !== series.slotCount) {
            return done(
              damaged(`the markers list ${series.slotCount} entries, but ${found} were found`),
              null,
            );
          }
          for (const [number, tally] of tallies) {
            // The sum can be compared only if none of the marker's entries has been replaced or deleted since.
            if (tally.foundCount === tally.expectedCount && tally.foundChecksum !== tally.expectedChecksum) {
              return done(damaged(`the entries of marker ${number} fail their checksum`), null);
            }
          }
          done(null, recovered);
        },
      );
    },
    onMarker,
  );
}
