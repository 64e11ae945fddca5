/** Gives the jobs that a handler adds in a transaction the same ids and idempotency keys if a restore has it add them again (rule J19). */
import { withAllOptions } from './enqueue.js';
import type { TxnOperation } from './operations.js';

/** `key` returns the idempotency key of the transaction. */
export function withJobIdentities(
  operations: readonly TxnOperation[],
  key: () => string,
): readonly TxnOperation[] {
  return operations.map((operation, index) =>
    operation.type === 'enqueue'
      ? { ...withAllOptions(operation), named: operation.named ?? {}, identity: `${key()}/${index}` }
      : operation,
  );
}
