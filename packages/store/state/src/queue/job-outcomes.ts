/**
 * Counts the jobs of each queue that have completed or failed, for the metrics. The counts belong to this replica, and
 * begin at 0 whenever its state is loaded. Apply never reads them.
 */
import type { JobTarget, Revision } from '@kvd/store-protocol';

/** The state to which an attempt has moved its job, unless that was a postponement (rule H14) or a clean cancellation (rule J21). */
export type AttemptOutcome = JobTarget | 'postponed' | 'canceled';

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

export function noOutcomes(): JobOutcomeCounts {
  return { completed: 0, failed: 0, canceled: 0, failedAttempts: 0, postponed: 0, lastFailure: 0 };
}

export class JobOutcomes {
  /** By queue name, as a key string. */
  readonly byQueue = new Map<string, JobOutcomeCounts>();

  constructor(private readonly queues: ReadonlyMap<string, unknown>) {}

  /** Counts an attempt that has ended in this revision. */
  record(queue: string, outcome: AttemptOutcome, revision: Revision): void {
    if (outcome === 'waiting' || outcome === 'suspended') return;
    const counts = this.countsOf(queue);
    if (outcome !== 'delayed') counts[outcome === 'done' ? 'completed' : outcome] += 1;
    if (outcome === 'delayed' || outcome === 'failed') counts.failedAttempts += 1;
    if (outcome === 'failed' || outcome === 'postponed') counts.lastFailure = revision;
  }

  private countsOf(name: string): JobOutcomeCounts {
    let counts = this.byQueue.get(name);
    if (counts !== undefined) return counts;
    // The factor keeps the cost of this cleanup constant per queue.
    if (this.byQueue.size >= 2 * this.queues.size + FORMER_QUEUES_MAX) {
      for (const other of this.byQueue.keys()) if (!this.queues.has(other)) this.byQueue.delete(other);
    }
    counts = noOutcomes();
    this.byQueue.set(name, counts);
    return counts;
  }
}
