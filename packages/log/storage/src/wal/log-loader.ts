/**
 * Loads a replica's Paxos log from its database: at startup, on a reload and for verification. Any inconsistency is
 * reported as corruption, and nothing is repaired.
 *
 * Besides an entry or a pointer for each slot that is not sealed, the database holds (log-records.ts):
 * - one record per sealed segment;
 * - the head: one record with the promised ballot and how far the log is chosen and truncated;
 * - the replica's identity, and the cluster's configurations (sets of members);
 * - commit records: each batch stores a numbered commit record that lists the records it wrote, and has its other pointers.
 *
 * Every record carries the number of the commit record that it was written with. The CommitSeries is an index of the
 * commit records, which tells each record's "owner": the last commit record that lists it. Loading checks that no
 * commit record is missing, and that each record it reads carries the number of its owner.
 */
import {
  type Identity,
  type SlotEntry,
  type WriteNumber,
  type RecoveredLog,
  sameBallot,
  truncationOf,
  ZERO_BALLOT,
} from '@kvd/paxos';
import type { Done } from '@kvd/log-core';
import { forEachPair, type OrderedStore, type Pair, type StoreOp } from '../database/ordered-store.js';
import { asStoreError, damaged } from '../errors.js';
import { readEntriesSync } from './entry-runs.js';
import type { WalFiles } from './wal-files.js';
import {
  CONFIGURATIONS_KEY,
  entriesFrom,
  lastWriteOf,
  type StoredEntry,
  HEAD_KEY,
  type StoredLogHead,
  IDENTITY_KEY,
  keyNumber,
  commitsFrom,
  type CommitNumber,
  type CommitRecord,
  commitKey,
  encodeHeadRecord,
  encodeIdentityRecord,
  encodeCommitRecord,
  decodeConfigurationsRecord,
  decodeEntryRecord,
  decodeHeadRecord,
  decodeIdentityRecord,
  decodeCommitRecord,
  decodeSealedRecord,
  recordsAfter,
  sealedKey,
} from '../records/log-records.js';
import { CommitSeries } from '../records/commit-series.js';
import { isInGap, nextSlot } from '../records/gaps.js';
import { SealedTable } from '../records/sealed-table.js';

export interface LoadedLog {
  /** What the Paxos core needs to resume. */
  readonly recovered: RecoveredLog;
  readonly head: StoredLogHead;
  readonly series: CommitSeries;
  readonly sealed: SealedTable;
}

const FIRST_COMMIT = 1;

/** The database operations that initialize ("format") a new, empty log. */
export function initialLogOps(identity: Identity): StoreOp[] {
  const commit: CommitRecord = {
    promised: ZERO_BALLOT,
    oldestCommit: FIRST_COMMIT,
    slots: [],
    pointers: [],
    identity: true,
    configurations: false,
    checksum: 0,
  };
  return [
    { key: IDENTITY_KEY, value: encodeIdentityRecord(FIRST_COMMIT, identity) },
    { key: HEAD_KEY, value: encodeHeadRecord(FIRST_COMMIT, emptyHead()) },
    { key: commitKey(FIRST_COMMIT), value: encodeCommitRecord(FIRST_COMMIT, commit) },
  ];
}

/** What loadLog returns after initialLogOps were written. */
export function emptyLog(identity: Identity): LoadedLog {
  const series = new CommitSeries(FIRST_COMMIT);
  series.add({ slots: [], pointers: [], identity: true, configurations: false });
  const head = emptyHead();
  const recovered: RecoveredLog = {
    identity,
    writeNumber: FIRST_COMMIT,
    promised: head.promised,
    chosenThrough: 0,
    truncatedThrough: 0,
    configurations: [],
    accepted: [],
  };
  return { recovered, head, series, sealed: new SealedTable() };
}

/**
 * Loads a log whose WAL has been replayed. `onCommit` receives every commit record, in order. Errors: StoreError
 * damaged, or a disk error.
 */
