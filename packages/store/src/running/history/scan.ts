/**
 * A page of keys, now or as of a revision. It merges two streams in key order: present records that are old
 * enough, and earlier versions that were valid then. No key is in both. Each stream reads memory and disk as
 * they were when the page was asked for.
 */
import {
  type Entry,
  PAGE_BYTES_MAX,
  type Revision,
  type ScanPage,
  type ScanRequest,
  type Sieve,
} from '@kvd/protocol';
import type { Done } from '@kvd/replica';
import { keyBytes, keyText } from '../../bytes/bytes.js';
import { countPage, isCount } from './count.js';
import { refusalOf } from './refusal.js';
import { diskRange } from '../state/key-range.js';
import { areIn, overlayPage } from '../state/overlay.js';
import { entryOf, modRevisionOf, valueStart } from '../state/kv-record.js';
import type { StateModel } from '../apply/model.js';
import type { OrderedStore, Pair } from '../../database/ordered-store.js';
import { type PastParts, PastVersions } from './past-versions.js';
import {
  bytesOf,
  compareKeys,
  type Decode,
  type Item,
  pageCountMax,
  type ScanSource,
  ScanStream,
  textRangeOf,
} from './scan-stream.js';
import { checkedPair } from '../state/state-loader.js';
import { USER_KEY } from '../state/state-records.js';
import type { Layer } from '../state/write-back.js';

/**
 * Scans the state. Errors: KVD_COMPACTED or KVD_FUTURE_REVISION if the revision cannot be read, and those of
 * the disk.
 */
export function scanState(
  store: OrderedStore,
  model: StateModel,
  request: ScanRequest,
  done: Done<ScanPage>,
  countedKeys?: number,
): void {
  const { revision, space } = model;
  const range = textRangeOf(request);
  const refusal = (): Error | null =>
    request.revision === 0 ? null : refusalOf(model, request.revision, range);
  const refused = refusal();
  if (refused !== null) {
    store.defer(() => done(refused, emptyPage(revision)));
    return;
  }
  const parts = partsOf(store, model);
  const end: Done<ScanPage> = (error, page) => {
    // If the revision was compacted during the scan, that explains other errors.
    done(refusal() ?? error, page);
  };
  if (!isCount(request, parts.layers)) return scanPage(parts, request, end);
  const at = request.revision === 0 ? revision : request.revision;
  countPage({ ...parts, keys: space.keys, countedKeys }, range, at, (error, counted) => {
    if (error === null && counted === null) return scanPage(partsOf(store, model), request, end);
    const { count, next } = counted ?? { count: 0, next: null };
    end(error, { ...emptyPage(at), count, next: next === null ? null : keyBytes(next) });
  });
}

interface ScanParts extends PastParts {
  /** Newest first. */
  readonly layers: readonly Layer[];
}

function partsOf(store: OrderedStore, { generation, revision, space, spans }: StateModel): ScanParts {
  const { history, writeBack } = space;
  return { store, generation, spans, layers: writeBack.layers(), history, revision };
}

interface Found {
  /** The items in any order. Some may lie behind `end`. */
  readonly items: readonly Item[];
  /** Where the next page begins; null: nothing is left. */
  readonly end: string | null;
  /** How many records a sieve has kept out. */
  readonly leftOut: number;
}

const NOTHING: Found = { items: [], end: null, leftOut: 0 };

/** `request.revision` 0 means now. Any other revision must be readable. */
function scanPage(parts: ScanParts, request: ScanRequest, done: Done<ScanPage>): void {
  const revision = request.revision === 0 ? parts.revision : request.revision;
  find(parts, request, revision, (error, { items, end, leftOut }) => {
    if (error !== null) return done(error, emptyPage(revision));
    const page = pageOf(items, end, request, revision);
    done(null, { ...page, count: page.count + leftOut });
  });
}

/** Finds the records that the next keys had after `request.revision`, which must be readable. */
export function findRecords(
  store: OrderedStore,
  model: StateModel,
  request: ScanRequest,
  done: Done<Found>,
): void {
  find(partsOf(store, model), request, request.revision, done);
}

