/**
 * The client's queue of operations waiting to be sent, bounded in count and bytes. Mutations (writes) and reads have
 * separate queues. A mutation must wait until the client has opened a session, which deduplicates retries, and that
 * wait must not block reads. An operation has "settled" once it has succeeded or failed, for example by timing out
 * here.
 */
import { Fifo, KvdError } from '@kvd/store-protocol';
import type { Operation } from './operation.js';
import { isWrite } from './task.js';

export interface BacklogBounds {
  readonly queueMax: number;
  readonly queueBytesMax: number;
}

export class Backlog {
  readonly mutations = new Fifo<Operation>();
  readonly reads = new Fifo<Operation>();
  private bytes = 0;

  constructor(private readonly bounds: BacklogBounds) {}

  get length(): number {
    return this.mutations.length + this.reads.length;
  }

  /** Whether other operations of the same kind are queued ahead of this one. */
  hasQueuedAhead(operation: Operation): boolean {
    return this.queueOf(operation).length > 0;
  }

  /** @throws KvdError KVD_OVERLOADED: the queue is full */
  push(operation: Operation): void {
    const { length } = this;
    const { queueMax, queueBytesMax } = this.bounds;
    if (length >= queueMax || (length > 0 && this.bytes + operation.bytes > queueBytesMax)) {
      const text = `${length} operations are waiting: await some of them before starting more`;
      throw new KvdError('KVD_OVERLOADED', text);
    }
    operation.copyBuffers();
    this.queueOf(operation).push(operation);
    this.bytes += operation.bytes;
  }

  /**
   * Passes operations from the front of each queue to `admit` while there is capacity. Drops those that have settled.
   */
  drain(hasCapacityFor: (operation: Operation) => boolean, admit: (operation: Operation) => void): void {
    for (const queue of [this.mutations, this.reads]) {
      for (let next = queue.peek(); next !== undefined; next = queue.peek()) {
        if (!next.settled && !hasCapacityFor(next)) break;
        queue.shift();
        this.bytes -= next.bytes;
        if (!next.settled) admit(next);
      }
    }
  }

  /** Drops the operations that have settled. */
  removeSettled(): void {
    for (const queue of [this.mutations, this.reads]) {
      queue.filter((operation) => {
        if (operation.settled) this.bytes -= operation.bytes;
        return !operation.settled;
      });
    }
  }

  *[Symbol.iterator](): IterableIterator<Operation> {
    yield* this.mutations;
    yield* this.reads;
  }

  private queueOf(operation: Operation): Fifo<Operation> {
    return isWrite(operation.task) ? this.mutations : this.reads;
  }
}
