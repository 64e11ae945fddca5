/**
 * The time for which a worker is known to the cluster: its lease, with a key that belongs to it. When that is gone, its
 * jobs are given to others.
 */
import { KvdError, type QueueKeys, type TxnOperation, withCause } from '@kvd/protocol';
import type { Lease } from '../lease.js';
import { op } from '../txn.js';
import type { Operations } from './operations.js';
import { StartReporter } from './start-reporter.js';

export interface ShiftOptions {
  readonly ttlMs: number;
  /** How many jobs the cluster may give at a time. Null: the worker takes them itself. */
  readonly room: number | null;
  /** Does the cluster count only the attempts that the worker reports as started? */
  readonly reportsStarts: boolean;
}

export class Shift {
  /** Fires when others may have the jobs of this shift. */
  readonly signal: AbortSignal;
  readonly name: string;
  /** The revision that has made its key. */
  since = 0;
  readonly starts: StartReporter;
  private readonly ended = new AbortController();

  private constructor(
    private readonly kv: Operations,
    private readonly keys: QueueKeys,
    private readonly lease: Lease,
    abandoned: AbortSignal,
  ) {
    this.name = lease.id.toString(16);
    this.signal = AbortSignal.any([lease.signal, this.ended.signal, abandoned]);
    this.starts = new StartReporter(kv, keys, this.name, this.signal);
  }

  /** `abandoned` fires when the worker waits for the cluster no longer. */
  static async begin(
    kv: Operations,
    keys: QueueKeys,
    { ttlMs, room, reportsStarts }: ShiftOptions,
    abandoned: AbortSignal,
  ): Promise<Shift> {
    const lease = await kv.lease.grant({ ttlMs, keepAlive: true, signal: abandoned });
    const shift = new Shift(kv, keys, lease, abandoned);
    try {
      shift.since = await shift.make(room, reportsStarts ? [shift.starts.register()] : []);
      return shift;
    } catch (error) {
      await shift.end();
      throw error;
    }
  }

  /** The worker's key. */
  get key(): string {
    return this.keys.of('worker', this.name);
  }

  /** Returns the revision. */
  async make(room: number | null, others: readonly TxnOperation[] = []): Promise<number> {
    const value = room === null ? '' : JSON.stringify({ room });
    const put = op.put(this.key, value, { lease: this.lease.id });
    const txn = this.kv.txn().then(put, ...others);
    return (await txn.commit({ signal: this.signal })).revision;
  }

  /** Jobs that are not given back by now are given to others. `cause`: the error that ends the shift, if any. */
  async end(cause?: unknown): Promise<void> {
    if (this.ended.signal.aborted) return;
    // If the lease has expired, its reason says why, and goes first.
    this.lease.checkTime();
    const reason = new KvdError('KVD_LOCK_LOST', "the worker's session has ended", 'unknown');
    this.ended.abort(cause === undefined ? reason : withCause(reason, cause));
    this.lease.stopKeepAlive();
    await this.lease.revoke().catch(() => undefined);
  }
}
