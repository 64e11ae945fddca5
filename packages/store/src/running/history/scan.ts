/**
 * Range scans: returns a page of keys, either current or as of a revision. A scan merges two streams in key order:
 * current records that are old enough, and earlier versions that were valid at that revision. No key appears in both.
 * Each stream reads memory and disk as they were when the page was requested.
 */
import {
  type Entry,
  PAGE_BYTES_MAX,
  type Revision,
  type ScanPage,
  type ScanRequest,
  type ScanPrefilter,
} from '@kvd/protocol';
import { keyBytes, keyText } from '../../bytes/bytes.js';
import type { KeyCount, Pair, RangeReader } from '../../database/ordered-store.js';
import { getMany, later, type Steps, wait } from '../../steps.js';
import type { StateModel } from '../apply/model.js';
import { isDeletedIn } from '../apply/delete-set.js';
import { diskRange, type KeyStringRange, keyStringRangeOf } from '../state/key-range.js';
import { entryOf, modRevisionOf, valueStart } from '../state/kv-record.js';
import { overlayPage, type OverlayPage, mayOverlapRange } from '../state/overlay.js';
import { checkedPair } from '../state/state-loader.js';
import { generationPrefix, kvKey, USER_KEY_OFFSET, userKey } from '../state/state-records.js';
import type { Layer } from '../state/write-back.js';
import { changedSince, RevisionPartReader } from './revision-parts.js';
import {
  bytesOf,
  compareKeys,
  type PairDecoder,
  type ScanItems,
  type ScanItem,
  pageCountMax,
  PastVersions,
  type ScanSource,
  ScanStream,
} from './scan-stream.js';

/** @throws KvdError KVD_COMPACTED or KVD_FUTURE_REVISION if the revision cannot be read; also disk errors */
export function scanState(model: StateModel, request: ScanRequest, countedKeys?: number): Steps<ScanPage> {
  const page = scanPage(model, request, countedKeys);
  return request.revision === 0 ? page : model.asOf(request.revision, keyStringRangeOf(request), page);
}

function* scanPage(model: StateModel, request: ScanRequest, countedKeys?: number): Steps<ScanPage> {
  const revision = request.revision || model.revision;
  const counted = isCount(request, model.space.writeBack.layers())
    ? yield* countPage(model, keyStringRangeOf(request), revision, countedKeys)
    : null;
  if (counted === null) return pageOf(yield* findRecords(model, request, revision), request, revision);
  const { count, next } = counted;
  return { type: 'page', entries: [], count, next: next === null ? null : keyBytes(next), revision };
}

