/**
 * Counts the jobs of each queue that have completed or failed, for the metrics. The counts belong to this replica, and
 * begin at 0 whenever its state is loaded. Apply never reads them.
 */
import type { JobTarget, Revision } from '@kvd/store-protocol';

export interface JobOutcomeCounts {
  completed: number;
  /** Jobs that have failed for good, other than by a clean cancellation. */
  failed: number;
  canceled: number;
  /** Attempts that have failed or timed out, including a job's last one. */
  failedAttempts: number;
  /** How often a worker has postponed a job, because it could not replay it. */
  postponed: number;
  /** The revision of the latest final failure or postponement, or 0. */
  lastFailure: Revision;
}

/** A queue's counts outlive its keys, but only those of this many queues are sure to. */
const FORMER_QUEUES_MAX = 1_024;

export class JobOutcomes {
  /** By queue name, as a key string. */
  readonly byQueue = new Map<string, JobOutcomeCounts>();

  constructor(private readonly queues: ReadonlyMap<string, unknown>) {}

  /** Counts an attempt that has ended in this revision, by the state to which it has moved its job. */
  record(queue: string, to: JobTarget, revision: Revision): void {
    if (to === 'waiting' || to === 'suspended') return;
    const counts = this.countsOf(queue);
    if (to === 'done') counts.completed += 1;
    else counts.failedAttempts += 1;
    if (to === 'failed') {
      counts.failed += 1;
      counts.lastFailure = revision;
    }
  }

  recordCancellation(queue: string): void {
    this.countsOf(queue).canceled += 1;
  }

  recordPostponement(queue: string, revision: Revision): void {
    const counts = this.countsOf(queue);
    counts.postponed += 1;
    counts.lastFailure = revision;
  }

  private countsOf(name: string): JobOutcomeCounts {
    let counts = this.byQueue.get(name);
    if (counts !== undefined) return counts;
    // The factor keeps the cost of this cleanup constant per queue.
    if (this.byQueue.size >= 2 * this.queues.size + FORMER_QUEUES_MAX) {
      for (const other of this.byQueue.keys()) if (!this.queues.has(other)) this.byQueue.delete(other);
    }
    counts = { completed: 0, failed: 0, canceled: 0, failedAttempts: 0, postponed: 0, lastFailure: 0 };
    this.byQueue.set(name, counts);
    return counts;
  }
}
