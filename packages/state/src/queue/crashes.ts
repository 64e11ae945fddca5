/**
 * Decides how the loss of a worker affects a job whose handler had started, and isolates poison jobs (JOBS.md, "Worker
 * crashes"). Pure.
 *
 * Rule: the loss of a worker fails a job only if it was the only job running there.
 * Why: any of the worker's jobs may have crashed the process. A loss that several jobs share is therefore excused (not
 *   held against them), and after repeated losses the job is isolated: it runs alone. This terminates, because an
 *   isolated attempt is never excused.
 */
import type { CrashRecord } from '@kvd/protocol';

/** One loss is usually a deployment or a machine failure. Jobs are isolated from the second one on. */
const LOSSES_BEFORE_ISOLATION = 2;

export interface LostAttempt {
  /** The attempt number, starting at 1. */
  readonly attempt: number;
  /** How many attempts the job is allowed. */
  readonly attempts: number;
  /** True if the worker had also started other jobs. */
  readonly isShared: boolean;
}

export function afterCrash(
  before: CrashRecord | null,
  { attempt, attempts, isShared }: LostAttempt,
): CrashRecord {
  const count = (before?.count ?? 0) + 1;
  const next = attempt + 1;
  const isRepeated = count >= LOSSES_BEFORE_ISOLATION;
  if (isShared) {
    const excused = (before?.excused ?? 0) + 1;
    return { count, excused, isolatedAttempt: isRepeated || next >= attempts ? next : 0 };
  }
  // The job was alone, so it is the likely cause of the earlier losses, too. But its process may also serve other
  // queues.
  const isIsolated = next === attempts || (isRepeated && next < attempts);
  return { count, excused: 0, isolatedAttempt: isIsolated ? next : 0 };
}
