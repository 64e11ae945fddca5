/**
 * Translates the writes of an etcd transaction into kvd operations. kvd allows only one change per key, so keys covered
 * by an earlier deletion are excluded from later ones.
 */
import { ETCD_LEVEL, type TxnOperation, type TxnOperationResult } from '@kvd/protocol';
import type { PutRequest, RequestOp } from '../codec/kv-messages.js';
import type { Caller } from '../ports.js';
import { leaseNumberOf } from '../services/id-mapping.js';
import { isEmpty, isOneKey, type KeyRange, rangeOf, without } from './ranges.js';

export function keepsSomething(put: PutRequest): boolean {
  return put.ignore_value || put.ignore_lease;
}

/**
 * True if the put keeps its key's value or lease, and not all members support that natively, so the key must be read
 * first.
 */
export function readsToKeep({ ports }: Caller, put: PutRequest): boolean {
  return keepsSomething(put) && ports.replica.status().level < ETCD_LEVEL;
}

interface Writes {
  readonly operations: readonly TxnOperation[];
  /** Reads the results of these operations. */
  outcomeOf(results: readonly TxnOperationResult[]): {
    readonly changed: boolean;
    readonly deleted: readonly number[];
  };
}

/** `kept` holds the values read for puts that keep the key's value or lease. */
export function writesOf(requests: readonly RequestOp[], kept?: ReadonlyMap<PutRequest, Uint8Array>): Writes {
  const operations: TxnOperation[] = [];
  /** For each operation, the index of the deletion that it belongs to, or -1 for a put. */
  const owners: number[] = [];
  const taken: KeyRange[] = [];
  /** Keys that were deleted one by one. There are often many, so they are not compared with each other. */
  const takenKeys = new Set<string>();
  const takenRanges: KeyRange[] = [];
  for (const { request_put: put, request_delete_range: deletion } of requests) {
    if (put !== null) {
      operations.push(putOf(put, kept?.get(put)));
      owners.push(-1);
    } else if (deletion !== null) {
      const range = rangeOf(deletion);
      const isKey = isOneKey(deletion);
      const key = deletion.key.toString('latin1');
      const earlier = isKey && !takenKeys.has(key) ? takenRanges : taken;
      const parts = earlier.reduce<readonly KeyRange[]>(
        (left, each) => left.flatMap((part) => without(part, each)),
        isEmpty(range) ? [] : [range],
      );
      for (const part of parts) {
        operations.push(isKey ? { type: 'delete', key: deletion.key } : { type: 'delete-range', ...part });
        owners.push(taken.length);
      }
      taken.push(range);
      if (isKey) takenKeys.add(key);
      else takenRanges.push(range);
    }
  }
  return {
    operations,
    outcomeOf: (results) => {
      const deleted = taken.map(() => 0);
      for (const [i, result] of results.entries())
        if (result.type === 'deleted')
          deleted[owners[i] ?? 0] = (deleted[owners[i] ?? 0] ?? 0) + result.deleted;
      return { changed: owners.includes(-1) || deleted.some((count) => count > 0), deleted };
    },
  };
}

function putOf(put: PutRequest, read: Uint8Array | undefined): TxnOperation {
  const { key, value, ignore_value: keepsValue, ignore_lease: keepsLease } = put;
  const operation = { type: 'put', key, value, lease: leaseNumberOf(put.lease) } as const;
  if (read !== undefined)
    return { ...operation, ...(keepsValue && { value: read }), ...(keepsLease && { keepLease: true }) };
  return keepsSomething(put) ? { ...operation, keeps: { value: keepsValue, lease: keepsLease } } : operation;
}
