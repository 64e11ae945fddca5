/**
 * Splits the range deletions of a transaction around the system keyspace (K1). A cluster without the capability
 * `scoped-deletion` would otherwise delete the jobs, journals and locks in between. That includes replicas of the previous
 * release that hold an earlier upgrade, which the handshake does not reveal.
 */
import { isUint8Array } from 'node:util/types';
import { crossesSystemKeyspace, scopedRanges, type TxnOperation } from '@kvd/store-protocol';
import type { TxnResult } from './txn.js';

type RangeDeletion = Extract<TxnOperation, { type: 'delete-range' }>;
type Branch = readonly TxnOperation[];

/** False for malformed input, which the encoder rejects. */
function needsSplit(operation: TxnOperation): operation is RangeDeletion {
  if (operation?.type !== 'delete-range') return false;
  return isUint8Array(operation.from) && isUint8Array(operation.to) && crossesSystemKeyspace(operation);
}

function partsOf(operation: TxnOperation): Branch {
  if (!needsSplit(operation)) return [operation];
  return scopedRanges(operation).map(({ from, to }) => ({ type: 'delete-range', from, to }));
}

/** Calls `commit` with the split branches, and returns one result for each of the caller's operations. */
export function commitScoped(
  success: Branch,
  failure: Branch,
  commit: (success: Branch, failure: Branch) => Promise<TxnResult>,
): Promise<TxnResult> {
  const areArrays = Array.isArray(success) && Array.isArray(failure);
  if (!areArrays || !(success.some(needsSplit) || failure.some(needsSplit))) return commit(success, failure);
  const [successParts, failureParts] = [success.map(partsOf), failure.map(partsOf)];
  return commit(successParts.flat(), failureParts.flat()).then((result) => {
    const remaining = [...result.results];
    const results = (result.succeeded ? successParts : failureParts).flatMap((parts) => {
      const answers = remaining.splice(0, parts.length);
      const [first, second] = answers;
      if (first?.type !== 'deleted' || second?.type !== 'deleted') return answers;
      return [{ ...first, deleted: first.deleted + second.deleted }];
    });
    return { ...result, results };
  });
}
