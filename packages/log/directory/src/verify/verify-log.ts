/**
 * Verifies a replica's Paxos log at startup (ARCHITECTURE, "The log"). One pass over the log's database shows whether
 * it still has every write that the replica acknowledged, or may have lost a promise. It never repairs, and reads no
 * history (WAL.md, rule L9). On a real disk it runs in a child process (verify-main.ts), because LevelDB may crash on a
 * corrupt table.
 *
 * Each batch of the database stores a numbered commit record, which lists the log entries and other records in that
 * batch. A commit record owns a record until a later batch replaces or deletes the record (commit-series.ts).
 * `acknowledged` is the number of the last acknowledged write, which is kept in a file outside the database.
 */
import type { RecoveredLog, WriteNumber } from '@kvd/paxos';
import type { Done } from '@kvd/log-core';
import {
  checkedEntry,
  damaged,
  entriesFrom,
  recordsAfter,
  run,
  scanLog,
  type Coroutine,
  sleepSync,
  forEachPair,
  loadLog,
  lostTailError,
  type LoadedLog,
  type CommitNumber,
  type CommitRecord,
  type OrderedStore,
  type Pair,
  storedCrc,
  asStoreError,
  type AckFile,
  type WalFiles,
  WalReplay,
} from '@kvd/storage';

const PAGE_BYTES = 4 * 1024 * 1024;

/** Count and checksum of the entries of one write: as listed in its commit record, and as found. */
interface Tally {
  readonly expectedCount: number;
  readonly expectedChecksum: number;
  foundCount: number;
  foundChecksum: number;
}

/**
 * Checks that the commit records are consecutive and reach `acknowledged`, and that every record that a commit record owns
 * is present and intact. Errors: StoreError damaged, with the reason.
 */
export function verifyLog(
  store: OrderedStore,
  files: WalFiles,
  acknowledged: WriteNumber,
  done: Done<RecoveredLog | null>,
): void {
  verifyWrites(store, files, acknowledged, (error, loaded) => {
    if (error !== null || loaded === null) return done(error, null);
    const end = (failure: Error | null): void => done(failure, failure === null ? loaded.recovered : null);
    if (loaded.head.wal === null) end(null);
    else run(store, verifyVotes(store, files, loaded), end);
  });
}

/** Like verifyLog(), but does not read the chosen slots in the WAL. It proves where the log ends. */
export function verifyWrites(
  store: OrderedStore,
  files: WalFiles,
  acknowledged: WriteNumber,
  done: Done<LoadedLog | null>,
): void {
  const tallies = new Map<CommitNumber, Tally>();
  const onCommit = (number: CommitNumber, commit: CommitRecord): void => {
    tallies.set(number, {
      expectedCount: commit.slots.length,
      expectedChecksum: commit.checksum,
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
  loadLog(store, files, onLoaded, onCommit);
}

/**
 * Reads every entry of the log, adds it to the tally of the commit record that owns it, and then compares the totals
 * with the commit records. `series` is the index of all commit records, which knows the owner of each slot.
 */
function verifyEntries(
  store: OrderedStore,
  loaded: LoadedLog,
  tallies: ReadonlyMap<CommitNumber, Tally>,
  done: Done<LoadedLog | null>,
): void {
  const { series, head } = loaded;
  let entryCount = 0;
  const onEntry = (pair: Pair): void => {
    // Throws if the entry is damaged.
    const entry = checkedEntry(series, pair);
    const tally = tallies.get(series.ownerOf(entry.slot) ?? 0);
    if (tally !== undefined) {
      const [, storedEntry] = pair;
      tally.foundCount += 1;
      // A commit record's checksum is the sum of its entries' CRCs, modulo 2^32.
      tally.foundChecksum = (tally.foundChecksum + storedCrc(storedEntry)) >>> 0;
    }
    entryCount += 1;
  };
  forEachPair(store.range(entriesFrom(recordsAfter(head) + 1)), onEntry, (readError) => {
    const error = readError ?? countError(series.recordCount, entryCount) ?? checksumError(tallies);
    done(error, error === null ? loaded : null);
  });
}

/** Reads the chosen slots that are not history. Loading the log has read the later ones. */
function* verifyVotes(store: OrderedStore, files: WalFiles, { head, sealed, series }: LoadedLog): Coroutine {
  const { chosenThrough, gaps } = head;
  const log = { store, files, sealed, series, gaps, recent: () => undefined, chosenThrough };
  for (let fromSlot = Math.max(head.truncatedThrough, head.historyThrough) + 1; fromSlot <= chosenThrough;) {
    const query = { fromSlot, throughSlot: chosenThrough, bytesMax: PAGE_BYTES };
    let page = yield* scanLog(log, query);
    // A read error may pass.
    for (const pauseMs of files.retryDelaysMs) {
      if (page.damaged.length === 0) break;
      sleepSync(pauseMs);
      page = yield* scanLog(log, query);
    }
    if (page.damaged[0] !== undefined) throw damaged(page.damaged[0].reason);
    fromSlot = page.throughSlot + 1;
  }
}

function countError(listedCount: number, foundCount: number): Error | null {
  if (foundCount === listedCount) return null;
  return damaged(`the commit records list ${listedCount} entries, but ${foundCount} were found`);
}

function checksumError(tallies: ReadonlyMap<CommitNumber, Tally>): Error | null {
  for (const [number, tally] of tallies) {
    // The sum can be compared only if none of the commit record's entries has been replaced or deleted since.
    const hasAllEntries = tally.foundCount === tally.expectedCount;
    if (hasAllEntries && tally.foundChecksum !== tally.expectedChecksum)
      return damaged(`the entries of commit record ${number} fail their checksum`);
  }
  return null;
}

/**
 * Checks that the log has every write up to the last acknowledged one, whose number is in `ackFile`. First replays
 * kvd's write-ahead log (`files`) into the database, as LevelDB does with its own WAL on open.
 */
export function verifyLogPart(
  store: OrderedStore,
  ackFile: Pick<AckFile, 'read'>,
  files: WalFiles,
  done: Done<void>,
): void {
  let acknowledged: number;
  try {
    acknowledged = ackFile.read();
  } catch (error) {
    store.defer(() => done(asStoreError(error), undefined));
    return;
  }
  new WalReplay(store, files).run((failure) => {
    if (failure !== null) return done(failure, undefined);
    verifyLog(store, files, acknowledged, (error) => done(error, undefined));
  });
}
