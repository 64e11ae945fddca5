/**
 * Reports to the cluster which jobs a queue worker has started (docs/internals/JOBS.md). Each dispatched job has a
 * claim: the revision at which it was dispatched to the worker. The worker writes the highest claim among the jobs it
 * has started to the queue's key `started/WORKER`.
 *
 * Rule J7: a job for which a crash would matter starts only after its report is committed. The worker's replica reports
 *   the others, once the worker's next long poll has confirmed that it has received them.
 * Why: an unreported attempt is not counted when the worker is lost. A handler that crashes the process immediately
 *   would otherwise be retried forever.
 */
import { sortableDigits, KvdError, type QueueKeys, type TxnOperation } from '@kvd/store-protocol';
import { compare, op } from '../txn.js';
import type { QueueClient } from './operations.js';
import { retryTransient } from './retry.js';

/** One write of `started/WORKER`. Until it is sent, further jobs can join it by raising `claim`. */
interface Report {
  claim: number;
  isSent: boolean;
  readonly committed: Promise<void>;
}

export class StartReporter {
  private latest: Report | undefined;
  /** Whether the key `started/WORKER` has been written. */
  private hasKey = false;

  constructor(
    private readonly kv: QueueClient,
    private readonly keys: QueueKeys,
    private readonly worker: string,
    /** Aborts all retries. */
    private readonly signal: AbortSignal,
  ) {}

  /**
   * Returns the operation that records that no job has started yet. It must be committed together with the worker's
   * key, whose existence registers the worker with the queue.
   */
  register(): TxnOperation {
    this.hasKey = true;
    return this.put(0);
  }

  /**
   * Resolves when this claim or a higher one is committed. Jobs that start in the same turn of the event loop share one
   * write. Rejects with KVD_LOCK_LOST if the worker's key was deleted.
   */
  report(claim: number): Promise<void> {
    const { latest } = this;
    if (latest !== undefined && (claim <= latest.claim || !latest.isSent)) {
      latest.claim = Math.max(latest.claim, claim);
      return latest.committed;
    }
    const report: Report = {
      claim,
      isSent: false,
      committed: Promise.resolve().then(() => this.send(report)),
    };
    this.latest = report;
    return report.committed;
  }

  private async send(report: Report): Promise<void> {
    report.isSent = true;
    const { kv, keys, signal } = this;
    const workerKey = keys.keyOf('worker', this.worker);
    // A report that is retried must not overwrite a later one.
    const isHigher = compare.value(keys.keyOf('started', this.worker), '<', sortableDigits(report.claim));
    const txn = kv
      .txn()
      .if(compare.exists(workerKey), ...(this.hasKey ? [isHigher] : []))
      .then(this.put(report.claim))
      .else(op.get(workerKey));
    const { succeeded, results } = await retryTransient(() => txn.commit({ signal }), signal);
    this.hasKey = true;
    const [worker] = results;
    // If the worker's key exists, only `isHigher` failed: this claim or a higher one is already recorded.
    if (!succeeded && worker?.type === 'entry' && !worker.entry)
      throw new KvdError('KVD_LOCK_LOST', "the worker's key was deleted");
  }

  /**
   * The value has a fixed length, so the write succeeds even if the client's auth token has used up its storage quota.
   */
  private put(claim: number): TxnOperation {
    return op.put(this.keys.keyOf('started', this.worker), sortableDigits(claim));
  }
}
