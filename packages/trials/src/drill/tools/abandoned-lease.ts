/**
 * Grants a lease with two keys, renews it once, and then leaves it alone. A watcher sees when it ends. Times
 * are those of this process's monotonic clock, which no drill changes.
 */
import { type KvdClient, KvdError } from '@kvd/client';

/** How late the lease may end. There must be a leader, and a busy machine needs time. */
const LATE_MS_MAX = 30_000;
/** The cluster's clock moves in ticks of 20 ms, and one may come right after the request was sent. */
const TICK_MS = 20;

export interface LeaseEnd {
  readonly ok: boolean;
  /** What was found, for people. */
  readonly detail: string;
}

export class AbandonedLease {
  private endedMs = Number.POSITIVE_INFINITY;
  /** The revisions that deleted its keys. */
  private readonly deletions: number[] = [];
  private readonly stop = new AbortController();

  private constructor(
    private readonly kv: KvdClient,
    private readonly id: number,
    private readonly ttlMs: number,
    /** When the grant or the last renewal was sent. The cluster begins to count later. */
    private heldFromMs: number,
  ) {}

  /**
   * Grants a lease with keys under `prefix`. Tries again when this machine was too slow to attach them.
   * @throws KvdError
   */
  static async grant(kv: KvdClient, prefix: string, ttlMs: number): Promise<AbandonedLease> {
    for (;;) {
      const fromRevision = (await kv.revision()) + 1;
      const sentMs = performance.now();
      const { id } = await kv.lease.grant({ ttlMs });
      const lease = new AbandonedLease(kv, id, ttlMs, sentMs);
      void lease.watch(prefix, fromRevision);
      try {
        for (const key of ['a', 'b']) await kv.put(prefix + key, '', { lease: id });
        return lease;
      } catch (error) {
        lease.stop.abort();
        const isOver = error instanceof KvdError && error.code === 'KVD_LEASE_NOT_FOUND';
        if (!isOver || performance.now() - sentMs < ttlMs) throw error;
      }
    }
  }

  /**
   * Renews the lease once. On a slow machine it may have ended already, and end() says whether it was its
   * time.
   */
  async keepAlive(): Promise<void> {
    const sentMs = performance.now();
    try {
      await this.kv.lease.keepAlive(this.id);
      this.heldFromMs = sentMs;
    } catch (error) {
      if (!(error instanceof KvdError)) throw error;
    }
  }

  /** Waits until its keys are gone, or long overdue. Returns the verdict. */
  async end(): Promise<LeaseEnd> {
    const leftMs = this.heldFromMs + this.ttlMs + LATE_MS_MAX - performance.now();
    const timer = setTimeout(() => this.stop.abort(), Math.max(0, leftMs));
    if (!this.stop.signal.aborted)
      await new Promise((resolve) => this.stop.signal.addEventListener('abort', resolve, { once: true }));
    clearTimeout(timer);
    return this.judge();
  }

  private judge(): LeaseEnd {
    const livedMs = Math.round(this.endedMs - this.heldFromMs);
    const [first, second] = this.deletions;
    if (first === undefined)
      return { ok: false, detail: `not ended ${LATE_MS_MAX} ms after its ${this.ttlMs} ms were over` };
    const together = first === second ? 'its keys in one revision' : 'its keys in different revisions';
    const detail = `a lease of ${this.ttlMs} ms ended ${livedMs} ms after it was kept alive last, ${together}`;
    return { ok: livedMs >= this.ttlMs - TICK_MS && first === second, detail };
  }

  private async watch(prefix: string, fromRevision: number): Promise<void> {
    const { signal } = this.stop;
    try {
      for await (const event of this.kv.watch({ prefix, fromRevision, signal })) {
        if (event.type !== 'delete') continue;
        this.endedMs = Math.min(this.endedMs, performance.now());
        this.deletions.push(event.modRevision);
        if (this.deletions.length === 2) this.stop.abort();
      }
    } catch (error) {
      // The watch was aborted, or its client closed. There is nothing more to see.
      if (!(error instanceof KvdError)) throw error;
    }
  }
}
