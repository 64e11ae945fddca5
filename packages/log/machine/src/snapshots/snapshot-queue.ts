/** Runs the writing and loading of snapshots one at a time, and cancels the writing of one that is no longer needed. */
import type { Done } from '@kvd/log-core';
import { StoreError } from '@kvd/storage';
import { MachineError } from '../driver/machine-driver.js';
import { WorkQueue } from '../waiting.js';

export class SnapshotQueue extends WorkQueue {
  /** Incremented to cancel the writing of a snapshot. */
  generation = 0;
  isClosed = false;

  constructor(private readonly onMachineFailure: (error: MachineError) => void) {
    super();
  }

  /** Passes the result to the log. A failure of the machine stops the replica instead. */
  complete<T>(work: Promise<T>, done: Done<T>): void {
    work.then(
      (result) => done(null, result),
      (error: Error) =>
        error instanceof MachineError && !this.isClosed
          ? this.onMachineFailure(error)
          : done(error, undefined as never),
    );
  }

  /** Fails once the queue is closed, or the given generation has ended. */
  async *untilCanceled<T>(items: AsyncIterable<T>, generation?: number): AsyncGenerator<T> {
    for await (const item of items) {
      this.checkWanted(generation);
      yield item;
    }
  }

  checkWanted(generation = this.generation): void {
    if (this.isClosed || generation !== this.generation)
      throw new StoreError('closed', 'the snapshot is no longer needed');
  }
}