export function loadLog(
  store: OrderedStore,
  files: WalFiles,
  done: Done<LoadedLog | null>,
  onCommit: (number: CommitNumber, commit: CommitRecord) => void = () => {},
): void {
  const fail = (error: unknown): void => {
    const failure = error instanceof Error ? error : damaged(String(error));
    store.defer(() => done(failure, null));
  };
  try {
    const { commitNumber: last, head } = readHead(store);
    readSeries(store, head, onCommit, (error, series) => {
      if (error !== null || series === null) return done(error, null);
      try {
        checkSeries(series, last, head);
        const { identity, configurations } = readIdentityAndConfigurations(store, series);
        readAccepted(store, files, head, series, (failure, accepted) => {
          if (failure !== null) return done(failure, null);
          const { promised, chosenThrough, truncatedThrough: deletedThrough, installedThrough, gaps } = head;
          const recovered = {
            identity,
            writeNumber: lastWriteOf({ commitNumber: last, head }),
            promised,
            chosenThrough,
            truncatedThrough: truncationOf(head),
            ...(gaps.length > 0 && { older: { deletedThrough, gaps } }),
            installedThrough,
            configurations,
            accepted,
          };
          readSealed(store, head, (problem, sealed) =>
            done(problem, problem === null ? { recovered, head, series, sealed } : null),
          );
        });
      } catch (thrown) {
        fail(thrown);
      }
    });
  } catch (error) {
    fail(error);
  }
}

/** The head, with the number of the last commit record. @throws StoreError damaged */
export function readHead(store: OrderedStore): ReturnType<typeof decodeHeadRecord> {
  return decodeHeadRecord(requireRecord(store, HEAD_KEY, 'head'));
}

/**
 * Returns a `damaged` error if the disk has lost the end of the log; otherwise null. `acknowledged` is the number of
 * the last acknowledged write, which is kept in a separate file (ack-file.ts).
 */
export function lostTailError(
  { recovered: { writeNumber } }: LoadedLog,
  acknowledged: WriteNumber,
): Error | null {
  return writeNumber < acknowledged
    ? damaged(`write ${acknowledged} was acknowledged, but the log ends with ${writeNumber}`)
    : null;
}

/**
 * Decodes a stored log entry.
 * @throws StoreError damaged: it is not the version that the commit records say is the latest
 */
export function checkedEntry(series: CommitSeries, [key, record]: Pair): StoredEntry {
  const { commitNumber, entry } = decodeEntryRecord(key, record);
  const owner = series.ownerOf(entry.slot);
  if (owner === undefined) throw damaged(`slot ${entry.slot} is in the log, but no commit record lists it`);
  if (commitNumber !== owner)
    throw damaged(`slot ${entry.slot} was last written by commit record ${owner}, not ${commitNumber}`);
  return entry;
}

function emptyHead(): StoredLogHead {
  return {
    promised: ZERO_BALLOT,
    chosenThrough: 0,
    truncatedThrough: 0,
    lastSlot: 0,
    oldestCommit: FIRST_COMMIT,
    installedThrough: 0,
    wal: null,
    historyThrough: 0,
    sealedThrough: 0,
    salts: [],
    gaps: [],
  };
}

/**
 * Reads all commit records, and checks that their numbers are consecutive and that the last commit record agrees with the
 * head.
 */
function readSeries(
  store: OrderedStore,
  head: StoredLogHead,
  onCommit: (number: CommitNumber, commit: CommitRecord) => void,
  done: Done<CommitSeries | null>,
): void {
  const series = new CommitSeries(head.oldestCommit);
  const deletedThrough = recordsAfter(head);
  let last: CommitRecord | null = null;
  const visit = ([key, record]: Pair): void => {
    const number = keyNumber(key);
    if (number !== series.last + 1)
      throw damaged(`commit record ${series.last + 1} is missing: found ${number} instead`);
    last = decodeCommitRecord(key, record);
    const slots = last.slots.filter((slot) => slot > deletedThrough && !isInGap(head.gaps, slot));
    // A gap has no slot that was chosen here. (L15)
    series.add({ ...last, slots, pointers: last.pointers.filter(({ slot }) => slot > deletedThrough) });
    onCommit(number, last);
  };
  // Commit records below `oldestCommit` were deleted. Skip them, because a LevelDB bug may have brought some back under
  // an earlier release (misordered-versions.ts).
  forEachPair(store.range(commitsFrom(head.oldestCommit)), visit, (error) => {
    if (error !== null) return done(error, null);
    if (last === null) return done(damaged('the log has no commit records'), null);
    const { promised, oldestCommit } = last;
    if (oldestCommit !== head.oldestCommit || !sameBallot(promised, head.promised)) {
      return done(damaged('the head and the last commit record contradict each other'), null);
    }
    done(null, series);
  });
}

