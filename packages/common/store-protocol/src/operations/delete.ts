/**
 * The `delete` operation of a transaction. This file describes its wire format (`number` is a type number),
 * permissions, JSON form and client builder; see operation.ts.
 */
import { uint } from '@kvd/protocol';
import { type Bytes, ownedBytes } from './arguments.js';
import { keyCodec } from '../commands/command-fields.js';
import { readKey } from '../json/txn-fields.js';
import { writePermission } from '../auth/required-permission.js';
import type { OperationDescription, ResultDescription } from './operation.js';

/** Deletes one key. */
export interface Delete {
  /** Identifies this kind of operation. */
  readonly type: 'delete';
  /** The key to delete. */
  readonly key: Uint8Array;
}

/** The result of `op.delete()`, `op.deleteRange()` and `op.deletePrefix()`. */
export interface DeleteDone {
  /** Identifies this kind of result. */
  readonly type: 'deleted';
  /** The number of keys deleted. */
  readonly deleted: number;
}

export const deletedResult: ResultDescription<DeleteDone> = {
  type: 'deleted',
  number: 3,
  fields: { deleted: uint('deleted') },
  json: ({ deleted }) => ({ deleted }),
  hasChanged: ({ deleted }) => deleted > 0,
};

export const deletion = {
  encodings: [{ number: 3, clusterVersion: 0, fields: { key: keyCodec } }],
  requiredPermissions: ({ key }) => [writePermission(key)],
  result: deletedResult,
  json: {
    delete: (fields) => {
      const key = readKey(fields);
      fields.end('key');
      return { type: 'delete', key };
    },
  },
  build: {
    /** Deletes a key. It is not an error if the key does not exist; the result's `deleted` is then 0. */
    delete: (key: Bytes): Delete => ({ type: 'delete', key: ownedBytes(key) }),
  },
} satisfies OperationDescription<Delete, DeleteDone>;
