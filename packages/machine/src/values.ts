/** Encodes commands and results as MessagePack, and refuses the values that would not arrive as they were sent. */
import { isDate, isUint8Array } from 'node:util/types';
import { KvdError, VALUE_BYTES_MAX } from '@kvd/protocol/base';
import { Decoder, Encoder } from '@msgpack/msgpack';

const DEPTH_MAX = 100;

const encoder = new Encoder({ useBigInt64: true, ignoreUndefined: true, maxDepth: DEPTH_MAX });
const decoder = new Decoder({ useBigInt64: true });

/**
 * `what` names the value in errors. As in JSON, `undefined` is omitted from objects, and is null elsewhere.
 * @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE
 */
export function encodeValue(value: unknown, what = 'the command'): Uint8Array {
  const problem = problemIn(value, 1);
  if (problem !== null)
    throw new KvdError('KVD_BAD_REQUEST', `${what} contains ${problem}, which MessagePack cannot carry`);
  const bytes = encoder.encodeSharedRef(value);
  if (bytes.length > VALUE_BYTES_MAX)
    throw new KvdError(
      'KVD_TOO_LARGE',
      `${what} has ${bytes.length} bytes, and the limit is ${VALUE_BYTES_MAX}`,
    );
  return Buffer.from(bytes);
}

/** The value shares no memory with `bytes`, so an application may keep or change it. */
export function decodeValue(bytes: Uint8Array): unknown {
  return withOwnBytes(decoder.decode(bytes));
}

function withOwnBytes(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value;
  if (isUint8Array(value)) return new Uint8Array(value);
  if (Array.isArray(value)) return value.map(withOwnBytes);
  const fields = value as Record<string, unknown>;
  for (const name of Object.keys(fields))
    if (typeof fields[name] === 'object') fields[name] = withOwnBytes(fields[name]);
  return value;
}

/** Describes a part of the value that cannot be encoded, or returns null. */
function problemIn(value: unknown, depth: number): string | null {
  if (depth > DEPTH_MAX) return `a cycle, or more than ${DEPTH_MAX} levels`;
  if (typeof value === 'function' || typeof value === 'symbol') return `a ${typeof value}`;
  if (typeof value === 'bigint')
    return value >= -(2n ** 63n) && value < 2n ** 64n ? null : 'a bigint of more than 64 bits';
  if (typeof value !== 'object' || value === null || isUint8Array(value)) return null;
  if (isDate(value)) return Number.isNaN(value.getTime()) ? 'an invalid Date' : null;
  // The encoder would turn a Map, a Set or an Error into an empty object.
  const tag = Object.prototype.toString.call(value);
  if (tag !== '[object Object]' && tag !== '[object Array]')
    return `an instance of ${tag.slice('[object '.length, -1)}`;
  if (Object.hasOwn(value, '__proto__')) return 'a field named __proto__';
  for (const item of Object.values(value)) {
    const problem = problemIn(item, depth + 1);
    if (problem !== null) return problem;
  }
  return null;
}
