/**
 * Lets this client's contenders (pending acquire() calls) wait until any holder releases a semaphore. A semaphore's
 * wait queue has one key per contender, in order of creation; the first ones are "admitted", that is, hold a permit
 * (wait-queue.ts). The contenders share one mirror (a watch-backed cache) of those keys, so a thousand waiters put no
 * more load on the cluster than one.
 */
import { TIMEOUT_MS_MAX } from '@kvd/store-protocol';
import { setImmediate } from '@kvd/socket';
import { Mirror } from '../mirror/mirror.js';
import { onAbort } from '../abort.js';
import type { ClientContext } from '../client-context.js';
import { countAdmitted, hasOwner, queueOf } from './wait-queue.js';

interface Waiter {
  readonly key: string;
  /** The key existed at this revision. */
  readonly since: number;
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
}

/** The waiters of one semaphore. The mirror is open only while there are any. */
class WaiterList {
  private readonly waiters = new Set<Waiter>();
  private mirror: Mirror | null = null;
  private isCheckScheduled = false;

  constructor(
    private readonly context: ClientContext,
    private readonly prefix: string,
    private readonly onEmpty: () => void,
  ) {}

  wait(key: string, since: number, signal: AbortSignal): Promise<void> {
    return new Promise<void>((resolve, reject) => {
      const leave = (): void => {
        removeAbortListener();
        this.waiters.delete(waiter);
        if (this.waiters.size === 0) this.close();
      };
      const waiter: Waiter = {
        key,
        since,
        resolve: () => {
          leave();
          resolve();
        },
        reject: (error) => {
          leave();
          reject(error as Error);
        },
      };
      const removeAbortListener = onAbort(signal, () => waiter.reject(signal.reason));
      this.waiters.add(waiter);
      if (this.waiters.size === 1) void this.open();
      else this.scheduleCheck();
    });
  }

  private async open(): Promise<void> {
    // In effect no timeout: each contender has its own, and leaves the list when that elapses.
    const options = { prefix: this.prefix, timeoutMs: TIMEOUT_MS_MAX };
    try {
      const mirror = await Mirror.open(this.context, options, { onUpdate: () => this.scheduleCheck() });
      // All waiters may have left in the meantime, and others may have arrived.
      if (this.waiters.size === 0 || this.mirror !== null) mirror.close();
      else this.mirror = mirror;
      if (mirror.signal.aborted) throw mirror.signal.reason;
      mirror.signal.addEventListener('abort', () => this.fail(mirror.signal.reason), { once: true });
      this.scheduleCheck();
    } catch (error) {
      this.fail(error);
    }
  }

  /** Checks the queue in the next turn of the event loop, once for all changes in this turn. */
  private scheduleCheck(): void {
    if (this.isCheckScheduled) return;
    this.isCheckScheduled = true;
    setImmediate(() => {
      this.isCheckScheduled = false;
      const { mirror } = this;
      if (mirror === null || mirror.signal.aborted) return;
      // `hasOwner` leaves out keys that were restored without a lease, which nobody would ever release.
      const queue = queueOf(mirror.entries().filter(hasOwner), this.prefix);
      const queued = new Set(queue.map(({ key }) => key));
      const admitted = new Set(queue.slice(0, countAdmitted(queue)).map(({ key }) => key));
      for (const waiter of this.waiters) {
        // A mirror that is older than `since` may lack the key only because it has not seen its creation yet.
        const isKeyDeleted = !queued.has(waiter.key) && mirror.revision >= waiter.since;
        if (isKeyDeleted || admitted.has(waiter.key)) waiter.resolve();
      }
    });
  }

  private fail(error: unknown): void {
    for (const waiter of this.waiters) waiter.reject(error);
  }

  private close(): void {
    this.mirror?.close();
    this.mirror = null;
    this.onEmpty();
  }
}

export class SemaphoreWaiters {
  private readonly lists = new Map<string, WaiterList>();

  constructor(private readonly context: ClientContext) {}

  /**
   * Resolves when the contender with this key is admitted, or its key is gone. The key existed at revision `since`.
   * @throws unknown The signal's reason, or the error from reading the queue
   */
  wait(prefix: string, key: string, since: number, signal: AbortSignal): Promise<void> {
    const list =
      this.lists.get(prefix) ?? new WaiterList(this.context, prefix, () => this.lists.delete(prefix));
    this.lists.set(prefix, list);
    return list.wait(key, since, signal);
  }
}
