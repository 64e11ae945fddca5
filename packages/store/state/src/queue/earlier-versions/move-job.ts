/**
 * Applies what the logs of releases up to 0.5.0 have in place of the operations that state an intent (job-events.ts in
 * @kvd/store-protocol): `move-job`, in which the caller has decided the next state, and plain writes of a job's keys.
 *
 * A plain deletion of `job/ID` needs no interpretation. The dispatcher deletes the job's other keys, as for any removal.
 */
import type { MoveJob } from '@kvd/store-protocol';
import { isClaimOf, type JobFacts, mayReport, type Transition } from '../life-cycle.js';
import type { QueueRules } from '../queue-rules.js';
import type { WorkerSettings } from '../worker-pool.js';

/** Returns the transition that `move-job` asks for, or null if the job's state does not allow it. */
export function transitionOfMove(
  { to, claim, delayMs, keepMs, value }: MoveJob,
  { job, wallMs, options, maySuspend }: JobFacts,
  rules: QueueRules,
): Transition | null {
  if (job.state === 'running') {
    if (!isClaimOf(job, claim)) return null;
    switch (to) {
      case 'waiting':
        return { to, delayMs };
      case 'delayed':
        return { to, delayMs, error: value };
      case 'suspended':
        return maySuspend() ? { to } : { to: 'waiting', delayMs: 0 };
      case 'failed':
        return {
          to,
          error: value,
          keepMs: (rules.enforcesDeadlines ? options().keepFailedMs : null) ?? null,
          unreported: null,
        };
      case 'done':
        return { to, result: value, resultError: '', keepMs };
    }
  }
  // A released worker takes the offer of a failure for a job without attempts left, and fails it.
  if (rules.decidesFinalFailure && job.state === 'failed' && to === 'failed' && mayReport(job, claim))
    return { to: 'reported' };
  if (to !== 'waiting' || claim !== 0) return null;
  if (job.state === 'suspended') return { to: 'awake', delayMs };
  const mayRequeue =
    job.state === 'failed' || job.state === 'delayed' || (job.state === 'blocked' && job.dueMs > wallMs);
  return mayRequeue ? { to, delayMs } : null;
}

/**
 * Whether a job is added again by a worker that claims jobs itself, as in clusters without capability `jobs`. Such a
 * worker requeues a job by deleting `running/ID` and `job/ID` and enqueuing the id. The job must keep its attempt count and
 * its notes, or one that always fails would be retried forever. If the job's attempt count is deleted too, the worker has
 * finished the job, and the new one is its successor.
 *
 * @param isDeleted whether the transaction has deleted the job's key of this kind
 */
export function isRawRequeue(isDeleted: (kind: string) => boolean): boolean {
  return isDeleted('running') && !isDeleted('tries');
}

/** `move-job` does not say who sends it. A released worker names its claim, and a current one sends no such operation. */
export function mayBeByReleasedWorker({ claim }: MoveJob, worker: WorkerSettings | undefined): boolean {
  return claim !== 0 && worker?.isCurrent !== true;
}
