/**
 * Adds the grouped jobs of one client in call order, even if the calls are not awaited. Transactions that are in flight
 * together may take effect in any order, so those of one queue are in flight together only if they have no group in
 * common. The adds that arrive in the meantime share the next transactions.
 */
import { type Enqueue, KvdError, withCause } from '@kvd/store-protocol';
import { setImmediate } from '@kvd/socket';
import type { MutationOptions } from '../options.js';
import { untraced } from '../tracing.js';
import type { OperationDone } from '../txn.js';
import type { QueueClient } from './operations.js';
import { isPromise } from './schema.js';
import {
  type BatchItem,
  commitBatch,
  isCausedByOneOperation,
  splitIntoBatches,
} from './transaction-batcher.js';

const TRANSACTIONS_IN_FLIGHT_MAX = 8;

interface Add extends BatchItem {
  readonly operation: Enqueue;
  /** If the call has options of its own, it needs a transaction of its own. */
  readonly options: MutationOptions | undefined;
}

/**
 * An application may call `kv.queue(name)` for every job, so the order belongs to the client, and not to the handle.
 */
const byClient = new WeakMap<QueueClient, OrderedAdds>();

export class OrderedAdds {
  /** The adds that have not been sent, by queue. A queue has an entry for as long as drain() runs for it. */
  private readonly waiting = new Map<string, Add[]>();
  /** By queue and group: settles when an asynchronous schema has validated the data of all earlier adds. */
  private readonly validations = new Map<string, Promise<void>>();

  /** `signal` ends the queries for the outcome of a transaction whose response was lost. */
  static of(kv: QueueClient, signal: () => AbortSignal): OrderedAdds {
    const adds = byClient.get(kv) ?? new OrderedAdds(kv, signal);
    byClient.set(kv, adds);
    return adds;
  }

  private constructor(
    private readonly kv: QueueClient,
    private readonly signal: () => AbortSignal,
  ) {}

  /** Delays validated data, or a promise of it, until the earlier adds have been validated, so that it cannot overtake them. */
  inTurn(queue: string, group: string, data: unknown): unknown {
    const { validations } = this;
    const key = `${queue}/${group}`;
    if (!validations.has(key) && !isPromise(data)) return data;
    const validated = Promise.allSettled([validations.get(key), data]).then(() => {
      // By then this add has been passed to add().
      setImmediate(() => validations.get(key) === validated && validations.delete(key));
    });
    validations.set(key, validated);
    return validated.then(async () => await data);
  }

  add(operation: Enqueue, options: MutationOptions | undefined): Promise<OperationDone> {
    return new Promise((resolve, reject) => {
      const { queue } = operation;
      const adds = this.waiting.get(queue) ?? [];
      if (!this.waiting.has(queue)) untraced(() => setImmediate(() => void this.drain(queue, adds)));
      this.waiting.set(queue, adds);
      adds.push({ operation, options, resolve, reject });
    });
  }

  private async drain(queue: string, waiting: Add[]): Promise<void> {
    while (waiting.length > 0) {
      const adds = waiting.splice(0);
      try {
        for (const batches of independentBatches(adds)) {
          const outcomes = await Promise.allSettled(batches.map((batch) => this.commit(batch)));
          const failure = outcomes.find((outcome) => outcome.status === 'rejected');
          if (failure !== undefined) throw failure.reason;
        }
      } catch (error) {
        // The later adds must not overtake the one that failed, nor wait for a timeout each. Rejecting an add that has
        // already settled has no effect.
        const notSent = notSentError(error);
        for (const { reject } of [...adds, ...waiting.splice(0)]) reject(notSent);
      }
    }
    this.waiting.delete(queue);
  }

  /** Settles the adds. Throws if the cause of a failure would also affect later adds. */
  private async commit(adds: readonly Add[]): Promise<void> {
    const { operation, options, resolve, reject } = adds[0] as Add;
    try {
      if (options === undefined) await commitBatch(this.kv, adds, this.signal);
      else resolve((await this.kv.txn().then(operation).commit(options)).results[0] as OperationDone);
    } catch (error) {
      if (options === undefined && !isCausedByOneOperation(error)) {
        for (const add of adds) add.reject(error);
        throw error;
      }
      if (adds.length === 1) reject(error);
      else for (const add of adds) await this.commit([add]);
    }
  }
}

/** Splits the adds into transactions, in order, and yields those together that have no group in common. */
function* independentBatches(adds: readonly Add[]): Generator<readonly (readonly Add[])[]> {
  let batches: (readonly Add[])[] = [];
  const groups = new Set<Enqueue['group']>();
  for (const batch of splitIntoBatches(adds, ({ options }) => options !== undefined)) {
    if (
      batches.length === TRANSACTIONS_IN_FLIGHT_MAX ||
      batch.some(({ operation }) => groups.has(operation.group))
    ) {
      yield batches;
      batches = [];
      groups.clear();
    }
    batches.push(batch);
    for (const { operation } of batch) groups.add(operation.group);
  }
  yield batches;
}

function notSentError(cause: unknown): KvdError {
  const { code, message } =
    cause instanceof KvdError ? cause : new KvdError('KVD_UNAVAILABLE', String(cause));
  const text = `the job was not added, because an earlier add to its queue has failed: ${message}`;
  return withCause(new KvdError(code, text, 'not-done'), cause);
}
