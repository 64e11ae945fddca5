/**
 * The `Watch` object that `kv.watch()` returns. It buffers the events that the application has not read yet, and
 * records how the watch ended. It does no networking: its subscription (watch-subscription.ts) receives events from a
 * replica and pushes them in. The subscription stops fetching while the buffer is full, and is notified when it has
 * drained.
 */
import { checkNoOptions, Fifo, KvdError } from '@kvd/store-protocol';
import type { WatchDelivery } from './watch-position.js';
import { WatchEvent } from './watch-event.js';
import { WatchReader } from './watch-reader.js';

/** Events that a replica sent together: whole revisions, unless `more` is set. */
export interface WatchBatch {
  /**
   * Revision of the last event before these. In the first batch, the revision after which the watch began.
   * Comparing it with the batch before proves that nothing was missed.
   */
  readonly previousRevision: number;
  /** Revision of the last event in this batch. */
  readonly revision: number;
  /** More events of `revision` follow. The next batch begins with them. */
  readonly more: boolean;
  /**
   * Ordered by revision; events of one revision are in the order of its operations. Empty only if the watch was
   * opened with `progress`.
   */
  readonly events: readonly WatchEvent[];
}

/** The callbacks by which a watch notifies its subscription. */
export interface WatchCallbacks {
  /** Called when the buffer has drained to half of its limits. */
  onDrain(): void;
  onClosed(): void;
}

/** The limits of the buffer, in events and in bytes of memory. The batch that exceeds a limit is still accepted. */
export interface WatchBounds {
  readonly events: number;
  readonly bytes: number;
  /** True if progress notifications (the revision has advanced, with no events) are delivered as empty batches. */
  readonly progress: boolean;
}

/** The estimated memory overhead of one event or batch, not counting keys and values. */
const OVERHEAD_BYTES = 200;

/**
 * A stream of the changes to a key range, starting at a revision. Events are delivered in order and exactly once, even
 * when replicas fail and the client fails over. Consume a watch with a single `for await`, over events or over
 * batches(). Leaving the loop closes the watch.
 *
 * Unread events wait in a bounded buffer. When it is full the client stops fetching, and resumes when the buffer has
 * drained. A slow reader costs nothing, but the events that it needs may be compacted in the meantime.
 *
 * When the application ends the watch, by closing it or the client or through its AbortSignal, the loop ends without an
 * error after the buffered events. Otherwise it ends with a KvdError:
 * - KVD_COMPACTED: requested events have been compacted. Read the current state (`kv.revision()`, then `kv.scan({
 *   revision })`), and watch from the revision after it. `error.resumeRevision` is the first revision that can still be
 *   watched.
 * - KVD_CLOSED: an AbortSignal.timeout() has elapsed; or the signal fired or the client was closed after the
 *   application had accessed `started`.
 * - KVD_BAD_REQUEST: the cluster rejected the watch.
 *
 * The watched keys need not exist yet. There are no filters for patterns or event types: watch a prefix, and skip the
 * events that you do not need.
 */
export class Watch implements AsyncIterable<WatchEvent> {
  private readonly startedPromise: Promise<number>;
  /** Whether the application has accessed `started`. */
  private isStartedAccessed = false;
  private readonly buffered = new Fifo<{ readonly batch: WatchBatch; readonly bytes: number }>();
  /** These two are totals over the batches in `buffered`. */
  private bufferedEventCount = 0;
  private bufferedBytes = 0;
  private isEnded = false;
  private error: KvdError | null = null;
  /** The open iterators over this watch. */
  private readonly readers = new Set<WatchReader<unknown>>();
  /** Settles `startedPromise`. Null once that promise is settled. */
  private settleStarted: { resolve(revision: number): void; reject(error: KvdError): void } | null = null;

  /** @internal */
  constructor(
    private readonly bounds: WatchBounds,
    private readonly callbacks: WatchCallbacks,
  ) {
    this.startedPromise = new Promise((resolve, reject) => {
      this.settleStarted = { resolve, reject };
    });
    // An application that does not access `started` gets the error from the loop.
    this.startedPromise.catch(() => undefined);
  }

