/** The values of commands and results as JSON, for HTTP and `kvctl log`. */
import { isUint8Array } from 'node:util/types';
import { KvdError } from '../errors.js';
import { messageOf } from '../text/error-text.js';

/** Every integer beyond 2^53 has at least 16 digits, and every number beyond a double's range has those or such an exponent. */
const MAY_BE_TOO_LARGE = /\d{16}|\d[eE]\+?\d{3}/;

/** It refuses a number that JSON.parse() would silently change. @throws KvdError KVD_BAD_REQUEST */
export function parseJsonValue(text: string, what: string): unknown {
  try {
    return JSON.parse(text, MAY_BE_TOO_LARGE.test(text) ? checkNumber : undefined);
  } catch (error) {
    throw new KvdError('KVD_BAD_REQUEST', `${what} is not valid JSON: ${messageOf(error)}`);
  }
}

function checkNumber(
  _name: string,
  value: unknown,
  { source = '' }: { readonly source?: string } = {},
): unknown {
  if (
    typeof value !== 'number' ||
    (/^-?\d+$/.test(source) ? Number.isSafeInteger(value) : Number.isFinite(value))
  )
    return value;
  throw new RangeError(`${source.slice(0, 40)} is too large for a number; send it as a string`);
}

/** Bytes become base64, a Date has its ISO form, and a bigint, NaN and an infinity become strings. `undefined` is null. */
export function valueToJson(value: unknown): string {
  return JSON.stringify(value ?? null, replace);
}

function replace(this: Readonly<Record<string, unknown>>, name: string, converted: unknown): unknown {
  if (typeof converted === 'number') return Number.isFinite(converted) ? converted : String(converted);
  if (typeof converted === 'bigint') return String(converted);
  // `converted` is what a Buffer's toJSON() has returned.
  const value = this[name];
  return isUint8Array(value)
    ? Buffer.from(value.buffer, value.byteOffset, value.length).toString('base64')
    : converted;
}
