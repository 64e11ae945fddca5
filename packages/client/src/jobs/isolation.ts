/**
 * Runs the isolated jobs of this process one at a time. A job is isolated when it is suspected of crashing its workers:
 * it must run alone, so that another crash can be attributed to it. The cluster dispatches such a job to an idle
 * worker, but it cannot know that workers of several queues share a process and would crash together.
 */
import { pause } from './retry.js';

/** The wait is bounded, because one isolated job may be waiting for the result of another. */
const WAIT_MS_MAX = 60_000;

/** Resolves when all isolated jobs queued so far have ended. */
let allQueuedDone: Promise<unknown> = Promise.resolve();

/**
 * Runs `task` when the earlier isolated jobs have ended, or after WAIT_MS_MAX. It also runs `task` as soon as one of
 * the signals fires, so the task has to check the signals itself.
 */
export function runIsolated<T>(task: () => Promise<T>, signals: AbortSignal[]): Promise<T> {
  const before = allQueuedDone;
  const previousDone = new AbortController();
  void before.then(() => previousDone.abort());
  const result = pause(WAIT_MS_MAX, AbortSignal.any([previousDone.signal, ...signals])).then(task);
  allQueuedDone = Promise.allSettled([before, result]).then(() => undefined);
  return result;
}
