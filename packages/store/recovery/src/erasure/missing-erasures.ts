/**
 * Decides which erasures of a list an old state has not applied, and which of its keys they erase. No I/O. The list may
 * come from another cluster than the state, as it does after an earlier restore (docs/internals/ERASURE.md).
 */
import type { ClusterId } from '@kvd/paxos';
import {
  type Entry,
  type Erasure,
  erasureTargetJson,
  isSystemKey,
  omitsSystemKeys,
  type Revision,
  rangesOfErasure,
  unscopedTarget,
} from '@kvd/store-protocol';

/** A state that is being restored. */
export interface RestorePoint {
  readonly revision: Revision;
  /** No key of the state was written after this time. Null if no such time is known. */
  readonly wallMs: number | null;
  /** The state's own erasure table. */
  readonly erasures: readonly Erasure[];
  /** The revision of the last erasure whose record was removed from that table (E6). Default: none was removed. */
  readonly forgottenThrough?: Revision;
  readonly clusterId?: ClusterId | undefined;
}

export interface MissingErasure {
  readonly erasure: Erasure;
  /** The versions below this revision are erased. Infinity if the whole state is older than the erasure. */
  readonly erasesBelow: Revision;
}

/**
 * Returns the erasures in the lists that the state does not contain, each once.
 *
 * Rule: an erasure is identified by its target, time, author and reason.
 * Why: ids and revisions are unique only within one cluster. A restored cluster gives its next erasure the id that the
 *   old cluster gave to a different one, and an erasure that is applied again gets a new id and a new revision.
 *
 * Rule: a state that is newer than a missing erasure, both by revision and by time, keeps the keys that were written
 *   after the erasure (E1). Such a state descends from a restore that was not given the list.
 */
export function missingErasures(
  point: RestorePoint,
  ...lists: readonly (readonly Erasure[])[]
): readonly MissingErasure[] {
  const clusterLists = lists.flatMap(splitByCluster).map(distinctByRevision);
  // Erasures in the same millisecond can be equal in all four fields, so they are counted.
  const knownCounts = new Map<string, number>();
  for (const erasure of appliedErasures(point, clusterLists)) increment(knownCounts, identityOf(erasure));
  const missing: MissingErasure[] = [];
  for (const list of clusterLists) {
    const listedCounts = new Map<string, number>();
    for (const erasure of list) {
      const identity = identityOf(erasure);
      if (increment(listedCounts, identity) <= (knownCounts.get(identity) ?? 0)) continue;
      increment(knownCounts, identity);
      const isLater = erasure.revision > point.revision || erasure.wallMs > (point.wallMs ?? erasure.wallMs);
      missing.push({ erasure, erasesBelow: isLater ? Number.POSITIVE_INFINITY : erasure.revision });
    }
  }
  return missing;
}

/**
 * Returns the state's erasure table, and the listed erasures whose records were removed from it.
 *
 * Rule: an erasure up to `forgottenThrough` counts as removed only if the state descends from its cluster's state of that
 *   time: the cluster is the state's own, or the state has inherited a later record of it.
 * Why: its age alone proves nothing. A cluster that was restored without the list still has the erased values, even after
 *   it has removed later records of its own.
 *
 * @param clusterLists the erasures of one cluster each, in ascending order
 */
function appliedErasures(
  { erasures, clusterId, forgottenThrough = 0 }: RestorePoint,
  clusterLists: readonly (readonly Erasure[])[],
): Iterable<Erasure> {
  const applied = new Map(erasures.map((erasure) => [recordKeyOf(erasure), erasure]));
  // A removed record may itself be inherited, so each pass can reach one more cluster in a chain of restores.
  let sizeBefore: number;
  do {
    sizeBefore = applied.size;
    for (const list of clusterLists) {
      const lastShared = list.findLast(
        (each) => clusterOf(each) === clusterId || applied.has(recordKeyOf(each)),
      );
      const through = Math.min(lastShared?.revision ?? 0, forgottenThrough);
      for (const erasure of list) if (erasure.revision <= through) applied.set(recordKeyOf(erasure), erasure);
    }
  } while (applied.size > sizeBefore);
  return applied.values();
}

/**
 * Returns a predicate for `restore-keys`: true if the key must be left as it is now. Its old value must not come back,
 * and what was written to it after the erasure must not be deleted. `past` is its entry in the old state, if any.
 */
export function erasedKeyFilter(
  missing: readonly MissingErasure[],
): (key: Uint8Array, past: Entry | null) => boolean {
  // Each range is a single key or a prefix, so a key is looked up once for each distinct length of a prefix.
  const byKey = new Map<string, Revision>();
  const byPrefix = new Map<string, Revision>();
  // These prefixes do not cover the system keyspace (K1).
  const byScopedPrefix = new Map<string, Revision>();
  for (const { erasure, erasesBelow } of missing) {
    const prefixes = omitsSystemKeys(erasure.target) ? byScopedPrefix : byPrefix;
    for (const { from, to } of rangesOfErasure(unscopedTarget(erasure.target))) {
      const bounds = to.length > from.length ? byKey : prefixes;
      bounds.set(latin1(from), Math.max(erasesBelow, bounds.get(latin1(from)) ?? 0));
    }
  }
  const prefixLengths = [...new Set([...byPrefix.keys()].map(({ length }) => length))];
  return (key, past) => {
    const text = latin1(key);
    const isBelow = (bound: Revision | undefined): boolean =>
      bound !== undefined && (past === null ? bound === Number.POSITIVE_INFINITY : past.modRevision < bound);
    for (const [prefix, bound] of byScopedPrefix)
      if (text.startsWith(prefix) && !isSystemKey(text) && isBelow(bound)) return true;
    return (
      isBelow(byKey.get(text)) || prefixLengths.some((length) => isBelow(byPrefix.get(text.slice(0, length))))
    );
  };
}

/** A saved list has an erasure once for each cluster that has applied it. These are not several equal erasures. */
function splitByCluster(list: readonly Erasure[]): (readonly Erasure[])[] {
  return [...new Set(list.map(clusterOf))].map((id) => list.filter((erasure) => clusterOf(erasure) === id));
}

/** In ascending order. A file that was concatenated from several exports lists the same erasure repeatedly. */
function distinctByRevision(list: readonly Erasure[]): readonly Erasure[] {
  const distinct = new Map(list.map((erasure) => [recordKeyOf(erasure), erasure]));
  return [...distinct.values()].sort((a, b) => a.revision - b.revision);
}

function clusterOf(erasure: Erasure): unknown {
  return 'cluster' in erasure ? erasure.cluster : null;
}

/** A restored cluster inherits its records with these keys. */
function recordKeyOf(erasure: Erasure): string {
  return `${erasure.revision} ${identityOf(erasure)}`;
}

function identityOf({ target, wallMs, principal, reason }: Erasure): string {
  return JSON.stringify([erasureTargetJson(target), wallMs, principal, reason]);
}

function increment(counts: Map<string, number>, identity: string): number {
  const count = (counts.get(identity) ?? 0) + 1;
  counts.set(identity, count);
  return count;
}

function latin1(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('latin1');
}
