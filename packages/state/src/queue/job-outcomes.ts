/**
 * Counts the jobs of each queue that have completed or failed, for the metrics. The counts belong to this replica, and
 * begin at 0 whenever its state is loaded. Apply never reads them.
 */
import type { JobTarget, Revision, TxnOperation, TxnOperationResult } from '@kvd/protocol';
import { toKeyString } from './queue-keys.js';

export interface JobOutcomeCounts {
  completed: number;
  /** Jobs that have failed for good. */
  failed: number;
  /** Attempts that a worker has reported as failed, including a job's last one. */
  failedAttempts: number;
  /** The revision of the latest final failure, or 0. */
  lastFailure: Revision;
}

/** A queue's counts outlive its keys, but only those of this many queues are sure to. */
const FORMER_QUEUES_MAX = 1_024;
const COUNTED_TARGETS: ReadonlySet<JobTarget> = new Set(['done', 'failed', 'delayed']);

export class JobOutcomes {
  /** By queue name, as a key string. */
  readonly byQueue = new Map<string, JobOutcomeCounts>();

  constructor(private readonly queues: ReadonlyMap<string, unknown>) {}

  /** Counts the moves of a transaction that was committed as this revision. */
  record(
    operations: readonly TxnOperation[],
    results: readonly TxnOperationResult[],
    revision: Revision,
  ): void {
    for (let index = 0; index < results.length; index += 1) {
      const operation = operations[index];
      const result = results[index];
      if (operation?.type !== 'move-job' || result?.type !== 'job-moved' || !result.moved) continue;
      if (!COUNTED_TARGETS.has(operation.to)) continue;
      const counts = this.countsOf(toKeyString(operation.queue));
      if (operation.to === 'done') counts.completed += 1;
      else counts.failedAttempts += 1;
      if (operation.to === 'failed') {
        counts.failed += 1;
        counts.lastFailure = revision;
      }
    }
  }

  private countsOf(name: string): JobOutcomeCounts {
    let counts = this.byQueue.get(name);
    if (counts !== undefined) return counts;
    // The factor keeps the cost of this cleanup constant per queue.
    if (this.byQueue.size >= 2 * this.queues.size + FORMER_QUEUES_MAX) {
      for (const other of this.byQueue.keys()) if (!this.queues.has(other)) this.byQueue.delete(other);
    }
    counts = { completed: 0, failed: 0, failedAttempts: 0, lastFailure: 0 };
    this.byQueue.set(name, counts);
    return counts;
  }
}
