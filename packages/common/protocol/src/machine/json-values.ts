/** The values of commands and results as JSON, for HTTP and `kvctl log`. */
import { isUint8Array } from 'node:util/types';
import { KvdError } from '../errors.js';
import { messageOf } from '../text/error-text.js';
import { Rejection, storableCopyOf } from './rejection.js';
import { checkJsonDepth } from './values.js';

/** Every integer beyond 2^53 has at least 16 digits, and every number beyond a double's range has those or such an exponent. */
const MAY_BE_TOO_LARGE = /\d{16}|\d[eE]\+?\d{3}/;

/** It refuses a number that JSON.parse() would silently change. @throws KvdError KVD_BAD_REQUEST */
export function parseJsonValue(text: string, what: string): unknown {
  checkJsonDepth(text, what);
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
  return JSON.stringify(withJsonTypes(value ?? null));
}

/** What the JSON of an error has from the Rejection that has caused it. Its own `code` becomes `rejectionCode`. */
export function rejectionFieldsOf({ cause }: Error): object {
  if (!(cause instanceof Rejection)) return {};
  // The first attempt of a command gets the machine's own Rejection, whose fields may be anything.
  const fields = withJsonTypes(Object.fromEntries(Object.entries(storableCopyOf(cause))));
  const { code, message: _message, name, ...others } = fields as Readonly<Record<string, unknown>>;
  return { ...(name !== 'Rejection' && { name }), ...others, rejectionCode: code };
}

/**
 * Copies only what it has to change. A replacer would disable the fast path of JSON.stringify(), and would get a Buffer only after
 * its toJSON() had made an array of all its bytes.
 */
function withJsonTypes(value: unknown): unknown {
  if (typeof value === 'number') return Number.isFinite(value) ? value : String(value);
  if (typeof value === 'bigint') return String(value);
  if (typeof value !== 'object' || value === null) return value;
  if (isUint8Array(value))
    return Buffer.from(value.buffer, value.byteOffset, value.length).toString('base64');
  if (Array.isArray(value)) return value.map(withJsonTypes);
  const fields = value as Readonly<Record<string, unknown>>;
  let copy: Record<string, unknown> | null = null;
  for (const name of Object.keys(fields)) {
    const field = withJsonTypes(fields[name]);
    if (field !== fields[name]) (copy ??= { ...fields })[name] = field;
  }
  return copy ?? value;
}
