/**
 * Where the counters of a restored or recovered cluster begin. Such clusters know nothing of each other, so only the clock can
 * put them in order.
 *
 * Rule: the first revision is ten for each ms since 2026, plus a billion for each restore that has led to the new cluster.
 * Why safe: that is a billion above the revisions of the old cluster, and above those of every earlier restore of its backups, unless
 *   such a cluster has averaged 10,000 changes a second. So fencing tokens keep increasing too.
 * Why not microseconds, as for a log's indexes: the key of a workflow's signal has room only for revisions below 3.9 trillion
 *   (firstNumberOf() in @kvd/store-protocol).
 *
 * Rule: if the old cluster was ahead of that clock, the step is a billion, and grows as fast with the age of the backup.
 * Rule: if the clock is behind the backup, or the step would use up that room, the step is random.
 */
import { awaitCreationTime } from '@kvd/data-directory';
import type { Slot } from '@kvd/paxos';
import type { Revision } from '@kvd/store-protocol';
import { SLOT_STEP } from './convert-snapshot.js';

const EPOCH_MS = Date.UTC(2026, 0);
const STEP_MIN = 1_000_000_000;
const RANDOM_SPREAD = 10_000_000_000;
const REVISIONS_PER_MS = 10;
const FIRST_REVISION_MAX = 3_400_000_000_000;

/** The old cluster at the end of what is known about it. */
export interface FormerCluster {
  readonly revision: Revision;
  readonly slot: Slot;
  /** Null if the time is unknown. */
  readonly timeMs: number | null;
}

/** The step above the former cluster's revision, for a cluster that is created now. */
export async function chooseRevisionStep(former: FormerCluster): Promise<number> {
  return revisionStepAt(former, await awaitCreationTime(), Math.random());
}

/** @param random from 0 to below 1 */
export function revisionStepAt(
  { revision, slot, timeMs }: FormerCluster,
  createdMs: number,
  random: number,
): number {
  const randomStep = STEP_MIN + Math.floor(random * RANDOM_SPREAD);
  if (timeMs !== null && createdMs < timeMs) return randomStep;
  const restores = Math.floor(slot / SLOT_STEP) + 1;
  const byClock = (createdMs - EPOCH_MS) * REVISIONS_PER_MS + restores * STEP_MIN - revision;
  const byAge = STEP_MIN + (createdMs - (timeMs ?? createdMs)) * REVISIONS_PER_MS;
  const steps =
    timeMs === null ? [byClock].filter((each) => each >= byAge) : [Math.max(byClock, byAge), byAge];
  const step = steps.find((each) => revision + each <= FIRST_REVISION_MAX);
  return Math.floor(step ?? randomStep);
}

/** The number after which the journals, queues and leases of a cluster continue that is created now: the time in microseconds since 2026. */
export async function chooseSequenceFloor(): Promise<number> {
  return Math.floor(((await awaitCreationTime()) - EPOCH_MS) * 1_000);
}
