/** Small utilities shared across the daemon. */
import { once } from 'node:events';
import type { AddressInfo, ListenOptions, Server } from 'node:net';
import type { LogEntry, Slot } from '@kvd/paxos';
import { hasCapacityFor, UsageByOwner, type TokenId } from '@kvd/protocol';
import type { LogStore } from '@kvd/replica';
import { asPromise } from '@kvd/storage';

import * as v from 'valibot';

export type Fields = Readonly<Record<string, unknown>>;

export const MIB = 1024 * 1024;

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** Waits for `work` for at most `ms`. Returns null on timeout. */
export async function within<T>(ms: number, work: Promise<T>): Promise<T | null> {
  let timer: NodeJS.Timeout | undefined;
  const deadline = new Promise<null>((resolve) => {
    timer = setTimeout(resolve, ms, null);
  });
  return Promise.race([work, deadline]).finally(() => clearTimeout(timer));
}

/** Tracks each token's usage of a limited resource. Tokens that use little of it may draw on a reserve (hasCapacityFor). */
export class CapacityLimiter {
  readonly #held = new UsageByOwner();
  #all = 0;

  constructor(readonly max: number) {}

  hasRoom(token: TokenId, size = 1): boolean {
    return hasCapacityFor(this.#held.of(token) + size - 1, this.#all + size - 1, this.max);
  }

  /** Acquires capacity and returns the function that releases it. */
  take(token: TokenId, size = 1): () => void {
    const count = (change: number): void => {
      this.#all += change;
      this.#held.add(token, change);
    };
    count(size);
    return () => count(-size);
  }
}

const REMEMBERED_MAX = 10_000;

/** Inserts into a bounded map that unauthenticated clients can fill. Evicts the oldest entry when the map is full. */
export function remember<Key, Value>(map: Map<Key, Value>, key: Key, value: Value): void {
  map.delete(key);
  map.set(key, value);
  const [oldest] = map.keys();
  if (map.size > REMEMBERED_MAX && oldest !== undefined) map.delete(oldest);
}

/**
 * Starts listening on a server.
 * @throws Error the unchanged Node.js error (EADDRINUSE, …)
 */
export async function listen(server: Server, where: ListenOptions): Promise<AddressInfo> {
  await once(server.listen(where), 'listening');
  return server.address() as AddressInfo;
}

/** A schema for an integer from `min` to `max`, inclusive. */
export function integerIn(min: number, max = Number.POSITIVE_INFINITY): v.GenericSchema<number> {
  return v.pipe(v.number(), v.integer(), v.minValue(min), v.maxValue(max));
}

/** Reads about `bytesMax` of log entries, and at least one if the log contains slot `from`. */
export function readLog(
  log: Pick<LogStore, 'read'>,
  from: Slot,
  through: Slot,
  bytesMax: number,
): Promise<readonly LogEntry[]> {
  return asPromise((done) => log.read(from, through, bytesMax, done));
}
