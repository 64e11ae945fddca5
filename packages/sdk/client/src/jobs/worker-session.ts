/**
 * A worker session: a queue worker's registration with the cluster, which consists of a lease and a key attached to it.
 * When the key is deleted, the worker's jobs are reassigned to other workers.
 */
import {
  KvdError,
  type QueueKeys,
  sharedAcrossCopies,
  type TxnOperation,
  withCause,
  type WorkerRecord,
} from '@kvd/store-protocol';
import type { Lease } from '../lease.js';
import { op } from '../txn.js';
import type { QueueClient } from './operations.js';
import { retryTransient } from './retry.js';
import { StartReporter } from './start-reporter.js';

export interface WorkerSessionOptions {
  readonly ttlMs: number;
  /** How many jobs the cluster may assign to the worker at a time. */
  readonly concurrency: number;
  /** The cluster version as far as the client knows it. The session follows its rules. */
  readonly clusterVersion: number;
}

/** The sessions of all workers in this process. A job of any of them may crash it. */
const sessionsOfProcess = sharedAcrossCopies('workerSessions', new Set<{ announceSharedProcess(): void }>());

export class WorkerSession {
  /** Fires when other workers may have taken over the jobs of this session. */
  readonly signal: AbortSignal;
  /** The worker's name in the queue's keys: the lease id in hexadecimal. */
  readonly name: string;
  /** The revision that created the worker's key. */
  createRevision = 0;
  readonly starts: StartReporter;
  private readonly clusterVersion: number;
  private readonly ended = new AbortController();
  private concurrency: number;
  private sharesProcess = false;
  private lastWrite: Promise<unknown> = Promise.resolve();

  private constructor(
    private readonly kv: QueueClient,
    private readonly keys: QueueKeys,
    private readonly lease: Lease,
    options: WorkerSessionOptions,
    abandoned: AbortSignal,
  ) {
    this.concurrency = options.concurrency;
    this.clusterVersion = options.clusterVersion;
    this.name = lease.id.toString(16);
    this.signal = AbortSignal.any([lease.signal, this.ended.signal, abandoned]);
    this.starts = new StartReporter(kv, keys, this.name, this.signal);
  }

  /** `abandoned` fires when the worker stops waiting for the cluster. */
  static async begin(
    kv: QueueClient,
    keys: QueueKeys,
    options: WorkerSessionOptions,
    abandoned: AbortSignal,
  ): Promise<WorkerSession> {
    const { ttlMs, concurrency } = options;
    const lease = await kv.lease.grant({ ttlMs, keepAlive: true, signal: abandoned });
    const session = new WorkerSession(kv, keys, lease, options, abandoned);
    for (const other of sessionsOfProcess) other.announceSharedProcess();
    session.sharesProcess = sessionsOfProcess.size > 0;
    sessionsOfProcess.add(session);
    try {
      session.createRevision = await session.writeKey(concurrency, [session.starts.register()]);
      return session;
    } catch (error) {
      await session.end();
      throw error;
    }
  }

  /** Tells the cluster that a crash of this process need not be the fault of this worker's jobs. */
  announceSharedProcess(): void {
    if (this.sharesProcess) return;
    this.sharesProcess = true;
    if (this.signal.aborted) return;
    // If this fails for good, so does the session.
    retryTransient(() => this.writeKey(this.concurrency), this.signal).catch(() => undefined);
  }

  /** The worker's key. */
  get key(): string {
    return this.keys.keyOf('worker', this.name);
  }

  /** Writes the worker's key, in one transaction with the operations `others`, and returns the revision. */
  async writeKey(concurrency: number, others: readonly TxnOperation[] = []): Promise<number> {
    this.concurrency = concurrency;
    const record: WorkerRecord = {
      room: concurrency,
      version: this.clusterVersion,
      shared: this.sharesProcess || undefined,
    };
    const put = op.put(this.key, JSON.stringify(record), { lease: this.lease.id });
    const txn = this.kv.txn().then(put, ...others);
    // The writes must take effect in order, or a closing worker could get its concurrency back.
    const commit = () => txn.commit({ signal: this.signal });
    const committed = this.lastWrite.then(commit, commit);
    this.lastWrite = committed;
    return (await committed).revision;
  }

  /**
   * Ends the session. Jobs that have not been released by now are reassigned to other workers. `cause`: the error that
   * ends the session, if any.
   */
  async end(cause?: unknown): Promise<void> {
    if (this.ended.signal.aborted) return;
    sessionsOfProcess.delete(this);
    // If the lease has expired, its abort reason explains why and takes precedence.
    this.lease.checkExpiry();
    const reason = new KvdError('KVD_LOCK_LOST', "the worker's session has ended", 'unknown');
    this.ended.abort(cause === undefined ? reason : withCause(reason, cause));
    this.lease.stopKeepAlive();
    await this.lease.revoke().catch(() => undefined);
  }
}
