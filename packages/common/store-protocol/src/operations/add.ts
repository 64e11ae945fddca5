/**
 * The `add` operation of a transaction: atomically increments the integer stored under a key. This file describes its
 * wire format (`number` is a type number), permissions, JSON form and client builder; see operation.ts.
 */
import { type Bytes, ownedBytes, toInt64 } from './arguments.js';
import { keyCodec } from '../commands/command-fields.js';
import { int64 } from '../commands/int64.js';
import { readInt64, readKey } from '../json/txn-fields.js';
import { readPermission, writePermission } from '../auth/required-permission.js';
import type { OperationDescription, ResultDescription } from './operation.js';

/** Adds to the value, a signed 64-bit decimal integer. The key keeps its lease. An absent key counts as 0. */
export interface Add {
  /** Identifies this kind of operation. */
  readonly type: 'add';
  /** The key of the counter. */
  readonly key: Uint8Array;
  /** The amount to add. It may be negative. */
  readonly delta: bigint;
}

/** The result of `op.add()`. */
export interface AddDone {
  /** Identifies this kind of result. */
  readonly type: 'added';
  /** The counter's new value. */
  readonly value: bigint;
}

const result: ResultDescription<AddDone> = {
  type: 'added',
  number: 2,
  fields: { value: int64('sum') },
  json: ({ value }) => ({ add: value.toString() }),
  hasChanged: () => true,
};

export const add = {
  encodings: [{ number: 2, clusterVersion: 0, fields: { key: keyCodec, delta: int64('delta') } }],
  // The sum reveals the key's previous value, so read permission is required too.
  requiredPermissions: ({ key }) => [readPermission(key), writePermission(key)],
  result,
  json: {
    add: (fields) => {
      const [key, delta] = [readKey(fields), readInt64(fields, 'delta')];
      fields.end('key, delta');
      return { type: 'add', key, delta };
    },
  },
  build: {
    /** Adds to the value, a 64-bit decimal integer. An absent key counts as 0. */
    add: (key: Bytes, delta: number | bigint): Add => ({
      type: 'add',
      key: ownedBytes(key),
      delta: toInt64('delta', delta),
    }),
  },
} satisfies OperationDescription<Add, AddDone>;
