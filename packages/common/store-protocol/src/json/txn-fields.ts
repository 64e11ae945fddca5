/** Parses the JSON fields shared by the conditions and operations of transactions (txn-json.ts). */
import { type JsonObject, KvdError, rejectField } from '@kvd/protocol';
import { checkKey, checkValue } from '../commands/command-fields.js';
import type { LeaseId } from '../commands/base-types.js';
import { parseInt64 } from '../commands/int64.js';
import { KEY_BYTES_MAX } from '../limits.js';
import { prefixEnd } from '../prefix.js';
import { parseLease } from './entry-json.js';

interface Range {
  readonly from: Uint8Array;
  readonly to: Uint8Array;
}

const NOTHING = new Uint8Array(0);

export function readPrefix(fields: JsonObject): Range {
  const from = fields.bytes('prefix');
  // A prefix that is empty by mistake, as from an unset variable, must not delete everything.
  if (from.length === 0)
    rejectField(fields.pathOf('prefix'), 'must not be empty; use the range {"from":""} for all keys');
  if (from.length > KEY_BYTES_MAX) tooLong(fields.pathOf('prefix'), from);
  return { from, to: prefixEnd(from) };
}

export function readRange(fields: JsonObject): Range {
  const bounds = ['from', 'to'].filter((bound) => fields.hasBytes(bound));
  if (bounds.length === 0)
    rejectField(fields.path, 'requires from, to or both; use {"from":""} for all keys');
  const [from = NOTHING, to = NOTHING] = ['from', 'to'].map((bound) => readBound(fields, bound));
  if (bounds.includes('to') && to.length === 0)
    rejectField(fields.pathOf('to'), 'must not be empty; omit it for no upper bound');
  return { from, to };
}

function readBound(fields: JsonObject, name: string): Uint8Array {
  if (!fields.hasBytes(name)) return NOTHING;
  const bound = fields.bytes(name);
  if (bound.length > KEY_BYTES_MAX) tooLong(fields.pathOf(name), bound);
  return bound;
}

function tooLong(path: string, bytes: Uint8Array): never {
  throw new KvdError('KVD_TOO_LARGE', `${path}: ${bytes.length} bytes, at most ${KEY_BYTES_MAX} allowed`);
}

export function readKey(fields: JsonObject): Uint8Array {
  const key = fields.bytes('key');
  fields.validate('key', () => checkKey(key));
  return key;
}

export function readValue(fields: JsonObject): Uint8Array {
  const value = fields.bytes('value');
  fields.validate('value', () => checkValue(value));
  return value;
}

/** The id of a lease, as text or as a number. */
export function readLease(fields: JsonObject): LeaseId {
  const input = fields.take('lease');
  const lease = typeof input === 'string' || typeof input === 'number' ? parseLease(String(input)) : null;
  return lease ?? rejectField(fields.pathOf('lease'), 'must be a lease id, as returned by grant');
}

/** A signed 64-bit integer, as a string or a number. */
export function readInt64(fields: JsonObject, name: string): bigint {
  const input = fields.take(name);
  const isExact = typeof input === 'string' || Number.isSafeInteger(input);
  const number = isExact ? parseInt64(String(input)) : null;
  return (
    number ?? rejectField(fields.pathOf(name), 'must be a 64-bit integer, written as a string above 2^53')
  );
}
