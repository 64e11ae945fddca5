/**
 * A cache of how many keys remain after a page. etcd returns the key count of the whole range with every page, so
 * without the cache a paginating client would cause all keys to be counted each time. Entries never go stale, because
 * past revisions do not change.
 */
import type { Revision } from '@kvd/protocol';
import type { ReplicaClient } from '../ports.js';
import type { KeyRange } from './ranges.js';

const CACHED_COUNTS_MAX = 256;

/**
 * Keyed by the replica client, which belongs to one replica, so the counts of several clusters in one process do not
 * mix.
 */
const counts = new WeakMap<ReplicaClient, Map<string, number>>();

/** The number of keys in the range at the revision, or undefined if it is not cached. */
export function cachedCount(
  replicaClient: ReplicaClient,
  revision: Revision,
  range: KeyRange,
): number | undefined {
  return counts.get(replicaClient)?.get(cacheKeyOf(revision, range));
}

export function cacheCount(
  replicaClient: ReplicaClient,
  revision: Revision,
  range: KeyRange,
  count: number,
): void {
  const cache = counts.get(replicaClient) ?? new Map<string, number>();
  counts.set(replicaClient, cache);
  cache.set(cacheKeyOf(revision, range), count);
  const [oldest] = cache.keys();
  if (cache.size > CACHED_COUNTS_MAX && oldest !== undefined) cache.delete(oldest);
}

function cacheKeyOf(revision: Revision, { from, to }: KeyRange): string {
  return `${revision} ${Buffer.from(from).toString('base64')} ${Buffer.from(to).toString('base64')}`;
}
