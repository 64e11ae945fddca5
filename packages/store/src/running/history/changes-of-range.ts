/**
 * Finds the revisions that changed the keys of a range without reading what others did: from the present
 * records, and from the earlier versions, which lie sorted by key (version-spans.ts). Each version names the
 * revision that made it and the one that superseded it.
 */
import type { Revision, ScanRequest } from '@kvd/protocol';
import type { Done } from '@kvd/replica';
import type { StateModel } from '../apply/model.js';
import { keyText } from '../../bytes/bytes.js';
import { unseal } from '../../bytes/sealed.js';
import type { OrderedStore, Pair } from '../../database/ordered-store.js';
import { asStoreError } from '../../errors.js';
import { isIn } from '../state/key-range.js';
import { PREFIX_BYTES } from '../state/state-records.js';
import { revisionOfVersion, supersededBy } from './history-records.js';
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

type Range = Pick<ScanRequest, 'from' | 'to'>;

/** Finds changes before a revision. Null: the range has too many keys or versions. */
export function changesOf(
  store: OrderedStore,
  model: StateModel,
  range: Range,
  before: Revision,
  done: Done<Changes | null>,
): void {
  const [from, to] = [keyText(range.from), keyText(range.to)];
  const { generation, spans, revision } = model;
  const compactRevision = model.compactRevisionOf({ from, to });
  const found = new Set(model.space.history.changesOf((key) => isIn(key, { from, to })));
  const isOneKey = to === `${from}\0`;
  const versions = store.range(
    ...(isOneKey
      ? spans.rangesBack(generation, from, before, compactRevision, revision)
      : spans.rangesOf(generation, { from, to }, compactRevision, revision)),
  );
  const end = (error: Error | null, since: Revision | null): void => {
    versions.close();
    const revisions = (): Revision[] => [...found].filter((each) => each < before).sort((a, b) => b - a);
    done(error, since === null ? null : { revisions: revisions(), since });
  };
  const readOn = (count: number): void => {
    versions.next(DISK_PAGE, (error, pairs) => {
      const last = pairs.at(-1);
      if (error !== null || last === undefined) return end(error, 0);
      try {
        for (const pair of pairs) for (const each of changesIn(pair)) found.add(each);
      } catch (thrown) {
        return end(asStoreError(thrown), null);
      }
      if (count + pairs.length < VERSIONS_MAX) return readOn(count + pairs.length);
      // The versions of one key come newest first.
      end(null, isOneKey ? revisionOfVersion(last[0]) : null);
    });
  };
  scanState(store, model, { ...KEYS, ...range }, (error, { entries, next }) => {
    for (const { modRevision } of entries) found.add(modRevision);
    if (error !== null || next !== null) end(error, null);
    else readOn(0);
  });
}

function changesIn([diskKey, sealed]: Pair): readonly Revision[] {
  const logical = diskKey.subarray(PREFIX_BYTES);
  return [revisionOfVersion(logical), supersededBy(unseal(logical, sealed).body)];
}

/** How the present keys are read, page by page. */
const KEYS = {
  type: 'scan',
  timeoutMs: 0,
  consistency: 'stale',
  limit: 0,
  keysOnly: true,
  countOnly: false,
  revision: 0,
  reverse: false,
} as const;
