/**
 * Reads the events of revisions from disk and from memory, both as they were when the read began. Events are stored in
 * parts, each a run of consecutive events of one revision (history-records.ts). Parts that were being flushed may
 * appear twice, so callers must check the revision numbers.
 */
import type { HistoryPosition, Revision } from '@kvd/store-protocol';
import { nextPairs, type Pair, type RangeReader, type Coroutine } from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { isInRange, type KeyStringRange } from '../kv/key-range.js';
import { KIND_REVISION, kindRange, stateKey } from '../persistence/state-records.js';
import { decodeRevisions, unwrapHistoryRecord, revisionKey, type RevisionPart } from './history-records.js';

/** The number of records per forward read from disk. */
const FORWARD_PAGE_RECORDS = 128;
/**
 * The maximum number of records per backward read. Each has up to 128 parts, and all are decoded in one event loop
 * turn.
 */
const BACKWARD_PAGE_RECORDS_MAX = 16;

/** Returns false to stop. May throw. */
type PartVisitor = (part: RevisionPart) => boolean;

const partsIn = (pair: Pair): RevisionPart[] => decodeRevisions(...unwrapHistoryRecord(pair));

/** Reads forward from a position in the history. The first parts may precede the position. */
export class RevisionPartReader {
  /** Reads the last record that begins at or before the position. */
  private readonly first: RangeReader;
  /** Reads all later records on disk. */
  private readonly rest: RangeReader;
  /** The records that have not been flushed to disk yet, each as a function that decodes it. */
  private readonly memory: readonly (() => readonly RevisionPart[])[];

  constructor({ store, generation, keySpace }: StateModel, revision: Revision, index = 0) {
    const afterPositionKey = stateKey(generation, revisionKey(revision, index + 1));
    const allRevisionRecords = kindRange(generation, KIND_REVISION, KIND_REVISION);
    // A flush may finish in another thread between any two of these lines, moving records from memory to disk. The
    // later part of the history is therefore opened first, and memory last: a record that one reader misses is seen by
    // the next. In the opposite order, both could miss the record at the position itself.
    this.rest = store.range({ ...allRevisionRecords, gte: afterPositionKey });
    this.first = store.range({ ...allRevisionRecords, lt: afterPositionKey, reverse: true });
    this.memory = keySpace.history.revisionsFrom(revision);
  }

  /** Passes each part to `visit`, oldest first, until it returns false. May be called only once. */
  *read(visit: PartVisitor): Coroutine {
    try {
      let pairs = yield* nextPairs(this.first, 1);
      do {
        if (!pairs.every((pair) => partsIn(pair).every(visit))) return;
        pairs = yield* nextPairs(this.rest, FORWARD_PAGE_RECORDS);
      } while (pairs.length > 0);
      // `every()` serves as a loop that stops when `visit` returns false.
      this.memory.every((parts) => parts().every(visit));
    } finally {
      this.close();
    }
  }

  close(): void {
    this.first.close();
    this.rest.close();
  }
}

/**
 * Passes the parts that begin before a position to `visit`, newest first, until it returns false. Returns true if the
 * beginning of the stored history was reached.
 */
export function* readPartsBefore(
  { store, generation, keySpace }: StateModel,
  before: HistoryPosition,
  visit: PartVisitor,
): Coroutine<boolean> {
  const visitAll = (parts: readonly RevisionPart[]): boolean => parts.toReversed().every(visit);
  const unflushedRecords = keySpace.history.revisionsBefore(before);
  const diskReader = store.range({
    gte: stateKey(generation, revisionKey(0)),
    lt: stateKey(generation, revisionKey(before.revision, before.index)),
    reverse: true,
  });
  try {
    let pairs = yield* nextPairs(diskReader, 1);
    if (!unflushedRecords.every((parts) => visitAll(parts()))) return false;
    for (
      let pageRecords = 2;
      pairs.length > 0;
      pageRecords = Math.min(2 * pageRecords, BACKWARD_PAGE_RECORDS_MAX)
    ) {
      if (!pairs.every((pair) => visitAll(partsIn(pair)))) return false;
      pairs = yield* nextPairs(diskReader, pageRecords);
    }
    return true;
  } finally {
    diskReader.close();
  }
}

/** A key that has changed after the revision `since` of `changedSince()`. */
export interface ChangedKey {
  /** The revision of the version that the key had at `since`, or 0 if it did not exist. */
  readonly previousRevision: Revision;
  /** The revision that superseded that version. */
  readonly supersededBy: Revision;
  /** True if the key currently exists. */
  readonly exists: boolean;
}

/**
 * Finds the keys in a range that changed after a revision, by reading `parts`, which start there. A key's first change
 * identifies the version before it. Returns null if there were more than `changesMax` changes, counting all keys.
 */
export function* changedSince(
  parts: RevisionPartReader,
  since: Revision,
  range: KeyStringRange,
  changesMax: number,
): Coroutine<ReadonlyMap<string, ChangedKey> | null> {
  const keys = new Map<string, ChangedKey>();
  let changes = 0;
  yield* parts.read(({ revision, events }) => {
    if (revision <= since) return true;
    changes += events.length;
    if (changes > changesMax) return false;
    for (const { key, previousRevision, kind } of events)
      if (isInRange(key, range))
        keys.set(key, {
          previousRevision,
          supersededBy: revision,
          // An entry from an earlier change overrides the two fields above; only `exists` follows the latest change.
          ...keys.get(key),
          exists: kind === 'put',
        });
    return true;
  });
  return changes > changesMax ? null : keys;
}
