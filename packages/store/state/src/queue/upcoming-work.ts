/** What the queues will do next without any new request. A manual clock uses this to decide when and how far to move. */
import { NEVER_MS } from './indexed-job.js';
import type { QueueIndex } from './queue-index.js';
import { windowEndsMs } from './rate-limit.js';

/** A worker from which the queue expects to hear. */
export interface BusyWorker {
  readonly queue: string;
  readonly worker: string;
  /**
   * `starting`: it is connected, and has yet to start the jobs of `claim`. `running`: it holds them. `offline`: it would
   * get a waiting job if it reconnected.
   */
  readonly activity: 'starting' | 'running' | 'offline';
  /** The revision in which the jobs were dispatched, or 0 if the worker is `offline`. */
  readonly claim: number;
}

export function* busyWorkersOf(queue: QueueIndex): Generator<BusyWorker> {
  const hasWaitingJobs = queue.ready.inOrder.size > 0 && !queue.isPaused;
  for (const { name: worker, jobs, isOffline, startedThrough } of queue.workers.values()) {
    if (isOffline && hasWaitingJobs) yield { queue: queue.name, worker, activity: 'offline', claim: 0 };
    for (const { claim } of jobs.values()) {
      const isStarting = !isOffline && startedThrough !== null && claim > startedThrough;
      yield { queue: queue.name, worker, activity: isStarting ? 'starting' : 'running', claim };
    }
  }
}

/** The wall-clock time of the queue's first timer of each kind: delays, timeouts, retention, schedules, waits and the rate limit. */
export function timersOf(queue: QueueIndex): number[] {
  const limitTimes = queue.nextAssignment === undefined ? [] : windowEndsMs(queue);
  return [...queue.timersMs, ...limitTimes].filter((ms) => ms !== NEVER_MS);
}
