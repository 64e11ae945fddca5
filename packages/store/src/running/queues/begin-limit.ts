/**
 * How many jobs of a queue may begin. The state notes in the key `begun` when jobs began, in few marks.
 *
 * Rule: a mark counts until its newest job is older than the time of the limit.
 * Why: so in no stretch of that length more jobs begin than are allowed, wherever it begins.
 */
import type { ClusterMs, QueueLimit } from '@kvd/protocol';

/** So many jobs began up to this time. */
export type Begun = readonly (readonly [clusterMs: ClusterMs, jobs: number])[];

/** Jobs that begin within this share of the time have one mark. */
const GRAINS = 16;

/** Marks that are too old, or were written by another cluster whose time is ahead, do not count. */
function counted(begun: Begun, { perMs }: QueueLimit, now: ClusterMs): Begun {
  return begun.filter(([ms]) => ms <= now && ms > now - perMs);
}

export function mayBegin(limit: QueueLimit | null, begun: Begun, now: ClusterMs): number {
  if (limit === null) return Number.POSITIVE_INFINITY;
  return counted(begun, limit, now).reduce((left, [, jobs]) => left - jobs, limit.jobs);
}

export function withBegun(limit: QueueLimit, begun: Begun, now: ClusterMs, jobs: number): Begun {
  const marks = counted(begun, limit, now);
  const [ms, last] = marks.at(-1) ?? [0, 0];
  const grainMs = limit.perMs / GRAINS;
  const isSame = last > 0 && Math.floor(ms / grainMs) === Math.floor(now / grainMs);
  return isSame ? [...marks.slice(0, -1), [now, last + jobs]] : [...marks, [now, jobs]];
}
