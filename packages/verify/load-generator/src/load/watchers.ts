/**
 * The watchers of the `watch` workload of `kvctl bench`. Each watches all keys of the run. Every put carries its start
 * time in its value, so a watcher can record the latency from the start of the put to the arrival of the event.
 */
import type { KvdClient, Watch } from '@kvd/client';
import { once } from 'node:events';
import { RunSetupError } from '../setup-error.js';
import type { Meter } from './meter.js';
import { timestampOf } from './values.js';

export class Watchers {
  /** The last revision that each watcher has seen. */
  private readonly seenRevisions: number[] = [];
  private watches: readonly Watch[] = [];
  /** The highest revision of any acknowledged put. A watcher that has seen it has caught up. */
  private acknowledgedRevision = 0;
  /** Makes `drainAndClose()` check again, after a watcher has received events. */
  private wake: () => void = () => undefined;

  constructor(private readonly meter: Meter) {}

  /**
   * Resolves once the cluster has started `count` watches, or when `stop` aborts.
   *
   * @throws `RunSetupError` if that takes longer than `timeoutMs`; KvdError if the cluster rejects a watch
   */
  async open(
    clients: readonly KvdClient[],
    prefix: string,
    count: number,
    stop: AbortSignal,
    timeoutMs: number,
  ): Promise<void> {
    this.watches = Array.from({ length: count }, (_, index) =>
      (clients[index % clients.length] as KvdClient).watch({ prefix }),
    );
    const opened = this.watches.map((watch, index) => {
      void this.read(watch, index);
      return watch.started;
    });
    const all = await Promise.race([
      Promise.all(opened),
      whenAborted(AbortSignal.any([stop, AbortSignal.timeout(timeoutMs)])),
    ]);
    // `all` is undefined if the timeout or `stop` won the race.
    if (all === undefined && !stop.aborted)
      throw new RunSetupError(`not all watches started within ${timeoutMs} ms`);
  }

  /** Notes an acknowledged put, whose revision every watcher must see. */
  recordAcknowledgedPut(revision: number): void {
    if (revision > this.acknowledgedRevision) this.acknowledgedRevision = revision;
  }

  /** The number of watchers that have not seen everything yet. */
  get laggingCount(): number {
    return this.watches.filter((_, index) => (this.seenRevisions[index] ?? 0) < this.acknowledgedRevision)
      .length;
  }

  /** Waits until all watchers have seen every acknowledged put, or until `stop` fires. Then closes them. */
  async drainAndClose(stop: AbortSignal): Promise<void> {
    const stopped = whenAborted(stop);
    while (this.laggingCount > 0 && !stop.aborted) {
      const progressed = new Promise<void>((resolve) => {
        this.wake = resolve;
      });
      await Promise.race([progressed, stopped]);
    }
    for (const watch of this.watches) watch.close();
  }

  private async read(watch: Watch, index: number): Promise<void> {
    try {
      for await (const { events, revision } of watch.batches()) {
        const nowMs = performance.now();
        for (const { value } of events)
          if (value !== undefined) this.meter.recordSuccess('event', timestampOf(value), nowMs);
        this.seenRevisions[index] = revision;
        this.wake();
      }
    } catch (error) {
      this.meter.recordFailure('event', performance.now(), error);
    }
  }
}

/** Resolves when `signal` aborts. */
export async function whenAborted(signal: AbortSignal): Promise<void> {
  if (!signal.aborted) await once(signal, 'abort');
}
