/**
 * Generator-based coroutines for code that waits for a database. They read like async/await: `yield*` waits, and a
 * failure is thrown. They exist for kvd's deterministic simulator, which controls the order of callbacks but not of
 * promises. A coroutine resumes inside the callback that it waited for, so the simulator schedules it too.
 *
 * A coroutine yields a function that starts an operation. `run()` calls that function, and resumes the coroutine with
 * the result. For example: `yield* wait((done) => store.batch(ops, done))`.
 */
import { KvdError } from '@kvd/protocol';
import type { Done } from '@kvd/log-core';
import { forEachPair, type OrderedStore, type Pair, type RangeReader } from './database/ordered-store.js';
import type { SerialQueue } from './database/serial-queue.js';
import { asStoreError } from './errors.js';

/** A coroutine that returns a T. It starts when it is run. */
export type Coroutine<T = void> = Generator<(done: Done<unknown>) => void, T, unknown>;

type Scheduler = Pick<OrderedStore, 'defer'>;

/**
 * Runs the coroutine. `done` is never called before this function has returned. On failure it receives no result, and
 * the error is a KvdError: other kinds of errors are treated as disk failures.
 */
export function run<T>(store: Scheduler, steps: Coroutine<T>, done: Done<T>): void {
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

/** Runs the coroutine once all earlier ones in the queue have finished. */
export function runInSerialQueue<T>(
  queue: SerialQueue,
  store: Scheduler,
  steps: Coroutine<T>,
  done: Done<T>,
): void {
  queue.run((release) =>
    run(store, steps, (error, result) => {
      release();
      done(error, result);
    }),
  );
}

/** Waits for a callback-style operation. */
export function* wait<T = void>(start: (done: Done<T>) => void): Coroutine<T> {
  return (yield start) as T;
}

/** Like `wait()`, but returns the operation's error, or null. */
export function failureOf(start: (done: Done<void>) => void): Coroutine<Error | null> {
  return wait((done) => start((error) => done(null, error)));
}

export function nextPairs(reader: RangeReader, pairsMax: number): Coroutine<readonly Pair[]> {
  return wait((done) => reader.next(pairsMax, done));
}

/** Calls `visit` for every key-value pair of a reader, and closes the reader. */
export function eachPair(reader: RangeReader, visit: (pair: Pair) => void): Coroutine {
  return wait((done) => forEachPair(reader, visit, done));
}

/** Closes the readers when the coroutine finishes, whether it succeeds or fails. */
export function* withReaders<T>(readers: readonly { close(): void }[], steps: Coroutine<T>): Coroutine<T> {
  try {
    return yield* steps;
  } finally {
    for (const reader of readers) reader.close();
  }
}
