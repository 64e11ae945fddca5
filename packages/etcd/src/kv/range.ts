/** Answers the call Range: which entries, in which order, and how many there are in all. */
import type { Consistency, Entry, Revision } from '@kvd/protocol';
import type { DraftOf } from '../codec/message.js';
import type { KeyValue, RangeRequest, RangeResponse } from '../codec/kv-messages.js';
import type { Caller } from '../ports.js';
import { etcdRevision, leaseIdOf } from '../services/identity.js';
import { status } from '../services/status.js';
import { isOneKey, NO_BYTES, rangeOf } from './ranges.js';
import { type Found, readKey, readRange } from './reads.js';

const ORDER = { none: 0, ascending: 1, descending: 2 } as const;
const TARGET = { key: 0, version: 1, create: 2, mod: 3, value: 4 } as const;

/** @throws StatusError */
export function checkRange(request: RangeRequest): void {
  rangeOf(request);
  if (request.sort_order > ORDER.descending || request.sort_target > TARGET.value)
    throw status('invalidSort');
}

/** Reads what the request asks for, after the revision `at`; null: now. */
export async function findRange(
  caller: Caller,
  request: RangeRequest,
  at: Revision | null,
  consistency?: Consistency,
): Promise<Found> {
  if (isOneKey(request) && !hasFilters(request)) {
    const { entry, revision } = await readKey(caller, request.key, at, consistency);
    return {
      entries: entry === null || request.count_only ? [] : [entry],
      count: entry === null ? 0 : 1,
      revision,
    };
  }
  // kvd reads in the order of keys only.
  const readsAll = request.sort_target !== TARGET.key || hasFilters(request);
  const found = await readRange(
    caller,
    {
      ...rangeOf(request),
      limit: readsAll ? 0 : request.limit,
      keysOnly: request.keys_only && request.sort_target !== TARGET.value,
      countOnly: request.count_only && !readsAll,
      reverse: !readsAll && request.sort_order === ORDER.descending,
    },
    at,
    consistency,
  );
  return readsAll ? { ...found, entries: arrange(found.entries, request) } : found;
}

/** Filters and sorts, as etcd does after it has read. */
export function arrange(entries: readonly Entry[], request: RangeRequest): readonly Entry[] {
  const wanted = hasFilters(request) ? entries.filter((entry) => passes(entry, request)) : entries;
  if (request.sort_order === ORDER.none && request.sort_target === TARGET.key) return wanted;
  const direction = request.sort_order === ORDER.descending ? -1 : 1;
  return wanted.toSorted((a, b) => direction * compare(a, b, request.sort_target));
}

export function rangeResponse(
  { entries, count }: Found,
  request: RangeRequest,
): Omit<DraftOf<typeof RangeResponse>, 'header'> {
  const { limit, keys_only: keysOnly, count_only: countOnly } = request;
  if (countOnly) return { count };
  const isCut = limit > 0 && entries.length > limit;
  const kvs = (isCut ? entries.slice(0, limit) : entries).map((entry) => keyValue(entry, keysOnly));
  return { kvs, count, more: isCut || (limit > 0 && !hasFilters(request) && count > kvs.length) };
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

function hasFilters(request: RangeRequest): boolean {
  return (
    request.min_mod_revision !== 0 ||
    request.max_mod_revision !== 0 ||
    request.min_create_revision !== 0 ||
    request.max_create_revision !== 0
  );
}

function passes({ modRevision, createRevision }: Entry, request: RangeRequest): boolean {
  const within = (revision: number, min: number, max: number): boolean =>
    (max === 0 || revision <= max) && (min === 0 || revision >= min);
  return (
    within(etcdRevision(modRevision), request.min_mod_revision, request.max_mod_revision) &&
    within(etcdRevision(createRevision), request.min_create_revision, request.max_create_revision)
  );
}

function compare(a: Entry, b: Entry, target: number): number {
  switch (target) {
    case TARGET.version:
      return a.version - b.version;
    case TARGET.create:
      return a.createRevision - b.createRevision;
    case TARGET.mod:
      return a.modRevision - b.modRevision;
    case TARGET.value:
      return Buffer.compare(a.value, b.value);
    default:
      return Buffer.compare(a.key, b.key);
  }
}
