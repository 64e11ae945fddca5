/**
 * An estimate of the cluster's wall clock. A replicated object (an application-defined state machine; replicated.ts)
 * stamps each command with this time, so a process with a wrong clock cannot distort it. The history records the
 * leader's time with every write. This class reads the timestamp of one fresh write, and extrapolates from it with the
 * local monotonic clock.
 */
import { KvdError } from '@kvd/store-protocol';
import { performance } from '@kvd/socket';
import type { OperationOptions } from '../options.js';
import type { ClientContext } from '../client-context.js';

export class ClusterClock {
  /** The cluster's clock minus this process's monotonic clock. */
  private offsetMs = 0;

  constructor(
    private readonly context: ClientContext,
    /** A key that is written only to learn the time, so a write of it may be repeated. */
    private readonly key: string,
  ) {}

  /** The cluster's time in ms since 1970. It may be slightly behind. */
  get nowMs(): number {
    return Math.floor(this.offsetMs + performance.now());
  }

  /** Sets the clock from the write of `key` that was just made at `revision`. If that is compacted, writes again. */
  async set(revision: number, options: OperationOptions): Promise<void> {
    const { key, context } = this;
    const writtenMs = performance.now();
    const change = { key, fromRevision: revision, limit: 1, consistency: 'linearizable' } as const;
    try {
      for await (const { wallMs } of context.reads.history({ ...options, ...change }))
        this.offsetMs = wallMs - writtenMs;
    } catch (error) {
      if (!(error instanceof KvdError && error.code === 'KVD_COMPACTED')) throw error;
      await this.set((await context.writes.put(key, '', options)).revision, options);
    }
  }
}
