/**
 * `@kvd/level` implements Node's Level database API (abstract-level) on a kvd cluster. This file makes its calls to the
 * cluster through the kvd client, and converts kvd's errors to Level's.
 *
 * Keys here are the cluster's keys: keyspace.ts has already added the database's prefix. A parameter named `at` is the
 * revision to read at.
 */
import { connect, type ConnectOptions, type Entry, type KvdClient, KvdError, op } from '@kvd/client';
import { TXN_OPERATIONS_MAX } from '@kvd/store-protocol';
import { LevelError, toLevelError } from './errors.js';
import { onlyKey, partsOf, type Range } from './keyspace.js';

/** The revision to read at. Undefined means a linearizable read of the current state. */
export type ReadRevision = number | undefined;

/** A change of one key. `value` null deletes it. */
export interface Write {
  readonly key: Uint8Array;
  readonly value: Uint8Array | null;
}

export interface RemoteScan {
  readonly range: Range;
  readonly at: number;
  readonly reverse: boolean;
  readonly keysOnly: boolean;
  readonly limit: number;
  readonly signal?: AbortSignal | undefined;
}

export class Remote {
  readonly #client: KvdClient;

  private constructor(client: KvdClient) {
    this.#client = client;
  }

  static async connect(options: ConnectOptions): Promise<Remote> {
    return new Remote(await withLevelErrors(connect(options)));
  }

  /** The current revision. Includes every write that was acknowledged before the call. */
  revision(signal?: AbortSignal): Promise<number> {
    return withLevelErrors(this.#client.revision(withSignal(signal)), signal);
  }

  async get(key: Uint8Array, at: ReadRevision): Promise<Uint8Array | undefined> {
    if (at === EMPTY_REVISION) return undefined;
    return (await withLevelErrors(this.#client.get(key, revisionOf(at))))?.value;
  }

  async has(key: Uint8Array, at: ReadRevision): Promise<boolean> {
    if (at === EMPTY_REVISION) return false;
    // Counts the key, so that its value is not sent.
    const count = this.#client.count({ ...toOptions(onlyKey(key)), ...revisionOf(at) });
    return (await withLevelErrors(count)) > 0;
  }

  /** Fetches pages as the entries are consumed. */
  async *scan({ range, at, limit, signal, ...order }: RemoteScan): AsyncGenerator<Entry, void, void> {
    if (at === EMPTY_REVISION) return;
    const options = { ...order, ...revisionOf(at), ...withSignal(signal) };
    let remaining = limit;
    try {
      for (const part of order.reverse ? partsOf(range).toReversed() : partsOf(range)) {
        if (remaining === 0) return;
        const bounded = Number.isFinite(remaining) ? { limit: remaining } : {};
        for await (const entry of this.#client.scan({ ...toOptions(part), ...bounded, ...options })) {
          remaining -= 1;
          yield entry;
        }
      }
    } catch (error) {
      throw toLevelError(error, signal);
    }
  }

  /** Applies all changes atomically. Each key may occur only once. */
  async write(writes: readonly Write[]): Promise<void> {
    const [only] = writes;
    if (writes.length === 1 && only !== undefined) return this.#writeOne(only);
    if (writes.length > TXN_OPERATIONS_MAX) {
      const message = `a batch changes at most ${TXN_OPERATIONS_MAX} keys, not ${writes.length}: it is one transaction`;
      throw new LevelError('LEVEL_BATCH_TOO_LARGE', message);
    }
    const operations = writes.map(({ key, value }) => (value === null ? op.delete(key) : op.put(key, value)));
    try {
      await this.#client.transact({ compares: [], success: operations, failure: [] });
    } catch (error) {
      if (isTooLarge(error)) throw new LevelError('LEVEL_BATCH_TOO_LARGE', error.message, error);
      throw toLevelError(error);
    }
  }

  /** Returns false when the range is too large for one deletion. In that case no key was deleted. */
  async deleteRange(range: Range): Promise<boolean> {
    try {
      const success = partsOf(range).map((part) => op.deleteRange(toOptions(part)));
      await this.#client.transact({ compares: [], success, failure: [] });
      return true;
    } catch (error) {
      if (isTooLarge(error)) return false;
      throw toLevelError(error);
    }
  }

  close(): Promise<void> {
    return withLevelErrors(this.#client.close());
  }

  async #writeOne({ key, value }: Write): Promise<void> {
    await withLevelErrors<unknown>(value === null ? this.#client.delete(key) : this.#client.put(key, value));
  }
}

/** The revision of a cluster that was never written to. The client refuses to read it once the keys exist. */
const EMPTY_REVISION = 0;

function revisionOf(at: ReadRevision): { revision?: number } {
  return at === undefined ? {} : { revision: at };
}

function withSignal(signal: AbortSignal | undefined): { signal?: AbortSignal } {
  return signal === undefined ? {} : { signal };
}

function toOptions({ from, to }: Range): { from: Uint8Array; to?: Uint8Array } {
  return to === null ? { from } : { from, to };
}

function isTooLarge(error: unknown): error is KvdError {
  return error instanceof KvdError && error.code === 'KVD_TOO_LARGE' && error.outcome === 'not-done';
}

function withLevelErrors<T>(call: Promise<T>, signal?: AbortSignal): Promise<T> {
  return call.catch((error: unknown) => {
    throw toLevelError(error, signal);
  });
}
