/**
 * Decides how long a manual clock waits for workers. Each attempt is waited for once, for a limited real time, so a
 * handler that never returns delays one step and not all of them.
 */
import { performance } from 'node:perf_hooks';
import type { BusyWorker } from '@kvd/state';

/** The least time that a connected worker gets to start a job, which may include finding a new leader. */
const START_WAIT_MS = 10_000;
/** How long each `advance()` waits again for an overdue handler, which the test may have just unblocked. */
const RENEWED_WAIT_MS = 100;

export class WorkerDeadlines {
  /** The monotonic time at which each activity was first seen. */
  #sinceMs = new Map<string, number>();
  #renewedMs = 0;

  renew(): void {
    this.#renewedMs = performance.now();
  }

  /** True if any of these activities is still worth waiting for. Forgets all others. */
  isWaiting(busyWorkers: Iterable<BusyWorker>, handlerWaitMs: number): boolean {
    const nowMs = performance.now();
    const isRenewed = nowMs - this.#renewedMs < Math.min(RENEWED_WAIT_MS, handlerWaitMs);
    const known = this.#sinceMs;
    this.#sinceMs = new Map();
    let isWaiting = false;
    for (const { queue, worker, activity, claim } of busyWorkers) {
      const key = JSON.stringify([queue, worker, activity, claim]);
      const sinceMs = known.get(key) ?? nowMs;
      this.#sinceMs.set(key, sinceMs);
      const waitMs = activity === 'starting' ? Math.max(START_WAIT_MS, handlerWaitMs) : handlerWaitMs;
      isWaiting ||= isRenewed || nowMs - sinceMs < waitMs;
    }
    return isWaiting;
  }
}