/** Finds the records of the next keys as of `revision`, which must be readable. */
export function* findRecords(model: StateModel, request: ScanRequest, revision: Revision): Steps<ScanItems> {
  const present = presentStream(model, request, revision);
  const sources: ScanSource[] = [present];
  try {
    if (revision < model.revision) sources.push(new PastVersions(model, request, revision));
    let end: string | null = null;
    for (
      let next: ScanSource | undefined = furthestBehind(sources, end, request);
      next !== undefined;
      next = furthestBehind(sources, end, request)
    ) {
      yield* next.readOn();
      end = firstEnd(sources, request);
    }
    let items: ScanItem[] = [];
    for (const source of sources) items = items.concat(yield* source.finish(end));
    return { items, end, leftOut: request.sieve === undefined ? 0 : present.leftOut };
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
  const isNeeded = ({ isDone, place }: ScanSource): boolean =>
    !isDone && (end === null || place === null || compareKeys(request, place, end) < 0);
  const compare = (a: ScanSource, b: ScanSource): number => {
    if (a.place === null || b.place === null) return a.place === b.place ? 0 : a.place === null ? -1 : 1;
    return compareKeys(request, a.place, b.place);
  };
  return sources.filter(isNeeded).sort(compare)[0];
}

/**
 * Returns where the page ends: before the first key that did not fit in a source's page. Null while there is no such
 * key.
 */
function firstEnd(sources: readonly ScanSource[], request: ScanRequest): string | null {
  const ends = sources.flatMap(({ isDone, end }) => (isDone && end !== null ? [end] : []));
  return ends.sort((a, b) => compareKeys(request, a, b))[0] ?? null;
}

function presentStream(
  { store, generation, space }: StateModel,
  request: ScanRequest,
  revision: Revision,
): ScanStream {
  const range = keyStringRangeOf(request);
  const { reverse, sieve } = request;
  const isOldEnough = (record: ScanItem[1]): boolean => modRevisionOf(record) <= revision;
  const max = pageCountMax(request);
  const inMemory = (key: string, record: ScanItem[1]): boolean =>
    isOldEnough(record) && (sieve === undefined || mayMatchFilter(sieve, keyBytes(key), 0, record));
  const {
    changed: overlay,
    deleted,
    end: rangeEnd,
  } = overlayPage(range, space.writeBack.layers(), reverse, max, inMemory);
  const read = rangeEnd === null ? {} : reverse ? { from: `${rangeEnd}\0` } : { to: rangeEnd };
  const reader = store.range({ ...diskRange(generation, { ...range, ...read }), reverse });
  const decode: PairDecoder = (pair) => {
    const { key: bytes, record } = checkedPair(pair);
    const key = keyText(bytes);
    return { key, record: isOldEnough(record) && !isDeletedIn(deleted, key) ? record : null };
  };
  const mayMatch =
    sieve === undefined
      ? undefined
      : ([diskKey, record]: Pair): boolean => mayMatchFilter(sieve, diskKey, USER_KEY_OFFSET, record);
  return new ScanStream(request, { overlay, reader, rangeEnd, decode, mayMatch, generation });
}

/**
 * Matches the filter against a record before it is decoded. Only a match is decoded and checked for corruption. The
 * user key begins at `start`.
 */
function mayMatchFilter(
  { inKeys, inValues, finds }: ScanPrefilter,
  key: Buffer,
  start: number,
  record: Buffer,
): boolean {
  if (inKeys && finds(key, start)) return true;
  const valueAt = inValues ? valueStart(record) : undefined;
  return valueAt === null || (valueAt !== undefined && finds(record, valueAt));
}

/** Merges the items before `end`, as many as fit into a page. */
function pageOf({ items, end, leftOut = 0 }: ScanItems, request: ScanRequest, revision: Revision): ScanPage {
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
    count: count + leftOut,
    next: next === null ? null : pageBound(next, request),
    revision,
  };
}

/** Where the next page begins: at the key, or in reverse below its successor. */
function pageBound(key: string, { reverse }: ScanRequest): Buffer {
  return keyBytes(reverse ? `${key}\0` : key);
}

// Counts the keys in a range, either current or as of a revision. It iterates over the keys on disk without reading
// their records, and then adjusts the count for the in-memory changes and for the changes since the revision.

/** A page must not take longer than the time that a leader has to respond to a follower. */
const PAGE_KEYS = 250_000;
/** The number of keys counted in one event loop turn. */
const KEYS_PER_STEP = 8192;
/** The number of keys looked up in one event loop turn. */
const LOOKUPS = 1024;
/** With more than this many changes since the revision, the keys are scanned instead. */
const CHANGES_MAX = 50_000;

/** `next` is the first key that may not have been counted yet, or null if all have been. */
interface CountedPage {
  readonly count: number;
  readonly next: string | null;
}

/** False if the request needs more than a count, or if a bulk deletion in its range is not yet on disk. */
function isCount(request: ScanRequest, layers: readonly Layer[]): boolean {
  const { countOnly, limit, reverse, sieve } = request;
  if (!countOnly || limit > 0 || reverse || sieve !== undefined) return false;
  const range = keyStringRangeOf(request);
  return (
    isEverything(range) || !layers.some((layer) => layer.deleted.some((keys) => mayOverlapRange(keys, range)))
  );
}

/** Counts as of `revision`, which must be readable. Returns null if too much has changed since then. */
function* countPage(
  model: StateModel,
  range: KeyStringRange,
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
        : yield* changedSince(new RevisionPartReader(model, revision + 1), revision, range, CHANGES_MAX);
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

/** Counts the reader's keys, and adjusts the count for the in-memory changes to them. */
function* countPresent(
  reader: RangeReader,
  generation: number,
  { changed, end }: OverlayPage,
  countedKeys: number,
): Steps<CountedPage> {
  let count = 0;
  let last: Buffer | null;
  do {
    const counted = yield* wait<KeyCount>((done) => reader.count(Math.min(KEYS_PER_STEP, countedKeys), done));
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

function isEverything({ from, to }: KeyStringRange): boolean {
  return from === '' && to === '';
}
