/**
 * The sliding window of concurrent puts with which `kvctl load` stores a file, bounded in count and bytes. Only one put
 * per key is in flight, so if the file has a key twice, the later line wins. Records the first failure. A put that
 * timed out while others succeeded was queued behind them, so it is retried with a smaller window.
 */
import { KvdError, type KvdClient, type PutOptions } from '@kvd/client';
import type { LoadEntry } from './entry.js';

/**
 * The maximum number of puts in flight. This is enough to fill the leader's batches. With more, the load would be far
 * past a bad line before its error arrives.
 */
const IN_FLIGHT_MAX = 1024;
const IN_FLIGHT_BYTES_MAX = 16 * 1024 * 1024;
const IN_FLIGHT_BYTES_MIN = 64 * 1024;
/** Error codes of puts that timed out. */
const TIMEOUT_CODES: ReadonlySet<string> = new Set(['KVD_OUTCOME_UNKNOWN', 'KVD_TIMEOUT']);

export interface PutTarget extends Pick<KvdClient, 'outcome'> {
  put(key: Uint8Array, value: Uint8Array, options: PutOptions): Promise<unknown>;
}

export class PutWindow {
  /** The number of puts that were acknowledged. */
  stored = 0;
  /** The first line that could not be stored. After idle(), every earlier put is stored. */
  failure: { readonly error: unknown; readonly line: number } | null = null;
  /** The keys of the puts in flight. */
  private readonly keysInFlight = new Set<string>();
  private bytesInFlight = 0;
  /** The limit on `bytesInFlight`. It is halved for each put that has to be retried. */
  private windowBytes = IN_FLIGHT_BYTES_MAX;
  /** Puts that timed out are retried one at a time. This resolves when the last one in line has finished. */
  private retryChain: Promise<void> = Promise.resolve();
  /** Resolves the promise of nextCompletion(). */
  private wakeWaiter: (() => void) | null = null;

  constructor(private readonly client: PutTarget) {}

  /** Waits for room in the window and starts the put. Does not wait for its result. Does nothing after a failure. */
  async put({ key, value, line }: LoadEntry, options: PutOptions): Promise<void> {
    const keyString = Buffer.from(key).toString('latin1');
    const entryBytes = key.length + value.length;
    const isFull = () =>
      this.keysInFlight.size >= IN_FLIGHT_MAX || this.bytesInFlight + entryBytes > this.windowBytes;
    while (this.keysInFlight.has(keyString) || (this.keysInFlight.size > 0 && isFull()))
      await this.nextCompletion();
    if (this.failure !== null) return;
    this.keysInFlight.add(keyString);
    this.bytesInFlight += entryBytes;
    const freeWindowSpace = () => {
      this.keysInFlight.delete(keyString);
      this.bytesInFlight -= entryBytes;
      this.wakeWaiter?.();
    };
    this.store(key, value, options).then(
      () => {
        this.stored++;
        freeWindowSpace();
      },
      (error: unknown) => {
        if (this.failure === null || line < this.failure.line) this.failure = { error, line };
        freeWindowSpace();
      },
    );
  }

  private async store(key: Uint8Array, value: Uint8Array, options: PutOptions): Promise<void> {
    if (await this.tryPut(key, value, options)) return;
    this.windowBytes = Math.max(IN_FLIGHT_BYTES_MIN, this.windowBytes / 2);
    const retry = this.retryChain.then(async () => {
      while (!(await this.tryPut(key, value, options)));
    });
    this.retryChain = retry.catch(() => undefined);
    await retry;
  }

  /**
   * Returns true if the put was applied, and false if it timed out and was definitely not applied.
   * @throws KvdError for any other error, and for a timeout during which no other put succeeded either
   */
  private async tryPut(key: Uint8Array, value: Uint8Array, options: PutOptions): Promise<boolean> {
    const { stored: storedBefore } = this;
    try {
      await this.client.put(key, value, options);
      return true;
    } catch (error) {
      const isTimeout = error instanceof KvdError && TIMEOUT_CODES.has(error.code);
      if (!isTimeout || this.stored === storedBefore) throw error;
      // The put could still be applied, after a later line with the same key. Querying its outcome prevents that: a put
      // reported as `never` applied cannot be applied afterward. `answered` means applied, but the result is no longer
      // kept.
      const { operationId } = error;
      const status = operationId === undefined ? 'never' : (await this.client.outcome(operationId)).status;
      return status === 'applied' || status === 'answered';
    }
  }

  /** Resolves when no put is in flight. */
  async idle(): Promise<void> {
    while (this.keysInFlight.size > 0) await this.nextCompletion();
  }

  private nextCompletion(): Promise<void> {
    return new Promise((resolve) => {
      this.wakeWaiter = resolve;
    });
  }
}
