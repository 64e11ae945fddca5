/**
 * Keeps apart the jobs of this process that are suspected of crashing their workers. An isolated job must run alone, so
 * that another crash can be attributed to it. The cluster dispatches such a job to an idle worker, but it cannot know
 * which workers of other queues share the process and would crash with it.
 */
import { ISOLATION_WAIT_MS_MAX, sharedAcrossCopies } from '@kvd/store-protocol';
import { pause } from './retry.js';

const suspects = sharedAcrossCopies('suspects', {
  /** Resolves when all suspects queued so far have ended. */
  allDone: Promise.resolve(),
  /** Resolves when the isolated ones among them have ended. */
  isolatedDone: Promise.resolve(),
});

/**
 * Runs the `task` of a job that has lost a worker before. Like a writer and the readers of a lock, an isolated job waits
 * for all earlier ones, and the others only for the isolated ones. The wait is bounded, because one job may be waiting for
 * the result of another. It also ends when one of the signals fires, so the task has to check the signals itself.
 */
export function runSuspect<T>(
  task: () => Promise<T>,
  isIsolated: boolean,
  signals: AbortSignal[],
): Promise<T> {
  const previousDone = new AbortController();
  void (isIsolated ? suspects.allDone : suspects.isolatedDone).then(() => previousDone.abort());
  const result = pause(ISOLATION_WAIT_MS_MAX, AbortSignal.any([previousDone.signal, ...signals])).then(task);
  const alsoThis = (before: Promise<void>): Promise<void> =>
    Promise.allSettled([before, result]).then(() => undefined);
  suspects.allDone = alsoThis(suspects.allDone);
  if (isIsolated) suspects.isolatedDone = alsoThis(suspects.isolatedDone);
  return result;
}
