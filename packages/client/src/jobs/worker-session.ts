/**
 * A worker session: a queue worker's registration with the cluster, which consists of a lease and a key attached to it.
 * When the key is deleted, the worker's jobs are reassigned to other workers.
 */
import { KvdError, type QueueKeys, type TxnOperation, withCause } from '@kvd/protocol';
import type { Lease } from '../lease.js';
import { op } from '../txn.js';
import type { QueueClient } from './operations.js';
import { StartReporter } from './start-reporter.js';

export interface WorkerSessionOptions {
  readonly ttlMs: number;
  /**
   * How many jobs the cluster may assign to the worker at a time. Null if the cluster is too old to dispatch jobs, so
   * that the worker polls and takes jobs itself.
   */
  readonly concurrency: number | null;
  /** Whether the cluster counts only the attempts that the worker reports as started. */
  readonly reportsStarts: boolean;
}

export class WorkerSession {
  /** Fires when other workers may have taken over the jobs of this session. */
  readonly signal: AbortSignal;
  /** The worker's name in the queue's keys: the lease id in hexadecimal. */
  readonly name: string;
  /** The revision that created the worker's key. */
  createRevision = 0;
  readonly starts: StartReporter;
  private readonly ended = new AbortController();

  private constructor(
    private readonly kv: QueueClient,
    private readonly keys: QueueKeys,
    private readonly lease: Lease,
    abandoned: AbortSignal,
  ) {
    this.name = lease.id.toString(16);
    this.signal = AbortSignal.any([lease.signal, this.ended.signal, abandoned]);
    this.starts = new StartReporter(kv, keys, this.name, this.signal);
  }

  /** `abandoned` fires when the worker stops waiting for the cluster. */
  static async begin(
    kv: QueueClient,
    keys: QueueKeys,
    { ttlMs, concurrency, reportsStarts }: WorkerSessionOptions,
    abandoned: AbortSignal,
  ): Promise<WorkerSession> {
    const lease = await kv.lease.grant({ ttlMs, keepAlive: true, signal: abandoned });
    const session = new WorkerSession(kv, keys, lease, abandoned);
    try {
      session.createRevision = await session.writeKey(
        concurrency,
        reportsStarts ? [session.starts.register()] : [],
      );
      return session;
    } catch (error) {
      await session.end();
      throw error;
    }
  }

  /** The worker's key. */
  get key(): string {
    return this.keys.keyOf('worker', this.name);
  }

  /** Writes the worker's key, in one transaction with the operations `others`, and returns the revision. */
  async writeKey(concurrency: number | null, others: readonly TxnOperation[] = []): Promise<number> {
    // `room` is the stored name of the concurrency.
    const value = concurrency === null ? '' : JSON.stringify({ room: concurrency });
    const put = op.put(this.key, value, { lease: this.lease.id });
    const txn = this.kv.txn().then(put, ...others);
    return (await txn.commit({ signal: this.signal })).revision;
  }

  /**
   * Ends the session. Jobs that have not been released by now are reassigned to other workers. `cause`: the error that
   * ends the session, if any.
   */
  async end(cause?: unknown): Promise<void> {
    if (this.ended.signal.aborted) return;
    // If the lease has expired, its abort reason explains why and takes precedence.
    this.lease.checkExpiry();
    const reason = new KvdError('KVD_LOCK_LOST', "the worker's session has ended", 'unknown');
    this.ended.abort(cause === undefined ? reason : withCause(reason, cause));
    this.lease.stopKeepAlive();
    await this.lease.revoke().catch(() => undefined);
  }
}
