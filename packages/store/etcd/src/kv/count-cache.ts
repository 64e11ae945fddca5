/**
 * A cache of how many keys remain after a page. etcd returns the key count of the whole range with every page, so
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

/**
 * Keyed by the replica client, which belongs to one replica, so the counts of several clusters in one process do not
 * mix.
 */
const counts = new WeakMap<ReplicaClient, Map<string, number>>();

/** The number of keys in the range in this view, or undefined if it is not cached. */
export function cachedCount(
  replicaClient: ReplicaClient,
  view: CountedView,
  range: KeyRange,
): number | undefined {
  return counts.get(replicaClient)?.get(cacheKeyOf(view, range));
}

export function cacheCount(
  replicaClient: ReplicaClient,
  view: CountedView,
  range: KeyRange,
  count: number,
): void {
  const cache = counts.get(replicaClient) ?? new Map<string, number>();
  counts.set(replicaClient, cache);
  cache.set(cacheKeyOf(view, range), count);
  const [oldest] = cache.keys();
  if (cache.size > CACHED_COUNTS_MAX && oldest !== undefined) cache.delete(oldest);
}

function cacheKeyOf({ revision, erasureId }: CountedView, { from, to }: KeyRange): string {
  return `${revision} ${erasureId} ${Buffer.from(from).toString('base64')} ${Buffer.from(to).toString('base64')}`;
}
