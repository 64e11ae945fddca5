/**
 * Runs the background work of the write-ahead log, one task at a time: checkpoints, and everything else that changes the
 * database or the set of files. It also has the log's first failure, after which no such task begins.
 */
import type { Done } from '@kvd/log-core';
import { type Coroutine, runInSerialQueue } from '../coroutines.js';
import type { OrderedStore } from '../database/ordered-store.js';
import { SerialQueue } from '../database/serial-queue.js';
import { asStoreError, StoreError } from '../errors.js';

export class BackgroundQueue {
  /** The first failure. No write or checkpoint follows it. */
  failure: Error | null = null;
  private isStopped = false;
  private readonly queue = new SerialQueue();

  constructor(private readonly store: OrderedStore) {}

  /** Runs the steps after those queued so far. They are skipped, with an error, if the log has failed or stopped by then. */
  run<T>(steps: Coroutine<T>, done: Done<T> = () => undefined): void {
    runInSerialQueue(this.queue, this.store, this.unlessEnded(steps), done);
  }

  /** Like run(), but also after a failure or a stop. The queue waits until `task` calls `release`. */
  runRegardless(task: (release: () => void) => void): void {
    this.queue.run(task);
  }

  /** Runs `task` when the work that has been queued so far is done. At once if there is none. */
  whenIdle(task: () => void): void {
    this.runRegardless((release) => {
      task();
      release();
    });
  }

  /** The steps that have been queued so far still run. */
  stop(): void {
    this.whenIdle(() => {
      this.isStopped = true;
    });
  }

  /** Returns the first failure, which may be an earlier one. */
  fail(error: unknown): Error {
    this.failure ??= asStoreError(error);
    return this.failure;
  }

  private *unlessEnded<T>(steps: Coroutine<T>): Coroutine<T> {
    if (this.failure !== null) throw this.failure;
    if (this.isStopped) throw new StoreError('closed', 'the log is closed');
    return yield* steps;
  }
}
