/**
 * How far the revisions of a restored or recovered cluster are above those of the old one, unless the operator says so.
 * Clusters that are made from the same backup know nothing of each other, so a fixed step would give them the same revisions.
 *
 * Rule: the step is a billion, for the lost changes of the old cluster, and grows with the age of the backup.
 * Why safe: a later restore begins above an earlier one, unless that cluster's revision has grown faster than the step. So
 *   fencing tokens keep increasing too.
 * Why not the time in microseconds, as for a log's indexes: the key of a workflow's signal has room only for revisions
 *   below 976 billion (firstNumberOf() in @kvd/store-protocol).
 *
 * Rule: if the clock is behind the backup, or the step would use up that room, the step is random.
 */
import { awaitCreationTime } from '@kvd/data-directory';
import type { Revision } from '@kvd/store-protocol';

const STEP_MIN = 1_000_000_000;
const RANDOM_SPREAD = 10_000_000_000;
/** The step grows more slowly for an old backup, so that one of ten years still fits. */
const RECENT_MS = 30 * 86_400_000;
const REVISIONS_PER_RECENT_MS = 10;
const REVISIONS_PER_OLDER_MS = 1;
const REVISION_BY_AGE_MAX = 500_000_000_000;

/** The old cluster at the end of what is known about it. */
export interface FormerCluster {
  readonly revision: Revision;
  /** Null if the time is unknown. */
  readonly timeMs: number | null;
}

/** The step above the former cluster's revision, for a cluster that is created now. */
export async function chooseRevisionStep(former: FormerCluster): Promise<number> {
  return revisionStepAt(former, await awaitCreationTime(), Math.random());
}

/** @param random from 0 to below 1 */
export function revisionStepAt(
  { revision, timeMs }: FormerCluster,
  createdMs: number,
  random: number,
): number {
  const randomStep = STEP_MIN + Math.floor(random * RANDOM_SPREAD);
  if (timeMs === null || createdMs < timeMs) return randomStep;
  const recentMs = Math.min(createdMs - timeMs, RECENT_MS);
  const olderMs = createdMs - timeMs - recentMs;
  const step = STEP_MIN + Math.floor(recentMs * REVISIONS_PER_RECENT_MS + olderMs * REVISIONS_PER_OLDER_MS);
  return revision + step <= REVISION_BY_AGE_MAX ? step : randomStep;
}