  /**
   * Resolves with the revision after which the watch starts, as soon as a replica serves it. Rejects if the watch ends
   * before that, with KVD_CLOSED if the application ended it. Once `started` has been accessed, the loop also ends with
   * KVD_CLOSED in that case.
   */
  get started(): Promise<number> {
    this.isStartedAccessed = true;
    return this.startedPromise;
  }

  /** Iterates over single events. */
  [Symbol.asyncIterator](): AsyncIterableIterator<WatchEvent> {
    let batchEvents: readonly WatchEvent[] = [];
    let nextIndex = 0;
    return this.createReader(() => {
      while (nextIndex === batchEvents.length) {
        const batch = this.takeBatch();
        if (batch === undefined) return undefined;
        batchEvents = batch.events;
        nextIndex = 0;
      }
      return batchEvents[nextIndex++];
    });
  }

  /** Iterates over batches: the events that a replica sent together. */
  batches(): AsyncIterableIterator<WatchBatch> {
    // Throws if a JavaScript caller passes options, which would otherwise be silently ignored.
    checkNoOptions('batches', arguments[0]);
    return this.createReader(() => this.takeBatch());
  }

  /** Ends the watch. The loop ends after the buffered events. */
  close(): void {
    checkNoOptions('close', arguments[0]);
    this.end(null);
  }

  /** Calls `close()`, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.close();
  }

  /** @internal Is the buffer full? */
  get isFull(): boolean {
    return this.bufferedEventCount >= this.bounds.events || this.bufferedBytes >= this.bounds.bytes;
  }

  /** @internal Called when a replica starts serving the watch. Events follow from the revision after `revision`. */
  begin(revision: number): void {
    this.settleStarted?.resolve(revision);
    this.settleStarted = null;
  }

  /** @internal */
  push({ previousRevision, revision, more, events }: WatchDelivery): void {
    if (this.isEnded) return;
    const batch = { previousRevision, revision, more, events: events.map((event) => new WatchEvent(event)) };
    const bytes = batch.events.reduce((sum, event) => sum + bytesOf(event), OVERHEAD_BYTES);
    this.buffered.push({ batch, bytes });
    this.bufferedEventCount += batch.events.length;
    this.bufferedBytes += bytes;
    this.deliver();
  }

  /**
   * @internal Ends the watch at the application's request: through its signal, or by closing the client. The loop
   * throws `error` only if the application has accessed `started`.
   */
  endByApplication(error: KvdError): void {
    this.end(this.isStartedAccessed ? error : null);
  }

  /** @internal Ends the watch. After the buffered events the loop throws `error`, or ends normally if it is null. */
  end(error: KvdError | null): void {
    if (this.isEnded) return;
    this.isEnded = true;
    this.error = error;
    this.settleStarted?.reject(error ?? new KvdError('KVD_CLOSED', 'the watch was closed before it began'));
    this.settleStarted = null;
    this.deliver();
    this.callbacks.onClosed();
  }

  private takeBatch(): WatchBatch | undefined {
    const next = this.buffered.shift();
    if (next === undefined) return undefined;
    this.bufferedEventCount -= next.batch.events.length;
    this.bufferedBytes -= next.bytes;
    if (this.bufferedEventCount * 2 <= this.bounds.events && this.bufferedBytes * 2 <= this.bounds.bytes)
      this.callbacks.onDrain();
    return next.batch;
  }

  /** Creates an iterator. `take` returns the next buffered item, or undefined if the buffer is empty. */
  private createReader<T>(take: () => T | undefined): WatchReader<T> {
    const reader: WatchReader<T> = new WatchReader({
      take,
      endState: () => (this.isEnded ? { error: this.error } : null),
      onReaderLeft: () => {
        this.readers.delete(reader);
        this.close();
      },
    });
    this.readers.add(reader);
    return reader;
  }

  private deliver(): void {
    for (const reader of this.readers) reader.deliver();
  }
}

/** Estimates the memory of an event, including the key's previous entry if the event carries one. */
function bytesOf({ key, value, previous }: WatchEvent): number {
  const previousBytes =
    previous === undefined ? 0 : OVERHEAD_BYTES + previous.keyBytes.length * 2 + previous.value.length;
  return OVERHEAD_BYTES + key.length + (value?.length ?? 0) + previousBytes;
}