function find(parts: ScanParts, request: ScanRequest, revision: Revision, done: Done<Found>): void {
  const present = presentStream(parts, request, revision);
  const sources: ScanSource[] = [present];
  if (revision < parts.revision) sources.push(new PastVersions(parts, request, revision));
  const fail = (error: Error): void => {
    for (const source of sources) source.close();
    done(error, NOTHING);
  };
  const readOn = (): void => {
    const end = firstEnd(sources, request);
    const source = hindmost(sources, end, request);
    if (source === undefined)
      return finishAll(sources, end, (error, items) => {
        if (error !== null) return fail(error);
        done(null, { items, end, leftOut: request.sieve === undefined ? 0 : present.leftOut });
      });
    source.readOn((error) => (error === null ? readOn() : fail(error)));
  };
  readOn();
}

/**
 * Returns the source that has got least far, which is read next; undefined when the page is complete up to
 * `end`.
 */
function hindmost(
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

/** Where the page ends: before the first key that a source left out. Null while no source has. */
function firstEnd(sources: readonly ScanSource[], request: ScanRequest): string | null {
  const ends = sources.flatMap(({ isDone, end }) => (isDone && end !== null ? [end] : []));
  return ends.sort((a, b) => compareKeys(request, a, b))[0] ?? null;
}

function finishAll(sources: readonly ScanSource[], end: string | null, done: Done<readonly Item[]>): void {
  const found: Item[][] = [];
  const next = (): void => {
    const source = sources[found.length];
    if (source === undefined) return done(null, found.flat());
    source.finish(end, (error, items) => {
      if (error !== null) return done(error, []);
      found.push([...items]);
      next();
    });
  };
  next();
}

function presentStream(
  { store, generation, layers }: ScanParts,
  request: ScanRequest,
  revision: Revision,
): ScanStream {
  const range = textRangeOf(request);
  const { reverse, sieve } = request;
  const isOldEnough = (record: Item[1]): boolean => modRevisionOf(record) <= revision;
  const max = pageCountMax(request);
  const inMemory = (key: string, record: Item[1]): boolean =>
    isOldEnough(record) && (sieve === undefined || mayHold(sieve, keyBytes(key), 0, record));
  const { changed: overlay, deleted, end: rangeEnd } = overlayPage(range, layers, reverse, max, inMemory);
  const read = rangeEnd === null ? {} : reverse ? { from: `${rangeEnd}\0` } : { to: rangeEnd };
  const reader = store.range({ ...diskRange(generation, { ...range, ...read }), reverse });
  const decode: Decode = (pair) => {
    const { key: bytes, record } = checkedPair(pair);
    const key = keyText(bytes);
    return { key, record: isOldEnough(record) && !areIn(deleted, key) ? record : null };
  };
  const mayMatch =
    sieve === undefined
      ? undefined
      : ([diskKey, record]: Pair): boolean => mayHold(sieve, diskKey, USER_KEY, record);
  return new ScanStream(request, { overlay, reader, rangeEnd, decode, mayMatch, generation });
}

/**
 * Searches a record before it is decoded. Only a hit is decoded and checked for damage. The user's key begins
 * at `start`.
 */
function mayHold({ inKeys, inValues, finds }: Sieve, key: Buffer, start: number, record: Buffer): boolean {
  if (inKeys && finds(key, start)) return true;
  const valueAt = inValues ? valueStart(record) : undefined;
  return valueAt === null || (valueAt !== undefined && finds(record, valueAt));
}

/** Merges the items before `end`, as many as fit into a page. */
function pageOf(
  items: readonly Item[],
  end: string | null,
  request: ScanRequest,
  revision: Revision,
): ScanPage {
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
  return { type: 'page', entries, count, next: next === null ? null : pageBound(next, request), revision };
}

function emptyPage(revision: Revision): ScanPage {
  return { type: 'page', entries: [], count: 0, next: null, revision };
}

/** Where the next page begins: at the key, or in reverse below its successor. */
function pageBound(key: string, { reverse }: ScanRequest): Buffer {
  return keyBytes(reverse ? `${key}\0` : key);
}
