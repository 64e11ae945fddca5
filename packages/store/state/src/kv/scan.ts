/**
 * Range scans: returns a page of keys, either current or as of a revision. A scan merges two streams in key order: the
 * current records of keys that have not changed since that revision, and the earlier versions of keys that have. No key
 * appears in both. Each stream reads memory and disk as they were when the page was requested.
 *
 * A stream is also called a source (`ScanSource`, scan-stream.ts). Each source collects up to a page of items, which
 * are [key, record] pairs. Its `lastKey` is the last key that it has read, and its `end` the first key that did not
 * fit. The merged page stops at the earliest `end`, because beyond it some keys of that source would be missing.
 * "First" and "before" refer to the order of the scan, which may be reversed. `${key}\0` is the smallest key above
 * `key`.
 *
 * In a request, revision 0 means the current revision. A `prefilter` is a search condition on keys or values that is
 * tested on the raw bytes. It may let through records that do not match.
 */
import {
  type Entry,
  PAGE_BYTES_MAX,
  type Revision,
  type ScanPage,
  type ScanRequest,
  type ScanPrefilter,
} from '@kvd/store-protocol';
import type { ExpiryTime } from '@kvd/store-service';
import { keyBytes, keyText, type Pair, type Coroutine } from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { type ExpiryFilter, expiryFilterAt, refreshExpiryIndex } from '../expiry/expiry-filter.js';
import { isDeletedIn } from './delete-set.js';
import { diskRange, keyStringRangeOf } from './key-range.js';
import { entryOf, type KvRecord, modRevisionOf, valueStart } from './kv-record.js';
import { overlayPage, withoutDeletedSpans } from '../persistence/overlay.js';
import { checkedPair } from '../persistence/state-loader.js';
import { USER_KEY_OFFSET } from '../persistence/state-records.js';
import {
  bytesOf,
  compareKeys,
  type PairDecoder,
  type ScanItems,
  type ScanItem,
  pageCountMax,
  type ScanSource,
  ScanStream,
} from './scan-stream.js';
import { PastVersions } from '../history/version-stream.js';
import { isPlainCount, countPage } from './count.js';

/**
 * Without `time`, the page includes expired keys.
 * @throws KvdError KVD_COMPACTED or KVD_FUTURE_REVISION if the revision cannot be read; also disk errors
 */
export function scanState(
  model: StateModel,
  request: ScanRequest,
  countPageKeysMax?: number,
  time?: ExpiryTime,
): Coroutine<ScanPage> {
  const page = scanPage(model, request, countPageKeysMax, time);
  return request.revision === 0 ? page : model.asOf(request.revision, keyStringRangeOf(request), page);
}

function* scanPage(
  model: StateModel,
  request: ScanRequest,
  countPageKeysMax?: number,
  time?: ExpiryTime,
): Coroutine<ScanPage> {
  if (request.countOnly && time !== undefined) yield* refreshExpiryIndex(model, time);
  const expired = time && (yield* expiryFilterAt(model, request.revision, time));
  const revision = request.revision || model.revision;
  // A request for only a count has a faster path (count.ts), which may decline by returning null.
  const counted =
    isPlainCount(request, model.keySpace.writeBack.layers()) && !expired?.mayHideAt(model, revision)
      ? yield* countPage(model, keyStringRangeOf(request), revision, countPageKeysMax)
      : null;
  if (counted === null) return yield* firstNonEmptyPage(model, request, revision, expired);
  const { count, next } = counted;
  return { type: 'page', entries: [], count, next: next === null ? null : keyBytes(next), revision };
}

/**
 * Earlier versions that have expired or were erased are dropped after their page has been filled. If that leaves nothing,
 * the scan continues, because only the last page may be empty.
 */
function* firstNonEmptyPage(
  model: StateModel,
  request: ScanRequest,
  revision: Revision,
  expired?: ExpiryFilter,
): Coroutine<ScanPage> {
  let remaining = request;
  for (;;) {
    const page = pageOf(yield* findRecords(model, remaining, revision, expired), remaining, revision);
    if (page.count > 0 || page.next === null || request.revision === 0) return page;
    remaining = request.reverse ? { ...request, to: page.next } : { ...request, from: page.next };
  }
}

/** Finds the records of the next keys as of `revision`, which must be readable. */
export function* findRecords(
  model: StateModel,
  request: ScanRequest,
  revision: Revision,
  expired?: ExpiryFilter,
): Coroutine<ScanItems> {
  const startRevision = model.revision;
  const current = currentRecordsStream(model, request, revision, expired);
  const sources: ScanSource[] = [current];
  try {
    if (revision < model.revision) sources.push(new PastVersions(model, request, revision));
    // The first key of the next page, or null while no source has filled its page.
    let pageEnd: string | null = null;
    let sourceToRead = furthestBehind(sources, pageEnd, request);
    while (sourceToRead !== undefined) {
      yield* sourceToRead.readNext();
      pageEnd = earliestPageEnd(sources, request);
      sourceToRead = furthestBehind(sources, pageEnd, request);
    }
    let items: ScanItem[] = [];
    for (const source of sources) items = items.concat(yield* source.finish(pageEnd));
    // An erasure that was applied during a read of the past may cover items that were found before it. (E1)
    if (request.revision > 0 && model.erasures.lastRevision > startRevision)
      items = items.filter(([key]) => !model.erasures.isErased(key, revision));
    // The current records were filtered as they were read, so that expired ones do not use up the page.
    if (expired !== undefined && sources.length > 1)
      items = items.filter(([, record]) => !expired.hides(record));
    return { items, end: pageEnd, excluded: request.prefilter === undefined ? 0 : current.excluded };
  } finally {
    for (const source of sources) source.close();
  }
}

