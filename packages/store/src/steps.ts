/**
 * Work that waits for a database, written from top to bottom. It reads as with async and await: `yield*` waits, and a
 * failure is thrown. But it goes on within the callback that it waited for, so the simulator decides when, as for every
 * other callback. With promises the runtime would.
 */
import { KvdError } from '@kvd/protocol';
import type { Done } from '@kvd/replica';
import {
  forEachPair,
  type KeyRange,
  type OrderedStore,
  type Pair,
  type RangeReader,
} from './database/ordered-store.js';
import type { SerialQueue } from './database/serial-queue.js';
import { asStoreError } from './errors.js';

/** Work that ends with a T. It begins when it is run. */
export type Steps<T = void> = Generator<(done: Done<unknown>) => void, T, unknown>;

type Deferring = Pick<OrderedStore, 'defer'>;

/**
 * Runs the steps. `done` is never called before this has returned. With an error it gets no result, and the error is a
 * KvdError: those of other kinds count as failures of the disk.
 */
export function run<T>(store: Deferring, steps: Steps<T>, done: Done<T>): void {
  let hasReturned = false;
  const end = (error: Error | null, result?: T): void => {
    if (hasReturned) done(error, result as T);
    else store.defer(() => done(error, result as T));
  };
  const resume: Done<unknown> = (error, result) => {
    let next;
    try {
      next = error === null ? steps.next(result) : steps.throw(error);
    } catch (thrown) {
      return end(thrown instanceof KvdError ? thrown : asStoreError(thrown));
    }
    if (next.done === true) end(null, next.value);
    else next.value(resume);
  };
  resume(null, undefined);
  hasReturned = true;
}

/** Runs the steps once all earlier ones of the queue have ended. */
export function runInTurn<T>(queue: SerialQueue, store: Deferring, steps: Steps<T>, done: Done<T>): void {
  queue.run((release) =>
    run(store, steps, (error, result) => {
      release();
      done(error, result);
    }),
  );
}

/** Waits for an operation that ends with a callback. */
export function* wait<T = void>(start: (done: Done<T>) => void): Steps<T> {
  return (yield start) as T;
}

/** The same, but returns the error of the operation, or null. */
export function failureOf(start: (done: Done<void>) => void): Steps<Error | null> {
  return wait((done) => start((error) => done(null, error)));
}

/** Lets others have a turn. */
export function later(store: Deferring): Steps {
  return wait((done) => store.defer(() => done(null, undefined)));
}

export function nextPairs(reader: RangeReader, pairsMax: number): Steps<readonly Pair[]> {
  return wait((done) => reader.next(pairsMax, done));
}

export function getMany(
  reader: RangeReader,
  keys: readonly Buffer[],
): Steps<readonly (Buffer | undefined)[]> {
  return wait((done) => reader.getMany(keys, done));
}

/** Visits all pairs of a reader, and closes it. */
export function eachPair(reader: RangeReader, visit: (pair: Pair) => void): Steps {
  return wait((done) => forEachPair(reader, visit, done));
}

/** Closes the readers when the steps end, however they do. */
export function* closing<T>(readers: readonly { close(): void }[], steps: Steps<T>): Steps<T> {
  try {
    return yield* steps;
  } finally {
    for (const reader of readers) reader.close();
  }
}

/** Reads the first pairs of some ranges. */
export function firstPairs(
  store: OrderedStore,
  pairsMax: number,
  ...ranges: readonly KeyRange[]
): Steps<readonly Pair[]> {
  const reader = store.range(...ranges);
  return closing([reader], nextPairs(reader, pairsMax));
}
