/**
 * The `put` operation of a transaction. This file describes its wire formats (`number` is a type number), permissions,
 * JSON form and client builder; see operation.ts. There are six wire formats: the original, and five that later
 * cluster versions added for `keepLease`, `keeps`, `ttlMs`, `expiresMs` and `copyOf`. The last argument of each
 * `codec()` is its number of fields.
 */
import { bool, codec, type Codec, KvdError, optional, record, rejectField, typed, uint } from '@kvd/protocol';
import { checkKeepLease, checkLease, checkOptions, type Bytes, ownedBytes } from './arguments.js';
import { keyCodec, valueCodec } from '../commands/command-fields.js';
import { versionOf } from '../capabilities.js';
import type { LeaseId } from '../commands/base-types.js';
import { readKey, readLease, readValue } from '../json/txn-fields.js';
import { EXPIRES_MS_MAX, KEY_TTL_MS_MAX } from '../limits.js';
import { hasSystemPrefix } from '../system-keyspace.js';
import { leasePermissions, writePermission } from '../auth/required-permission.js';
import type { OperationDescription, ResultDescription } from './operation.js';

/** Stores a value under a key. */
export interface Put {
  /** Identifies this kind of operation. */
  readonly type: 'put';
  /** The key to write. */
  readonly key: Uint8Array;
  /** The value to store. */
  readonly value: Uint8Array;
  /** The lease to attach the key to. 0 detaches the key from any lease, unless `keepLease` is set. */
  readonly lease: LeaseId;
  /** If set, the key keeps its current lease, or its expiry time. */
  readonly keepLease?: true;
  /**
   * etcd's `ignore_value` and `ignore_lease`: which of the two the key keeps unchanged. If set, the key must exist
   * (KVD_NOT_FOUND). Only etcd clients use this.
   */
  readonly keeps?: KeptFields;
  /** The key's time to live (TTL) in milliseconds. It cannot be combined with a lease or with `keepLease`. */
  readonly ttlMs?: number;
  /** Instead of `ttlMs`: when the key expires, in milliseconds since 1970. */
  readonly expiresMs?: number;
  /**
   * @internal Marks the value as a copy of an earlier one. The transaction fails with KVD_CONDITION_FALSE if that value
   * has been erased (rule E5). `revision` wrote the original. `copiedMs` is when the copy was taken, if it comes from
   * another cluster, whose revisions alone do not tell which erasures came later.
   */
  readonly copyOf?: { readonly revision: number; readonly copiedMs: number | null };
}

/** The fields of an existing key that a put leaves unchanged. */
interface KeptFields {
  /** True if the key keeps its value. */
  readonly value: boolean;
  /** True if the key keeps its lease. */
  readonly lease: boolean;
}

/** The result of `op.put()`. */
export interface PutDone {
  /** Identifies this kind of result. */
  readonly type: 'put';
}

const result: ResultDescription<PutDone> = {
  type: 'put',
  number: 1,
  fields: {},
  json: () => ({ put: true }),
  hasChanged: () => true,
};

const keepLeaseCodec: Codec<Put> = codec(
  (out, { key, value, lease }) => {
    if (lease !== 0) throw new KvdError('KVD_BAD_REQUEST', 'lease and keepLease cannot be combined');
    keyCodec.write(out, key);
    valueCodec.write(out, value);
  },
  (reader) => {
    const [key, value] = [keyCodec.read(reader), valueCodec.read(reader)];
    return { type: 'put', key, value, lease: 0, keepLease: true };
  },
  2,
);

const plainPutCodec: Codec<Put> = codec(
  (out, { key, value, lease }) => {
    keyCodec.write(out, key);
    valueCodec.write(out, value);
    out.uint(lease);
  },
  (reader) => ({
    type: 'put',
    key: keyCodec.read(reader),
    value: valueCodec.read(reader),
    lease: reader.readUint('lease'),
  }),
  3,
);

const keptFieldsCodec = typed<Put & { readonly keeps: KeptFields }>('put', {
  key: keyCodec,
  value: valueCodec,
  lease: uint('lease'),
  keeps: record<KeptFields>('keeps', { value: bool('value'), lease: bool('lease') }),
});

/** The two fields with which a put can make its key expire, and their highest values. */
const EXPIRY_FIELD_MAX = { ttlMs: KEY_TTL_MS_MAX, expiresMs: EXPIRES_MS_MAX } as const;
type ExpiryField = keyof typeof EXPIRY_FIELD_MAX;
const EXPIRY_FIELDS: readonly ExpiryField[] = ['ttlMs', 'expiresMs'];

/**
 * Validates a put that has a TTL or an expiry time, and returns that field. Locks, queues and journals rely on their
 * keys to stay until they are deleted, so the system keyspace is excluded.
 */
function checkedExpiryOf(operation: Put, field: ExpiryField): number {
  const { key, lease, keepLease, keeps, ttlMs, expiresMs } = operation;
  const ms = operation[field];
  const max = EXPIRY_FIELD_MAX[field];
  if (ms === undefined || !Number.isInteger(ms) || ms < 1 || ms > max) {
    const given = typeof ms === 'string' ? `the string '${String(ms)}'` : String(ms);
    throw new KvdError('KVD_BAD_REQUEST', `${field} must be an integer from 1 to ${max}, not ${given}`);
  }
  if (ttlMs !== undefined && expiresMs !== undefined)
    throw new KvdError('KVD_BAD_REQUEST', 'ttlMs and expiresMs cannot be combined');
  if (lease !== 0 || keepLease === true || keeps !== undefined)
    throw new KvdError('KVD_BAD_REQUEST', 'a TTL cannot be combined with lease or keepLease');
  if (hasSystemPrefix(key))
    throw new KvdError('KVD_BAD_REQUEST', 'a key below kvd/ cannot have a TTL; attach it to a lease instead');
  return ms;
}

