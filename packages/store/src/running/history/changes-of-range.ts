/**
 * Finds the revisions that changed the keys of a range without reading what others did: from the present
 * records, and from the earlier versions, which lie sorted by key (version-spans.ts). Each version names the
 * revision that made it and the one that superseded it.
 */
import type { Revision, ScanRequest } from '@kvd/protocol';
import { nextPairs, type Steps } from '../../steps.js';
import type { StateModel } from '../apply/model.js';
import { isIn, PLAIN_SCAN, textRangeOf } from '../state/key-range.js';
import { opened, revisionOfVersion, supersededBy } from './history-records.js';
import { scanState } from './scan.js';

/** With more versions than this, reading what all revisions did is about as fast. */
const VERSIONS_MAX = 4096;
const DISK_PAGE = 512;

export interface Changes {
  /** The newest first. */
  readonly revisions: readonly Revision[];
  /** There may be more before this revision. 0: these are all that are kept. */
  readonly since: Revision;
}

/** Finds changes before a revision. Null: the range has too many keys or versions. */
export function* changesOf(
  model: StateModel,
  asked: Pick<ScanRequest, 'from' | 'to'>,
  before: Revision,
): Steps<Changes | null> {
  const range = textRangeOf(asked);
  const { store, generation, spans, revision } = model;
  const compactRevision = model.compactRevisionOf(range);
  const found = new Set(model.space.history.changesOf((key) => isIn(key, range)));
  const foundSince = (since: Revision): Changes => ({
    revisions: [...found].filter((each) => each < before).sort((a, b) => b - a),
    since,
  });
  const isOneKey = range.to === `${range.from}\0`;
  const versions = store.range(
    ...(isOneKey
      ? spans.rangesBack(generation, range.from, before, compactRevision, revision)
      : spans.rangesOf(generation, range, compactRevision, revision)),
  );
  try {
    const { entries, next } = yield* scanState(model, {
      ...PLAIN_SCAN,
      from: asked.from,
      to: asked.to,
      keysOnly: true,
    });
    if (next !== null) return null;
    for (const { modRevision } of entries) found.add(modRevision);
    for (let count = 0; ; ) {
      const pairs = yield* nextPairs(versions, DISK_PAGE);
      const last = pairs.at(-1);
      if (last === undefined) return foundSince(0);
      for (const [logical, body] of pairs.map(opened))
        found.add(revisionOfVersion(logical)).add(supersededBy(body));
      count += pairs.length;
      // The versions of one key come newest first.
      if (count >= VERSIONS_MAX) return isOneKey ? foundSince(revisionOfVersion(last[0])) : null;
    }
  } finally {
    versions.close();
  }
}
