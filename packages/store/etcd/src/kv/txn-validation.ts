/** Rejects the transactions that etcd rejects: too many operations, a missing key, or two changes to one key. */
import { KEY_BYTES_MAX, VALUE_BYTES_MAX } from '@kvd/store-protocol';
import type { PutRequest, RequestOp, TxnRequest } from '../codec/kv-messages.js';
import { status } from '../services/status.js';
import { checkRange } from './range.js';
import { containsKey, type KeyRange, rangeOf } from './ranges.js';

/** The maximum number of conditions, and of operations in each branch, including those of nested transactions. */
const OPERATIONS_MAX = 128;
/**
 * The limit on operations across all branches. Validation compares each put with each deletion, and blocks the event
 * loop meanwhile.
 */
const ALL_OPERATIONS_MAX = 4_096;

interface WriteSet {
  /** Key strings, with one character per byte. */
  readonly puts: ReadonlySet<string>;
  readonly deletes: readonly KeyRange[];
}

/** @throws StatusError */
export function checkTxn(txn: TxnRequest): void {
  checkOperations(txn, OPERATIONS_MAX);
  if (countOperations(txn) > ALL_OPERATIONS_MAX) throw status('tooManyOps');
  // Called only because they throw if a branch changes a key twice.
  checkedWriteSetOf(txn.success);
  checkedWriteSetOf(txn.failure);
}

/** @throws StatusError */
export function checkPut(request: PutRequest): void {
  if (request.key.length === 0) throw status('emptyKey');
  if (request.ignore_value && request.value.length > 0) throw status('valueProvided');
  if (request.ignore_lease && request.lease !== 0) throw status('leaseProvided');
  if (request.key.length > KEY_BYTES_MAX || request.value.length > VALUE_BYTES_MAX) throw status('tooLarge');
}

/**
 * Checks each condition and operation, recursively. `max` limits the length of each of the three lists. A nested
 * transaction may use only what its parent's longest list leaves of that limit.
 */
function checkOperations({ compare, success, failure }: TxnRequest, max: number): void {
  const longestListLength = Math.max(compare.length, success.length, failure.length);
  if (longestListLength > max) throw status('tooManyOps');
  // rangeOf() is called only because it throws if the key is missing or too long.
  for (const each of compare) rangeOf(each);
  for (const each of [...success, ...failure]) {
    if (each.request_range !== null) checkRange(each.request_range);
    else if (each.request_put !== null) checkPut(each.request_put);
    else if (each.request_delete_range !== null) rangeOf(each.request_delete_range);
    else if (each.request_txn !== null) checkOperations(each.request_txn, max - longestListLength);
    // The operation is empty. etcd rejects that with this error.
    else throw status('keyNotFound');
  }
}

function countOperations({ success, failure }: TxnRequest): number {
  return [...success, ...failure].reduce(
    (sum, { request_txn: inner }) => sum + 1 + (inner === null ? 0 : countOperations(inner)),
    0,
  );
}

/**
 * Returns the keys that the operations may put and delete, in any branch. Deletions may overlap.
 * @throws StatusError if a key could be put twice, or both put and deleted
 */
function checkedWriteSetOf(operations: readonly RequestOp[]): WriteSet {
  const deletes = operations.flatMap(({ request_delete_range: deletion }) =>
    deletion === null ? [] : [rangeOf(deletion)],
  );
  const puts = new Set<string>();
  const addPut = (key: string, putsOfOtherBranch?: ReadonlySet<string>): void => {
    const isPutTwice = puts.has(key) && !putsOfOtherBranch?.has(key);
    const keyBytes = Buffer.from(key, 'latin1');
    if (isPutTwice || deletes.some((range) => containsKey(range, keyBytes))) throw status('duplicateKey');
    puts.add(key);
  };
  for (const { request_txn: txn } of operations) {
    if (txn === null) continue;
    const success = checkedWriteSetOf(txn.success);
    const failure = checkedWriteSetOf(txn.failure);
    for (const key of success.puts) addPut(key);
    // Only one of the two branches is executed, so a key that `success` puts may be put by `failure` too.
    for (const key of failure.puts) addPut(key, success.puts);
    deletes.push(...success.deletes, ...failure.deletes);
  }
  for (const { request_put: put } of operations) if (put !== null) addPut(put.key.toString('latin1'));
  return { puts, deletes };
}