/** A put that is still being built. */
type NewPut = Put & { [Field in ExpiryField]?: number };

/**
 * Sets the field, unless `ms` is undefined, and returns the put. It makes no copy, because V8 gives each copy that is
 * spread and then extended a hidden class of its own, which slows down all the code that reads it.
 */
function withExpiry(operation: NewPut, field: ExpiryField, ms: number | undefined): Put {
  if (ms === undefined) return operation;
  operation[field] = ms;
  checkedExpiryOf(operation, field);
  return operation;
}

function expiringPutCodec(field: ExpiryField): Codec<Put> {
  return codec(
    (out, operation) => {
      keyCodec.write(out, operation.key);
      valueCodec.write(out, operation.value);
      out.uint(checkedExpiryOf(operation, field));
    },
    (reader) => {
      const [key, value] = [keyCodec.read(reader), valueCodec.read(reader)];
      return withExpiry({ type: 'put', key, value, lease: 0 }, field, reader.readUint(field));
    },
    3,
  );
}

const optionalExpiry = optional(uint('expiresMs'));
const copyOfCodec = record('original', {
  revision: uint('revision'),
  copiedMs: optional(uint('time of the copy')),
});

const copyingPutCodec: Codec<Put> = codec(
  (out, operation) => {
    const { copyOf, keepLease, keeps, ttlMs, expiresMs } = operation;
    if (!copyOf || (keepLease ?? keeps ?? ttlMs) !== undefined)
      throw new KvdError('KVD_BAD_REQUEST', 'copyOf can be combined only with lease or expiresMs');
    plainPutCodec.write(out, operation);
    optionalExpiry.write(out, expiresMs === undefined ? null : checkedExpiryOf(operation, 'expiresMs'));
    copyOfCodec.write(out, copyOf);
  },
  (reader) => ({
    ...withExpiry(plainPutCodec.read(reader), 'expiresMs', optionalExpiry.read(reader) ?? undefined),
    copyOf: copyOfCodec.read(reader),
  }),
  5,
);

export const put = {
  encodings: [
    {
      number: 20,
      clusterVersion: versionOf('erasure-guards'),
      fields: copyingPutCodec,
      matches: (operation) => operation.copyOf !== undefined,
    },
    {
      number: 12,
      clusterVersion: versionOf('expiring-keys'),
      fields: expiringPutCodec('ttlMs'),
      matches: ({ ttlMs }) => ttlMs !== undefined,
    },
    {
      number: 13,
      clusterVersion: versionOf('expiring-keys'),
      fields: expiringPutCodec('expiresMs'),
      matches: ({ expiresMs }) => expiresMs !== undefined,
    },
    {
      number: 11,
      clusterVersion: versionOf('etcd-compat'),
      fields: keptFieldsCodec as Codec<Put>,
      matches: ({ keeps }) => keeps !== undefined,
    },
    {
      number: 6,
      clusterVersion: versionOf('keep-lease'),
      fields: keepLeaseCodec,
      matches: ({ keepLease }) => keepLease === true,
    },
    { number: 1, clusterVersion: 0, fields: plainPutCodec },
  ],
  requiredPermissions: ({ key, lease }) => [writePermission(key), ...leasePermissions(lease)],
  result,
  json: {
    put: (fields) => {
      const key = readKey(fields);
      const value = readValue(fields);
      const lease = fields.has('lease') ? readLease(fields) : 0;
      const keepLease = fields.take('keepLease') ?? false;
      if (typeof keepLease !== 'boolean') rejectField(fields.pathOf('keepLease'), 'must be true or false');
      if (keepLease && lease !== 0) rejectField(fields.pathOf('keepLease'), 'cannot be combined with lease');
      let operation: Put = { type: 'put', key, value, lease, ...(keepLease === true && { keepLease }) };
      for (const field of EXPIRY_FIELDS) {
        const ms = fields.take(field) ?? undefined;
        if (ms === undefined) continue;
        if (typeof ms !== 'number')
          return rejectField(fields.pathOf(field), 'must be a number of milliseconds');
        operation = { ...operation, [field]: ms };
        fields.validate(field, () => checkedExpiryOf(operation, field));
      }
      fields.end('key, value, lease, keepLease, ttlMs, expiresMs');
      return operation;
    },
  },
  build: {
    /**
     * Stores a value. `lease` is the id of the lease to attach the key to. Default: none, or the key's current lease if
     * `keepLease` is set. With `ttlMs`, the key expires after that many milliseconds, and with `expiresMs` at that time
     * (ms since 1970); it then has no lease. Any other put removes the key's expiry time, unless `keepLease` is set.
     */
    put: (
      key: Bytes,
      value: Bytes,
      options?: {
        readonly lease?: number;
        readonly keepLease?: boolean;
        readonly ttlMs?: number;
        readonly expiresMs?: number | undefined;
      },
    ): Put => {
      checkOptions(options, ['lease', 'keepLease', 'ttlMs', 'expiresMs']);
      const operation: Put = {
        type: 'put',
        key: ownedBytes(key),
        value: ownedBytes(value, 'value'),
        lease: options?.lease === undefined ? 0 : checkLease(options.lease),
        ...(checkKeepLease(options?.keepLease, options?.lease) && { keepLease: true }),
      };
      return withExpiry(withExpiry(operation, 'ttlMs', options?.ttlMs), 'expiresMs', options?.expiresMs);
    },
  },
} satisfies OperationDescription<Put, PutDone>;
