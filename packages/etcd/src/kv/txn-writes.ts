/**
 * Translates the puts and deletions of an etcd transaction into the operations of a native kvd transaction.
 *
 * etcd allows deletions to overlap, but kvd allows only one change per key. So keys covered by an earlier deletion are
 * cut out of later ones: after deleting [b, c), a deletion of [a, d) becomes two operations, [a, b) and [c, d).
 */
import { ETCD_COMPAT_VERSION, type TxnOperation, type TxnOperationResult } from '@kvd/protocol';
import type { PutRequest, RequestOp } from '../codec/kv-messages.js';
import type { Caller } from '../ports.js';
import { leaseNumberOf } from '../services/id-mapping.js';
import { isEmpty, isSingleKey, type KeyRange, rangeOf, subtractRange } from './ranges.js';

export function preservesValueOrLease(put: PutRequest): boolean {
  return put.ignore_value || put.ignore_lease;
}

/**
 * True if the put has `ignore_value` or `ignore_lease`, and the cluster is too old to apply those flags itself. The key
 * must then be read first.
 */
export function mustReadBeforePut({ ports }: Caller, put: PutRequest): boolean {
  // `level` is the cluster version.
  return preservesValueOrLease(put) && ports.replica.status().level < ETCD_COMPAT_VERSION;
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

/** Translates one branch. `preservedValues` holds the values that were read for `mustReadBeforePut()` puts. */
export function writesOf(
  requests: readonly RequestOp[],
  preservedValues?: ReadonlyMap<PutRequest, Uint8Array>,
): TxnWrites {
  const operations: TxnOperation[] = [];
  /** For each operation, the index in `deletedRanges` of the etcd deletion that it belongs to, or NOT_A_DELETION. */
  const deletionIndexes: number[] = [];
  /** The range of each etcd deletion so far, in order. The next two variables divide them by kind. */
  const deletedRanges: KeyRange[] = [];
  /** The keys of single-key deletions. There are often many, so they are looked up here, not compared pairwise. */
  const deletedKeys = new Set<string>();
  const deletedMultiKeyRanges: KeyRange[] = [];
  for (const { request_put: put, request_delete_range: deletion } of requests) {
    if (put !== null) {
      operations.push(putOf(put, preservedValues?.get(put)));
      deletionIndexes.push(NOT_A_DELETION);
    } else if (deletion !== null) {
      const range = rangeOf(deletion);
      const deletesOneKey = isSingleKey(deletion);
      const key = deletion.key.toString('latin1');
      // The earlier deletions that may overlap this one. A key not yet in `deletedKeys` can only overlap a wider range.
      const earlierDeletions = deletesOneKey && !deletedKeys.has(key) ? deletedMultiKeyRanges : deletedRanges;
      const uncoveredRanges = earlierDeletions.reduce<readonly KeyRange[]>(
        (remaining, earlierRange) => remaining.flatMap((uncovered) => subtractRange(uncovered, earlierRange)),
        isEmpty(range) ? [] : [range],
      );
      for (const uncovered of uncoveredRanges) {
        operations.push(
          deletesOneKey ? { type: 'delete', key: deletion.key } : { type: 'delete-range', ...uncovered },
        );
        deletionIndexes.push(deletedRanges.length);
      }
      deletedRanges.push(range);
      if (deletesOneKey) deletedKeys.add(key);
      else deletedMultiKeyRanges.push(range);
    }
  }
  return {
    operations,
    outcomeOf: (results) => {
      const deleted = deletedRanges.map(() => 0);
      for (const [i, result] of results.entries())
        if (result.type === 'deleted')
          deleted[deletionIndexes[i] ?? 0] = (deleted[deletionIndexes[i] ?? 0] ?? 0) + result.deleted;
      return {
        changed: deletionIndexes.includes(NOT_A_DELETION) || deleted.some((count) => count > 0),
        deleted,
      };
    },
  };
}

function putOf(put: PutRequest, preservedValue: Uint8Array | undefined): TxnOperation {
  const { key, value, ignore_value: keepsValue, ignore_lease: keepsLease } = put;
  const operation = { type: 'put', key, value, lease: leaseNumberOf(put.lease) } as const;
  // In an old cluster the key was read first, and its value is written again. A newer one applies `keeps` itself.
  if (preservedValue !== undefined)
    return {
      ...operation,
      ...(keepsValue && { value: preservedValue }),
      ...(keepsLease && { keepLease: true }),
    };
  return preservesValueOrLease(put)
    ? { ...operation, keeps: { value: keepsValue, lease: keepsLease } }
    : operation;
}
