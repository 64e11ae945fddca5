/** How `apply()` refuses a command. A Rejection is copied to bytes and back, so that the retry of a command gets the same one as the first attempt. */
import { recognizeAcrossCopies } from '../copies.js';
import { isError, messageOf } from '../text/error-text.js';
import { decodeValue, encodeValue } from './values.js';

/**
 * Thrown by `apply()` to refuse a command. `submit()` then fails with KVD_REJECTED, the same message, and the Rejection as
 * its `cause`. A retry with the same `id` gets a copy: a Rejection with the same name, message, cause and fields, as far
 * as a result could hold them. So tell your subclasses apart by a field, and not with `instanceof`.
 */
export class Rejection extends Error {
  static {
    recognizeAcrossCopies(this, 'Rejection');
  }

  /** Always `Rejection`. */
  override readonly name = 'Rejection';
}

/** It also ends a cycle of causes. */
const CAUSES_MAX = 8;

interface StoredError {
  readonly name: string;
  readonly message: string;
  /** Its own enumerable fields, as far as a result could hold them. */
  readonly fields: Readonly<Record<string, unknown>>;
  readonly cause?: { readonly error: StoredError } | { readonly value: unknown };
}

/** Returns null if it is larger than a result may be, or if one of its getters throws. */
export function encodeRejection(rejection: Error): Uint8Array | null {
  try {
    return encodeValue(toStored(rejection, 0));
  } catch {
    return null;
  }
}

export function decodeRejection(bytes: Uint8Array): Error {
  return fromStored(decodeValue(bytes) as StoredError, Rejection);
}

/** The Rejection as a retry gets it, with only the fields that a result could hold. It never throws. */
export function storableCopyOf(rejection: Error): Error {
  const bytes = encodeRejection(rejection);
  return bytes === null ? new Rejection() : decodeRejection(bytes);
}

function toStored(error: Error, depth: number): StoredError {
  const fields = Object.entries(error).filter(([name, value]) => isEncodable({ [name]: value }));
  const stored = { name: String(error.name), message: messageOf(error), fields: Object.fromEntries(fields) };
  const { cause } = error;
  if (cause === undefined || depth >= CAUSES_MAX) return stored;
  if (isError(cause)) return { ...stored, cause: { error: toStored(cause, depth + 1) } };
  return isEncodable(cause) ? { ...stored, cause: { value: cause } } : stored;
}

function fromStored(
  { name, message, fields, cause }: StoredError,
  Class: typeof Rejection | typeof Error,
): Error {
  const options = cause && { cause: 'error' in cause ? fromStored(cause.error, Error) : cause.value };
  const error = Object.assign(new Class(message, options), fields);
  if (error.name !== name)
    Object.defineProperty(error, 'name', { value: name, writable: true, configurable: true });
  return error;
}

function isEncodable(value: unknown): boolean {
  try {
    encodeValue(value);
    return true;
  } catch {
    return false;
  }
}
