/**
 * A cache of how many keys the ranges of recent pages have. etcd returns the key count of the whole range with every page, so
 * without the cache a paginating client would cause all keys to be counted each time. Only an erasure changes a past
 * revision, so an entry is valid until the next one.
 */
import type { Revision } from '@kvd/store-protocol';
import type { ReplicaClient } from '../ports.js';
import type { KeyRange } from './ranges.js';

const CACHED_COUNTS_MAX = 256;

/** The keys as of a revision, without those that the erasures through `erasureId` have removed. */
export interface CountedView {
  readonly revision: Revision;
  readonly erasureId: number;
}

interface CachedCount extends CountedView, KeyRange {
  readonly count: number;
}

/**
 * Keyed by the replica client, which belongs to one replica, so the counts of several clusters in one process do not
 * mix.
 */
const counts = new WeakMap<ReplicaClient, CachedCount[]>();

/** Of the cached ranges that end as this one does and contain it, the smallest. Null if there is none. */
export function cachedCount(
  replicaClient: ReplicaClient,
  view: CountedView,
  { from, to }: KeyRange,
): CachedCount | null {
  let smallest: CachedCount | null = null;
  for (const cached of counts.get(replicaClient) ?? []) {
    const isUsable =
      cached.revision === view.revision &&
      cached.erasureId === view.erasureId &&
      Buffer.compare(cached.to, to) === 0 &&
      Buffer.compare(cached.from, from) <= 0;
    if (isUsable && (smallest === null || Buffer.compare(cached.from, smallest.from) > 0)) smallest = cached;
  }
  return smallest;
}

export function cacheCount(
  replicaClient: ReplicaClient,
  view: CountedView,
  { from, to }: KeyRange,
  count: number,
): void {
  const cache = counts.get(replicaClient) ?? [];
  counts.set(replicaClient, cache);
  // The keys are copied, because they may be parts of a large request.
  cache.push({ ...view, from: new Uint8Array(from), to: new Uint8Array(to), count });
  if (cache.length > CACHED_COUNTS_MAX) cache.shift();
}
