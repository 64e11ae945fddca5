/**
 * Decides how the loss of a worker affects a job whose handler had started, and isolates poison jobs (JOBS.md, "Worker
 * crashes"). A worker is lost when its lease ends. No I/O.
 *
 * Rule: the loss of a worker fails a job only if it was the only job running there.
 * Why: any of the worker's jobs may have crashed the process. A loss that several jobs share is therefore excused (not
 *   held against them), and after repeated losses the job is isolated: it runs alone. This terminates, because an
 *   isolated attempt is never excused.
 */
import type { CrashRecord } from '@kvd/store-protocol';

/** One loss is usually a deployment or a machine failure. Jobs are isolated from the second one on. */
const LOSSES_BEFORE_ISOLATION = 2;

/** The crash record of a job that may have been cut off, but is no suspect. Rules J7 and H18 apply to it. */
export const UNCONFIRMED_LOSS: CrashRecord = { count: 0, excused: 0, isolatedAttempt: 0 };

export interface LostAttempt {
  /** The attempt number, starting at 1. */
  readonly attempt: number;
  /** How many attempts the job is allowed. */
  readonly attempts: number;
  /** True if the worker had also started other jobs. */
  readonly isShared: boolean;
}

/**
 * Returns the job's crash record after one more loss; `before` is null for the first. In the record, `count` is the
 * number of losses, and `excused` how many of them do not count against `attempts`. `isolatedAttempt` is the number of
 * the attempt that has to run alone on its worker, or 0 for none.
 */
export function afterCrash(
  before: CrashRecord | null,
  { attempt, attempts, isShared }: LostAttempt,
): CrashRecord {
  const count = (before?.count ?? 0) + 1;
  const next = attempt + 1;
  const isRepeated = count >= LOSSES_BEFORE_ISOLATION;
  if (isShared) {
    const excused = (before?.excused ?? 0) + 1;
    // The job's last allowed attempt is isolated too, so that a loss during it can be attributed to the job.
    return { count, excused, isolatedAttempt: isRepeated || next >= attempts ? next : 0 };
  }
  // The job ran alone, so it probably caused the earlier losses too, and none stays excused. That is not certain,
  // because the worker's process may also serve other queues, so the job keeps its remaining attempts.
  const isIsolated = next === attempts || (isRepeated && next < attempts);
  return { count, excused: 0, isolatedAttempt: isIsolated ? next : 0 };
}
