/**
 * The handlers of a worker's suspended jobs. A job that returns to this worker continues in memory, and any other is
 * replayed. A handler is evicted when the cache is full, when it has waited for long, or when its job is gone.
 */
import { clearInterval, performance, setInterval } from '@kvd/socket';
import type { Dispatch } from './dispatch.js';
import type { HandlerRun } from './handler-run.js';
import { LINEARIZABLE, pause } from './retry.js';

/** After this time, a replay costs little compared with the wait. */
const CACHED_MS_MAX = 60_000;
const SWEEP_INTERVAL_MS = 5_000;
/** The jobs are looked up at most this often, and this many at a time. */
const CHECK_INTERVAL_MS = 1_000;
const CHECK_BATCH_SIZE = 64;

export class HandlerCache<Entry extends { readonly run: HandlerRun }> {
  /** By job id, oldest first. */
  private readonly entries = new Map<string, Entry & { readonly sinceMs: number }>();
  private sweeper: NodeJS.Timeout | undefined;
  private check: 'idle' | 'running' | 'repeat' = 'idle';

  constructor(private readonly sizeMax: number) {}

  add(entry: Entry): void {
    const { id } = entry.run.dispatch.reference;
    this.evict(id);
    this.entries.set(id, { ...entry, sinceMs: performance.now() });
    if (this.entries.size > this.sizeMax) this.evict(this.entries.keys().next().value as string);
    this.sweeper ??= setInterval(() => this.sweep(), SWEEP_INTERVAL_MS).unref();
  }

  /** Returns the handler that this dispatch continues. One that it does not continue is outdated. */
  take({ reference: { id }, notes }: Dispatch): Entry | undefined {
    const entry = this.entries.get(id);
    if (entry === undefined) return undefined;
    const isCurrent =
      entry.run.dispatch.reference.claim === notes.resumes && entry.run.abandonment === undefined;
    this.entries.delete(id);
    if (!isCurrent) entry.run.evict();
    return isCurrent ? entry : undefined;
  }

  clear(): void {
    for (const id of this.entries.keys()) this.evict(id);
    this.sweep();
  }

  evict(id: string): void {
    const entry = this.entries.get(id);
    this.entries.delete(id);
    entry?.run.evict();
  }

  private sweep(): void {
    for (const [id, { sinceMs }] of this.entries) {
      if (performance.now() - sinceMs < CACHED_MS_MAX) return;
      this.evict(id);
    }
    clearInterval(this.sweeper);
    this.sweeper = undefined;
  }

  /** The cluster says that the worker has lost a job, but not which. Evicts the handlers whose jobs no longer exist. */
  async evictDeleted(signal: AbortSignal): Promise<void> {
    if (this.check !== 'idle') this.check = 'repeat';
    if (this.check !== 'idle' || this.entries.size === 0) return;
    do {
      this.check = 'running';
      const entries = [...this.entries];
      for (let start = 0; start < entries.length && !signal.aborted; start += CHECK_BATCH_SIZE) {
        const checks = entries.slice(start, start + CHECK_BATCH_SIZE).map(async ([id, entry]) => {
          if ((await isDeleted(entry.run.dispatch, signal)) && this.entries.get(id) === entry) this.evict(id);
        });
        // A handler that is missed here is evicted by its age.
        await Promise.allSettled(checks);
      }
      await pause(CHECK_INTERVAL_MS, signal);
    } while ((this.check as string) === 'repeat' && !signal.aborted);
    this.check = 'idle';
  }
}

async function isDeleted({ context, reference }: Dispatch, signal: AbortSignal): Promise<boolean> {
  const from = context.keys.keyOf('job', reference.id);
  for await (const { modRevision } of context.kv.scan({
    ...LINEARIZABLE,
    from,
    to: `${from}\0`,
    keysOnly: true,
    signal,
  }))
    return modRevision > reference.claim;
  return true;
}
