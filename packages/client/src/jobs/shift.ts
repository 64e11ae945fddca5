/**
 * The time for which a worker is known to the cluster: its lease, with a key that belongs to it. When that is gone, its
 * jobs are given to others.
 */
import { KvdError, type QueueKeys, withCause } from '@kvd/protocol';
import type { Lease } from '../lease.js';
import type { Operations } from './operations.js';

export class Shift {
  /** Fires when others may have the jobs of this shift. */
  readonly signal: AbortSignal;
  readonly name: string;
  /** The revision that has made its key. */
  since = 0;
  private readonly ended = new AbortController();

  private constructor(
    private readonly kv: Operations,
    private readonly keys: QueueKeys,
    private readonly lease: Lease,
    abandoned: AbortSignal,
  ) {
    this.name = lease.id.toString(16);
    this.signal = AbortSignal.any([lease.signal, this.ended.signal, abandoned]);
  }

  /**
   * `room`: how many jobs the cluster may give at a time; null: the worker takes them itself. `abandoned` fires when the
   * worker waits for the cluster no longer.
   */
  static async begin(
    kv: Operations,
    keys: QueueKeys,
    ttlMs: number,
    room: number | null,
    abandoned: AbortSignal,
  ): Promise<Shift> {
    const lease = await kv.lease.grant({ ttlMs, keepAlive: true, signal: abandoned });
    const shift = new Shift(kv, keys, lease, abandoned);
    try {
      shift.since = await shift.make(room);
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
  async make(room: number | null): Promise<number> {
    const value = room === null ? '' : JSON.stringify({ room });
    return (await this.kv.put(this.key, value, { lease: this.lease.id, signal: this.signal })).revision;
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
