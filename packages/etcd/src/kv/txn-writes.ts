/**
 * Translates the writes of an etcd transaction into kvd operations. kvd allows only one change per key, so keys covered
 * by an earlier deletion are excluded from later ones.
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
 * True if the put keeps its key's value or lease, and not all members support that natively, so the key must be read
 * first.
 */
export function mustReadBeforePut({ ports }: Caller, put: PutRequest): boolean {
  // `level` is the cluster version.
  return preservesValueOrLease(put) && ports.replica.status().level < ETCD_COMPAT_VERSION;
}

interface TxnWrites {
  readonly operations: readonly TxnOperation[];
  /** Reads the results of these operations. */
  outcomeOf(results: readonly TxnOperationResult[]): {
    readonly changed: boolean;
    readonly deleted: readonly number[];
  };
}

/** `preservedValues` holds the values read for puts that keep the key's value or lease. */
export function writesOf(
  requests: readonly RequestOp[],
  preservedValues?: ReadonlyMap<PutRequest, Uint8Array>,
): TxnWrites {
  const operations: TxnOperation[] = [];
  /** For each operation, the index of the deletion that it belongs to, or -1 for a put. */
  const deletionIndexes: number[] = [];
  const deletedRanges: KeyRange[] = [];
  /** Keys that were deleted one by one. There are often many, so they are not compared with each other. */
  const deletedKeys = new Set<string>();
  const deletedMultiKeyRanges: KeyRange[] = [];
  for (const { request_put: put, request_delete_range: deletion } of requests) {
    if (put !== null) {
      operations.push(putOf(put, preservedValues?.get(put)));
      deletionIndexes.push(-1);
    } else if (deletion !== null) {
      const range = rangeOf(deletion);
      const isKey = isSingleKey(deletion);
      const key = deletion.key.toString('latin1');
      const earlier = isKey && !deletedKeys.has(key) ? deletedMultiKeyRanges : deletedRanges;
      const parts = earlier.reduce<readonly KeyRange[]>(
        (remaining, each) => remaining.flatMap((part) => subtractRange(part, each)),
        isEmpty(range) ? [] : [range],
      );
      for (const part of parts) {
        operations.push(isKey ? { type: 'delete', key: deletion.key } : { type: 'delete-range', ...part });
        deletionIndexes.push(deletedRanges.length);
      }
      deletedRanges.push(range);
      if (isKey) deletedKeys.add(key);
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
      return { changed: deletionIndexes.includes(-1) || deleted.some((count) => count > 0), deleted };
    },
  };
}

function putOf(put: PutRequest, preservedValue: Uint8Array | undefined): TxnOperation {
  const { key, value, ignore_value: keepsValue, ignore_lease: keepsLease } = put;
  const operation = { type: 'put', key, value, lease: leaseNumberOf(put.lease) } as const;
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
