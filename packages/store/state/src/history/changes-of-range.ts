/**
 * Finds the revisions that changed the keys in a range without scanning unrelated revisions. History reads use this for
 * keys that change rarely.
 *
 * The revisions come from the keys' current records and from their earlier versions. Each earlier version holds the
 * revision that created it and the revision that superseded it. On disk, earlier versions are partitioned by revision
 * into spans, and sorted by key within a span (version-spans.ts).
 */
import type { Revision, ScanRequest } from '@kvd/store-protocol';
import { nextPairs, type Coroutine } from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { isInRange, PLAIN_SCAN, keyStringRangeOf } from '../kv/key-range.js';
import { unwrapHistoryRecord, revisionOfVersion, supersededBy } from './history-records.js';
import { scanState } from '../kv/scan.js';

/** With more versions than this, scanning all revisions is about as fast. */
const VERSIONS_MAX = 4096;
const DISK_PAGE_RECORDS = 512;

export interface RangeChanges {
  /** Newest first. */
  readonly revisions: readonly Revision[];
  /** There may be more changes before this revision. 0 means that the list covers the whole retained history. */
  readonly since: Revision;
}

/** Finds the changes before a revision. Returns null if the range has too many keys or versions, or was erased. */
export function* findRangeChanges(
  model: StateModel,
  request: Pick<ScanRequest, 'from' | 'to'>,
  before: Revision,
): Coroutine<RangeChanges | null> {
  const range = keyStringRangeOf(request);
  const { store, generation, spans, revision } = model;
  const compactRevision = model.compactRevisionOf(range);
  // The delete events of erased keys remain in the history, but the versions that would reveal them do not. So the list
  // is complete only after the range's last erasure.
  const erasedAt = model.erasures.lastRevision > compactRevision ? model.erasures.latestIn(range) : 0;
  const completeSince = erasedAt > compactRevision ? erasedAt + 1 : 0;
  if (completeSince > 0 && completeSince >= before) return null;
  const isOneKey = range.to === `${range.from}\0`;
  const { history } = model.keySpace;
  // Start with the versions that have not been written to disk yet.
  const found = new Set(
    isOneKey ? history.changesOfKey(range.from) : history.changesOf((key) => isInRange(key, range)),
  );
  const foundSince = (since: Revision): RangeChanges => ({
    revisions: [...found].filter((each) => each < before).sort((a, b) => b - a),
    since: Math.max(since, completeSince),
  });
  const versions = store.range(
    ...(isOneKey
      ? spans.rangesBack(generation, range.from, before, compactRevision, revision)
      : spans.rangesOf(generation, range, compactRevision, revision)),
  );
  try {
    const { entries, next } = yield* scanState(model, {
      ...PLAIN_SCAN,
      from: request.from,
      to: request.to,
      keysOnly: true,
    });
    if (next !== null) return null;
    for (const { modRevision } of entries) found.add(modRevision);
    for (let count = 0; ;) {
      const pairs = yield* nextPairs(versions, DISK_PAGE_RECORDS);
      const last = pairs.at(-1);
      if (last === undefined) return foundSince(0);
      for (const [unprefixedKey, body] of pairs.map(unwrapHistoryRecord))
        found.add(revisionOfVersion(unprefixedKey)).add(supersededBy(body));
      count += pairs.length;
      // The versions of a single key are read newest first, so a partial list is complete back to the last one read.
      if (count >= VERSIONS_MAX) return isOneKey ? foundSince(revisionOfVersion(last[0])) : null;
    }
  } finally {
    versions.close();
  }
}
