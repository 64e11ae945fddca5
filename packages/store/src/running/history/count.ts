/**
 * Counts the keys of a range, now or as of a revision. It passes over the keys on disk without reading their records.
 * Then it corrects the number by what memory knows, and by what has changed since the revision.
 */
import type { Revision, ScanRequest } from '@kvd/protocol';
import { keyText } from '../../bytes/bytes.js';
import type { Counted, RangeReader } from '../../database/ordered-store.js';
import { getMany, later, type Steps, wait } from '../../steps.js';
import type { StateModel } from '../apply/model.js';
import { diskRange, type TextRange, textRangeOf } from '../state/key-range.js';
import { overlayPage, type OverlayPage, reaches } from '../state/overlay.js';
import { generationPrefix, kvKey, userKey } from '../state/state-records.js';
import type { Layer } from '../state/write-back.js';
import { changedSince, RevisionParts } from './revision-parts.js';

/** A page must not take longer than a leader has to answer a follower. */
const PAGE_KEYS = 250_000;
/** Keys that are counted in one turn. */
const TURN_KEYS = 8192;
/** Keys that are looked up in one turn. */
const LOOKUPS = 1024;
/** With more changes since the revision than this, its keys are scanned instead. */
const CHANGES_MAX = 50_000;

/** `next`: the first key that may not be counted yet; null: all are. */
export interface CountedPage {
  readonly count: number;
  readonly next: string | null;
}

/** False if the request wants more than a count, or if a large deletion in its range is not on disk yet. */
export function isCount(request: ScanRequest, layers: readonly Layer[]): boolean {
  const { countOnly, limit, reverse, sieve } = request;
  if (!countOnly || limit > 0 || reverse || sieve !== undefined) return false;
  const range = textRangeOf(request);
  return isEverything(range) || !layers.some((layer) => layer.deleted.some((keys) => reaches(keys, range)));
}

/** Counts as of `revision`, which must be readable. Null: too much has changed since. */
export function* countPage(
  model: StateModel,
  range: TextRange,
  revision: Revision,
  countedKeys = PAGE_KEYS,
): Steps<CountedPage | null> {
  const { store, generation, space } = model;
  const { keys } = space;
  const overlay = isEverything(range)
    ? null
    : overlayPage(range, space.writeBack.layers(), false, Number.POSITIVE_INFINITY, () => true);
  const reader =
    overlay && store.range(diskRange(generation, { from: range.from, to: overlay.end ?? range.to }));
  try {
    const changed =
      revision === model.revision
        ? []
        : yield* changedSince(new RevisionParts(model, revision + 1), revision, range, CHANGES_MAX);
    if (changed === null) return null;
    if (reader === null) yield* later(store);
    const present = overlay && reader && (yield* countPresent(reader, generation, overlay, countedKeys));
    const next = present?.next ?? null;
    let count = present?.count ?? keys;
    for (const [key, { before, exists }] of changed)
      if (next === null || key < next) count += Number(before > 0) - Number(exists);
    return { count, next };
  } finally {
    reader?.close();
  }
}

/** Counts the keys of the reader, and corrects the number by what memory says of them. */
function* countPresent(
  reader: RangeReader,
  generation: number,
  { changed, end }: OverlayPage,
  countedKeys: number,
): Steps<CountedPage> {
  let count = 0;
  let last: Buffer | null;
  do {
    const counted = yield* wait<Counted>((done) => reader.count(Math.min(TURN_KEYS, countedKeys), done));
    count += counted.count;
    ({ last } = counted);
  } while (last !== null && count < countedKeys);
  const next = last === null ? end : `${keyText(userKey(last))}\0`;
  const prefix = generationPrefix(generation);
  const inPage = changed.filter(([key]) => next === null || key < next);
  for (let at = 0; at < inPage.length; at += LOOKUPS) {
    const some = inPage.slice(at, at + LOOKUPS);
    const records = yield* getMany(
      reader,
      some.map(([key]) => kvKey(prefix, key)),
    );
    for (const [i, [, record]] of some.entries())
      count += Number(record !== null) - Number(records[i] !== undefined);
  }
  return { count, next };
}

function isEverything({ from, to }: TextRange): boolean {
  return from === '' && to === '';
}
