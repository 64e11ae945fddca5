/**
 * Translates the puts and deletions of an etcd transaction into the operations of a native kvd transaction.
 *
 * etcd allows deletions to overlap, but kvd allows only one change per key. So keys covered by an earlier deletion are
 * cut out of later ones: after deleting [b, c), a deletion of [a, d) becomes two operations, [a, b) and [c, d).
 */
import { scopedRanges, type TxnOperation, type TxnOperationResult } from '@kvd/store-protocol';
import type { DeleteRangeRequest, PutRequest, RequestOp } from '../codec/kv-messages.js';
import { leaseNumberOf } from '../services/id-mapping.js';
import { isEmpty, isSingleKey, type KeyRange, rangeOf, subtractRange } from './ranges.js';

export function preservesValueOrLease(put: PutRequest): boolean {
  return put.ignore_value || put.ignore_lease;
}

/** In `deletionIndexes`: the operation is a put. */
const NOT_A_DELETION = -1;

interface TxnWrites {
  readonly operations: readonly TxnOperation[];
  /** From the results of `operations`: whether anything changed, and how many keys each etcd deletion removed. */
  outcomeOf(results: readonly TxnOperationResult[]): {
    readonly changed: boolean;
    readonly deleted: readonly number[];
  };
}

/** Translates one branch. */
export function writesOf(requests: readonly RequestOp[]): TxnWrites {
  const operations: TxnOperation[] = [];
  /** For each operation: which etcd deletion it belongs to (0 for the first), or NOT_A_DELETION. */
  const deletionIndexes: number[] = [];
  const deletions = new DisjointDeletions();
  for (const { request_put: put, request_delete_range: deletion } of requests) {
    if (put !== null) {
      operations.push(putOf(put));
      deletionIndexes.push(NOT_A_DELETION);
    } else if (deletion !== null) {
      const deletionIndex = deletions.count;
      for (const operation of deletions.add(deletion)) {
        operations.push(operation);
        deletionIndexes.push(deletionIndex);
      }
    }
  }
  return {
    operations,
    outcomeOf: (results) => {
      const deleted = Array.from({ length: deletions.count }, () => 0);
      for (const [i, result] of results.entries()) {
        if (result.type !== 'deleted') continue;
        const deletionIndex = deletionIndexes[i] ?? 0;
        deleted[deletionIndex] = (deleted[deletionIndex] ?? 0) + result.deleted;
      }
      const hasPut = deletionIndexes.includes(NOT_A_DELETION);
      return { changed: hasPut || deleted.some((count) => count > 0), deleted };
    },
  };
}

/** Translates the deletions of one branch, in order, into operations that do not overlap. */
class DisjointDeletions {
  /** The ranges that the etcd deletions so far cover. */
  readonly #ranges: KeyRange[] = [];
  /** The keys of single-key deletions. There are often many, so they are looked up here, not compared pairwise. */
  readonly #singleKeys = new Set<string>();
  /** The ranges of all other deletions. */
  readonly #multiKeyRanges: KeyRange[] = [];

  /** The number of etcd deletions so far. */
  count = 0;

  /** Returns the operations that delete what no earlier deletion covers. There may be none. */
  add(deletion: DeleteRangeRequest): TxnOperation[] {
    const range = rangeOf(deletion);
    const deletesOneKey = isSingleKey(deletion);
    const key = deletion.key.toString('latin1');
    // A single key that was not deleted by itself before can only overlap a wider range.
    const mayOverlap = deletesOneKey && !this.#singleKeys.has(key) ? this.#multiKeyRanges : this.#ranges;
    // Rule K1 comes first, because a piece of the range could lie inside the system keyspace.
    const covered = scopedRanges(range);
    let uncovered: readonly KeyRange[] = isEmpty(range) ? [] : covered;
    for (const earlier of mayOverlap) uncovered = uncovered.flatMap((part) => subtractRange(part, earlier));

    this.count += 1;
    this.#ranges.push(...covered);
    if (deletesOneKey) this.#singleKeys.add(key);
    else this.#multiKeyRanges.push(...covered);
    return uncovered.map((part) =>
      deletesOneKey ? { type: 'delete', key: deletion.key } : { type: 'delete-range', ...part },
    );
  }
}

function putOf(put: PutRequest): TxnOperation {
  const { key, value, ignore_value: keepsValue, ignore_lease: keepsLease } = put;
  const operation = { type: 'put', key, value, lease: leaseNumberOf(put.lease) } as const;
  return preservesValueOrLease(put)
    ? { ...operation, keeps: { value: keepsValue, lease: keepsLease } }
    : operation;
}
