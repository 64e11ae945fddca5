/**
 * The `get` operation, which reads a key within a transaction. This file describes its wire format (`number` is a type
 * number), permissions, JSON form and client builder; see operation.ts.
 */
import { optional } from '@kvd/protocol';
import { type Bytes, ownedBytes } from './arguments.js';
import { keyCodec } from '../commands/command-fields.js';
import type { Entry } from '../commands/base-types.js';
import { entryCodec } from '../commands/entry-codec.js';
import { entryJson } from '../json/entry-json.js';
import { readKey } from '../json/txn-fields.js';
import { readPermission } from '../auth/required-permission.js';
import type { OperationDescription, ResultDescription } from './operation.js';

/** Reads a key. Sees the effects of the earlier operations of its transaction. */
export interface Get {
  /** Identifies this kind of operation. */
  readonly type: 'get';
  /** The key to read. */
  readonly key: Uint8Array;
}

/**
 * The result of a get as it is sent on the wire. The client converts it to its own GetDone.
 *
 * @hidden
 */
export interface GetDone {
  readonly type: 'entry';
  readonly entry: Entry | null;
}

const result: ResultDescription<GetDone> = {
  type: 'entry',
  number: 4,
  fields: { entry: optional(entryCodec) },
  json: ({ entry }) => ({ get: entry === null ? null : entryJson(entry) }),
  hasChanged: () => false,
  bytesHint: ({ entry }) => (entry === null ? 0 : entry.key.length + entry.value.length),
};

export const get = {
  encodings: [{ number: 5, clusterVersion: 0, fields: { key: keyCodec } }],
  requiredPermissions: ({ key }) => [readPermission(key)],
  result,
  json: {
    get: (fields) => {
      const key = readKey(fields);
      fields.end('key');
      return { type: 'get', key };
    },
  },
  build: {
    /** Reads a key, as the earlier operations of the transaction have left it. */
    get: (key: Bytes): Get => ({ type: 'get', key: ownedBytes(key) }),
  },
} satisfies OperationDescription<Get, GetDone>;
