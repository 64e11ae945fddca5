/**
 * A queue's sliding window rate limit: how many jobs may start. The state records job start times in the key `begun`,
 * as a small number of marks.
 *
 * Rule: a mark counts until its newest job is older than the limit's window.
 * Why: this way no interval of that length, wherever it begins, contains more job starts than allowed.
 */
import type { ClusterMs, QueueLimit } from '@kvd/protocol';

/** Each mark holds a time and the number of jobs that started in its bucket up to that time. */
export type Begun = readonly (readonly [clusterMs: ClusterMs, jobs: number])[];

/** The window is divided into this many buckets. Jobs that start within one bucket share a mark. */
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
