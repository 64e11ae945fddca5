/**
 * Batches the job operations (adds, steps and completions) of one event loop turn into one transaction. Each caller gets the
 * result of its own operation. If the cluster rejects a batch because of one operation, the operations are resent one
 * by one.
 */
import { isQuotaError, KvdError, movedValueOf, type TxnOperation } from '@kvd/store-protocol';
import { setImmediate } from '@kvd/socket';
import { untraced } from '../tracing.js';
import type { OperationDone } from '../txn.js';
import type { QueueClient } from './operations.js';
import { commitResolvingOutcome } from './retry.js';

const OPERATIONS_MAX = 256;
/** The size limit of a batch. It counts job data and job results. Operations beyond it go in the next transaction. */
const BYTES_MAX = 512 * 1024;

export interface BatchItem {
  readonly operation: TxnOperation;
  readonly resolve: (done: OperationDone) => void;
  readonly reject: (error: unknown) => void;
}

export class TransactionBatcher {
  private waiting: BatchItem[] = [];

  constructor(
    private readonly kv: QueueClient,
    /**
     * Called when a response is lost. The batcher then asks the cluster whether the transaction was applied, and gives
     * up when the returned signal fires.
     */
    private readonly signal: () => AbortSignal,
  ) {}

  add(operation: TxnOperation): Promise<OperationDone> {
    return new Promise((resolve, reject) => {
      if (this.waiting.length === 0) untraced(() => setImmediate(() => this.commitAll()));
      this.waiting.push({ operation, resolve, reject });
    });
  }

  private commitAll(): void {
    const { waiting } = this;
    this.waiting = [];
    for (const batch of splitIntoBatches(waiting)) void this.commit(batch);
  }

  private async commit(items: readonly BatchItem[]): Promise<void> {
    try {
      await commitBatch(this.kv, items, this.signal);
    } catch (error) {
      // If one operation caused the rejection, retry each separately so that the others succeed.
      if (isCausedByOneOperation(error) && items.length > 1)
        for (const item of items) void this.commit([item]);
      else for (const { reject } of items) reject(error);
    }
  }
}

/** Splits the items into transactions, in order. An item for which `isAlone` holds shares its transaction with none. */
export function* splitIntoBatches<Item extends BatchItem>(
  items: readonly Item[],
  isAlone: (item: Item) => boolean = () => false,
): Generator<readonly Item[]> {
  let batch: Item[] = [];
  let bytes = 0;
  for (const item of items) {
    const size = isAlone(item) ? Infinity : bytesIn(item.operation);
    if (batch.length === OPERATIONS_MAX || (batch.length > 0 && bytes + size > BYTES_MAX)) {
      yield batch;
      [batch, bytes] = [[], 0];
    }
    batch.push(item);
    bytes += size;
  }
  yield batch;
}

/** Commits the items in one transaction, and resolves each with its result. If it throws, none has been settled. */
export async function commitBatch(
  kv: QueueClient,
  items: readonly BatchItem[],
  signal: () => AbortSignal,
): Promise<void> {
  const txn = kv.txn().then(...items.map(({ operation }) => operation));
  const { results } = await commitResolvingOutcome(kv, () => txn.commit(), signal);
  for (const [i, { resolve }] of items.entries()) resolve(results[i] as OperationDone);
}

/** True if the transaction was not applied, and its other operations might succeed on their own. */
export function isCausedByOneOperation(error: unknown): boolean {
  const isRefused =
    error instanceof KvdError && error.outcome === 'not-done' && PER_OPERATION_ERROR_CODES.has(error.code);
  return isRefused || isQuotaError(error);
}

/** Errors that a single operation can cause. KVD_LEVEL_TOO_LOW: the cluster version is too old for the operation. */
const PER_OPERATION_ERROR_CODES: ReadonlySet<string> = new Set([
  'KVD_BAD_REQUEST',
  'KVD_TOO_LARGE',
  'KVD_LEVEL_TOO_LOW',
]);

/** The size of the payload: the data of a new job, a step, or the value (such as a result) of a job that changes state. */
function bytesIn(operation: TxnOperation): number {
  if (operation.type === 'enqueue') return operation.data.length;
  if (operation.type === 'record-step')
    return operation.name.length + operation.result.length + operation.event.length;
  return movedValueOf(operation)?.length ?? 0;
}
