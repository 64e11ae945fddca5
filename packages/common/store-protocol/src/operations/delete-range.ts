/**
 * The `delete-range` operation of a transaction. This file describes its wire format (`number` is a type number),
 * permissions, JSON forms and client builders; see operation.ts.
 */
import { type Bytes, type RangeOptions, toBytes, toDeleteRange, toRange } from './arguments.js';
import { boundedBytes } from '../commands/command-fields.js';
import { readPrefix, readRange } from '../json/txn-fields.js';
import { KEY_BYTES_MAX } from '../limits.js';
import { rangePermission } from '../auth/required-permission.js';
import { type DeleteDone, deletedResult } from './delete.js';
import type { OperationDescription } from './operation.js';

/** Deletes the keys of a range. */
export interface DeleteRange {
  /** Identifies this kind of operation. */
  readonly type: 'delete-range';
  /** The first key of the range (inclusive). */
  readonly from: Uint8Array;
  /** The end of the range (exclusive). If it is empty, there is no upper bound. */
  readonly to: Uint8Array;
}

export const rangeDeletion = {
  encodings: [
    {
      number: 4,
      clusterVersion: 0,
      fields: { from: boundedBytes('from', KEY_BYTES_MAX), to: boundedBytes('to', KEY_BYTES_MAX) },
    },
  ],
  requiredPermissions: (operation) => [rangePermission('write', operation)],
  result: deletedResult,
  json: {
    deletePrefix: (fields) => {
      const keys = readPrefix(fields);
      fields.end('prefix');
      return { type: 'delete-range', ...keys };
    },
    deleteRange: (fields) => {
      const keys = readRange(fields);
      fields.end('from, to');
      return { type: 'delete-range', ...keys };
    },
  },
  build: {
    /**
     * Deletes the keys of a range. Those below `kvd/` are spared, unless the range lies entirely there. LIMITS.md gives the maximum number of range
     * deletions in a branch.
     */
    deleteRange: (keys: RangeOptions): DeleteRange => ({ type: 'delete-range', ...toDeleteRange(keys) }),
    /** Deletes all keys that begin with `prefix`. Those below `kvd/` are spared, unless the prefix begins with that. */
    deletePrefix: (prefix: Bytes): DeleteRange => ({
      type: 'delete-range',
      ...toRange({ prefix: toBytes(prefix, 'prefix') }),
    }),
  },
} satisfies OperationDescription<DeleteRange, DeleteDone>;