/**
 * Returns the source that is furthest behind, which is read next, or undefined when the page is complete up to `end`.
 */
function furthestBehind(
  sources: readonly ScanSource[],
  end: string | null,
  request: ScanRequest,
): ScanSource | undefined {
  const isNeeded = ({ isDone, lastKey }: ScanSource): boolean =>
    !isDone && (end === null || lastKey === null || compareKeys(request, lastKey, end) < 0);
  const compare = (a: ScanSource, b: ScanSource): number => {
    // A source that has read nothing yet comes first.
    if (a.lastKey === null) return b.lastKey === null ? 0 : -1;
    if (b.lastKey === null) return 1;
    return compareKeys(request, a.lastKey, b.lastKey);
  };
  return sources.filter(isNeeded).sort(compare)[0];
}

/**
 * Returns where the page ends: before the first key that did not fit in a source's page. Null while there is no such
 * key.
 */
function earliestPageEnd(sources: readonly ScanSource[], request: ScanRequest): string | null {
  const ends = sources.flatMap(({ isDone, end }) => (isDone && end !== null ? [end] : []));
  return ends.sort((a, b) => compareKeys(request, a, b))[0] ?? null;
}

/**
 * Opens the stream of current records that were last modified at or before `revision`. It overlays the disk with the
 * changes that are still in memory: `overlay` for single keys, and `deleted` for bulk deletions.
 */
function currentRecordsStream(
  { store, generation, keySpace }: StateModel,
  request: ScanRequest,
  revision: Revision,
  expired?: ExpiryFilter,
): ScanStream {
  const range = keyStringRangeOf(request);
  const { reverse, prefilter } = request;
  const isVisible = (record: KvRecord): boolean =>
    modRevisionOf(record) <= revision && !expired?.hides(record);
  const countMax = pageCountMax(request);
  const isWantedInMemory = (key: string, record: KvRecord): boolean =>
    isVisible(record) && (prefilter === undefined || mayMatchFilter(prefilter, keyBytes(key), 0, record));
  const {
    changed: overlay,
    deleted,
    end: rangeEnd,
  } = overlayPage(range, keySpace.writeBack.layers(), reverse, countMax, isWantedInMemory);
  // If the overlay was cut off at `rangeEnd`, the disk read must stop there too.
  const truncatedBound = rangeEnd === null ? {} : reverse ? { from: `${rangeEnd}\0` } : { to: rangeEnd };
  const parts = withoutDeletedSpans({ ...range, ...truncatedBound }, deleted);
  if (reverse) parts.reverse();
  const reader = store.range(...parts.map((part) => ({ ...diskRange(generation, part), reverse })));
  const decode: PairDecoder = (pair) => {
    const { key: bytes, record } = checkedPair(pair);
    const key = keyText(bytes);
    return { key, record: isVisible(record) && !isDeletedIn(deleted, key) ? record : null };
  };
  const mayMatch =
    prefilter === undefined
      ? undefined
      : ([diskKey, record]: Pair): boolean => mayMatchFilter(prefilter, diskKey, USER_KEY_OFFSET, record);
  return new ScanStream(request, { overlay, reader, rangeEnd, decode, mayMatch, generation });
}

/**
 * Matches the filter against a record before it is decoded. Only a match is decoded and checked for corruption. The
 * user's key begins at `keyOffset` in `key`: keys on disk have a prefix, and keys in memory have none.
 */
function mayMatchFilter(
  { inKeys, inValues, matches }: ScanPrefilter,
  key: Buffer,
  keyOffset: number,
  record: Buffer,
): boolean {
  if (inKeys && matches(key, keyOffset)) return true;
  if (!inValues) return false;
  const valueOffset = valueStart(record);
  // Null: the value is stored separately and cannot be tested here, so it passes.
  return valueOffset === null || matches(record, valueOffset);
}

/** Merges the items before `end`, as many as fit into a page. */
function pageOf({ items, end, excluded = 0 }: ScanItems, request: ScanRequest, revision: Revision): ScanPage {
  const sorted = items.toSorted(([a], [b]) => compareKeys(request, a, b));
  let next = end;
  const entries: Entry[] = [];
  const countMax = pageCountMax(request);
  let count = 0;
  let bytes = 0;
  for (const [key, record] of sorted) {
    if (next !== null && compareKeys(request, key, next) >= 0) break;
    const size = bytesOf(key, record, request);
    if (count >= countMax || (count > 0 && bytes + size > PAGE_BYTES_MAX)) {
      next = key;
      break;
    }
    count += 1;
    bytes += size;
    if (!request.countOnly) entries.push(entryOf(keyBytes(key), record, request.keysOnly));
  }
  return {
    type: 'page',
    entries,
    // The count includes the records that the filter left out.
    count: count + excluded,
    next: next === null ? null : pageBound(next, request),
    revision,
  };
}

/** The bound for the next page's request. A reverse scan uses it as the exclusive end, so it is just above `key`. */
function pageBound(key: string, { reverse }: ScanRequest): Buffer {
  return keyBytes(reverse ? `${key}\0` : key);
}