function checkSeries(series: CommitSeries, last: CommitNumber, head: StoredLogHead): void {
  if (series.last !== last)
    throw damaged(
      `the head was written by commit record ${last}, but the last commit record is ${series.last}`,
    );
  for (let slot = recordsAfter(head) + 1; slot <= head.chosenThrough; slot = nextSlot(head.gaps, slot)) {
    if (series.ownerOf(slot) === undefined)
      throw damaged(`slot ${slot} is chosen, but no commit record lists it`);
  }
}

function readIdentityAndConfigurations(
  store: OrderedStore,
  series: CommitSeries,
): Pick<RecoveredLog, 'identity' | 'configurations'> {
  const identity = decodeIdentityRecord(requireRecord(store, IDENTITY_KEY, 'identity'));
  if (identity.commitNumber !== series.identityOwner)
    throw damaged('the identity is not the one that was written last');
  // 0 means that no write has stored configurations yet.
  if (series.configurationsOwner === 0) return { identity: identity.identity, configurations: [] };
  const configurations = decodeConfigurationsRecord(
    requireRecord(store, CONFIGURATIONS_KEY, 'configurations'),
  );
  if (configurations.commitNumber !== series.configurationsOwner) {
    throw damaged('the configurations are not the ones written last');
  }
  return { identity: identity.identity, configurations: configurations.configurations };
}

/** Reads the entries above `chosenThrough`: accepted, but not known to be chosen. */
function readAccepted(
  store: OrderedStore,
  files: WalFiles,
  head: StoredLogHead,
  series: CommitSeries,
  done: Done<readonly SlotEntry[]>,
): void {
  const accepted: StoredEntry[] = [];
  // checkSeries() has found every chosen slot.
  const chosenCount = head.gaps
    .filter(({ firstSlot }) => firstSlot > recordsAfter(head))
    .reduce(
      (count, { firstSlot, lastSlot }) => count - (lastSlot - firstSlot + 1),
      Math.max(0, head.chosenThrough - recordsAfter(head)),
    );
  const expectedCount = series.slotCount - chosenCount;
  forEachPair(
    store.range(entriesFrom(head.chosenThrough + 1)),
    (pair) => accepted.push(checkedEntry(series, pair)),
    (error) => {
      if (error !== null) return done(error, []);
      if (accepted.length !== expectedCount) {
        return done(
          damaged(
            `the commit records list ${expectedCount} accepted entries, but ${accepted.length} were found`,
          ),
          [],
        );
      }
      let entries: readonly SlotEntry[];
      try {
        entries = readEntriesSync(files, accepted);
      } catch (thrown) {
        return done(asStoreError(thrown), []);
      }
      done(null, entries);
    },
  );
}

/** Reads the records of the sealed segments, and checks that they cover every slot that is in no gap. */
function readSealed(store: OrderedStore, head: StoredLogHead, done: Done<SealedTable>): void {
  const table = new SealedTable();
  let through = nextSlot(head.gaps, head.truncatedThrough) - 1;
  if (through >= head.sealedThrough) return done(null, table);
  const missing = (): Error => damaged(`no sealed segment has slot ${through + 1}`);
  const visit = ([key, record]: Pair): void => {
    const sealed = decodeSealedRecord(key, record);
    if (sealed.firstSlot > through + 1) throw missing();
    table.all.push(sealed);
    through = nextSlot(head.gaps, sealed.lastSlot) - 1;
  };
  const range = { gte: sealedKey(through + 1), lt: sealedKey(head.sealedThrough + 1) };
  forEachPair(store.range(range), visit, (error) =>
    done(error ?? (through < head.sealedThrough ? missing() : null), table),
  );
}

function requireRecord(store: OrderedStore, key: Buffer, what: string): Buffer {
  const record = store.get(key);
  if (record === undefined) throw damaged(`the ${what} is missing`);
  return record;
}
