/**
 * Implements etcd's Range RPC on top of kvd's reads: selects, filters and sorts the entries, and counts the total.
 *
 * Revisions in requests and responses are etcd's, which are one higher than kvd's (`etcdRevision()`, `kvdRevision()`).
 * kvd's consistency `stale` is what etcd calls serializable. `caller` is the context of the client's call.
 */
import type { Consistency, Entry, Revision } from '@kvd/store-protocol';
import type { DraftOf } from '../codec/message.js';
import type { KeyValue, RangeRequest, RangeResponse, ResponseHeader } from '../codec/kv-messages.js';
import type { Caller } from '../ports.js';
import { etcdRevision, kvdRevision, leaseIdOf } from '../services/id-mapping.js';
import { status } from '../services/status.js';
import { isSingleKey, NO_BYTES, rangeOf } from './ranges.js';
import { type RangeResult, currentRevision, readKey, readRange } from './reads.js';

export const SORT_ORDER = { none: 0, ascending: 1, descending: 2 } as const;
export const SORT_TARGET = { key: 0, version: 1, create: 2, mod: 3, value: 4 } as const;

/** @throws StatusError */
export function checkRange(request: RangeRequest): void {
  // Called only because it throws if the key is missing or too long.
  rangeOf(request);
  if (request.sort_order > SORT_ORDER.descending || request.sort_target > SORT_TARGET.value)
    throw status('invalidSort');
}

/** @throws StatusError */
export async function range(caller: Caller, request: RangeRequest): Promise<DraftOf<typeof RangeResponse>> {
  checkRange(request);
  const { found, header } = await readAsRequested(caller, request, (at, consistency) =>
    findRange(caller, request, at, consistency),
  );
  return { header, ...rangeResponse(found, request) };
}

/**
 * Calls `read` at the requested revision and consistency, and builds the response header. `at` is null for the current
 * state.
 *
 * A read of a past revision is linearizable too, unless the request is serializable. The keys at that revision never
 * change, but the header carries the current revision, and the revision may have been compacted or the client's
 * permission revoked.
 */
export async function readAsRequested<Result extends { readonly revision: Revision }>(
  caller: Caller,
  { revision, serializable }: RangeRequest,
  read: (at: Revision | null, consistency: Consistency) => Promise<Result>,
): Promise<{ readonly found: Result; readonly header: DraftOf<typeof ResponseHeader> }> {
  const consistency = serializable ? 'stale' : 'linearizable';
  if (revision <= 0) {
    const found = await read(null, consistency);
    return { found, header: caller.headers.at(found.revision) };
  }
  const reads = [currentRevision(caller, consistency), read(kvdRevision(revision), consistency)] as const;
  // A read that went on after the call has failed would reserve memory that nobody returns.
  await Promise.allSettled(reads);
  const [current, found] = await Promise.all(reads);
  return { found, header: caller.headers.at(Math.max(current, found.revision)) };
}

/** Reads the requested entries as of revision `at`, or the current state if it is null. */
export async function findRange(
  caller: Caller,
  request: RangeRequest,
  at: Revision | null,
  consistency?: Consistency,
): Promise<RangeResult> {
  if (isSingleKey(request) && !hasFilters(request)) {
    const { entry, revision } = await readKey(caller, request.key, at, consistency);
    const entries = entry === null || request.count_only ? [] : [entry];
    await caller.memory.add(entries);
    return { entries, count: entry === null ? 0 : 1, revision };
  }
  // kvd can read only in key order and has no revision filters. For any other order or a filter, read the whole range
  // (limit 0), and filter and sort it here.
  const readsAll = request.sort_target !== SORT_TARGET.key || hasFilters(request);
  const found = await readRange(
    caller,
    {
      ...rangeOf(request),
      limit: readsAll ? 0 : Math.max(0, request.limit),
      keysOnly: request.keys_only && request.sort_target !== SORT_TARGET.value,
      countOnly: request.count_only && !readsAll,
      reverse: !readsAll && request.sort_order === SORT_ORDER.descending,
    },
    at,
    consistency,
    readsAll ? (entries) => candidatesAmong(entries, request) : undefined,
  );
  return readsAll ? { ...found, entries: filterAndSort(found.entries, request) } : found;
}

/** Those of the entries read so far that may be in the response, and one more, which shows that it is truncated. */
function candidatesAmong(entries: readonly Entry[], request: RangeRequest): readonly Entry[] {
  if (request.count_only) return [];
  if (request.limit <= 0 || entries.length <= request.limit)
    return entries.filter((entry) => matchesFilters(entry, request));
  return filterAndSort(entries, request).slice(0, request.limit + 1);
}

/** Filters and sorts, as etcd does after it has read. */
export function filterAndSort(entries: readonly Entry[], request: RangeRequest): readonly Entry[] {
  const filtered = hasFilters(request) ? entries.filter((entry) => matchesFilters(entry, request)) : entries;
  if (request.sort_order === SORT_ORDER.none && request.sort_target === SORT_TARGET.key) return filtered;
  const direction = request.sort_order === SORT_ORDER.descending ? -1 : 1;
  return filtered.toSorted((a, b) => direction * compare(a, b, request.sort_target));
}

export function rangeResponse(
  { entries, count }: RangeResult,
  request: RangeRequest,
): Omit<DraftOf<typeof RangeResponse>, 'header'> {
  const { limit, keys_only: keysOnly, count_only: countOnly } = request;
  if (countOnly) return { count };
  const isTruncated = limit > 0 && entries.length > limit;
  const kvs = (isTruncated ? entries.slice(0, limit) : entries).map((entry) => keyValue(entry, keysOnly));
  return { kvs, count, more: isTruncated || (limit > 0 && !hasFilters(request) && count > kvs.length) };
}

export function keyValue(entry: Entry, keysOnly = false): DraftOf<typeof KeyValue> {
  return {
    key: entry.key,
    value: keysOnly ? NO_BYTES : entry.value,
    create_revision: etcdRevision(entry.createRevision),
    mod_revision: etcdRevision(entry.modRevision),
    version: entry.version,
    lease: leaseIdOf(entry),
  };
}

export function hasFilters(request: RangeRequest): boolean {
  return (
    request.min_mod_revision !== 0 ||
    request.max_mod_revision !== 0 ||
    request.min_create_revision !== 0 ||
    request.max_create_revision !== 0
  );
}

function matchesFilters({ modRevision, createRevision }: Entry, request: RangeRequest): boolean {
  const within = (revision: number, min: number, max: number): boolean =>
    (max === 0 || revision <= max) && (min === 0 || revision >= min);
  return (
    within(etcdRevision(modRevision), request.min_mod_revision, request.max_mod_revision) &&
    within(etcdRevision(createRevision), request.min_create_revision, request.max_create_revision)
  );
}

function compare(a: Entry, b: Entry, target: number): number {
  switch (target) {
    case SORT_TARGET.version:
      return a.version - b.version;
    case SORT_TARGET.create:
      return a.createRevision - b.createRevision;
    case SORT_TARGET.mod:
      return a.modRevision - b.modRevision;
    case SORT_TARGET.value:
      return Buffer.compare(a.value, b.value);
    default:
      return Buffer.compare(a.key, b.key);
  }
}
