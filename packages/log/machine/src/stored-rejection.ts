/** Copies a Rejection to bytes and back, so that the retry of a command gets the same one as the first attempt. */
import { isError, messageOf } from '@kvd/protocol';
import { Rejection } from './machine.js';
import { decodeValue, encodeValue } from './values.js';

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
