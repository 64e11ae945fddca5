/**
 * Validates and converts the arguments that applications pass to the client API: keys and values as text or bytes,
 * ranges, options and numbers. No I/O.
 */
import { KvdError } from '@kvd/protocol';
import { isUint8Array } from 'node:util/types';
import type { LeaseId } from '../commands/base-types.js';
import { KEY_BYTES_MAX, RANGE_END_BYTES_MAX } from '../limits.js';
import { prefixEnd } from '../prefix.js';

/** A key or a value: text, which is encoded as UTF-8, or bytes. */
export type Bytes = string | Uint8Array;

/** A key range: the keys that match all given fields. With no fields, every key. */
export interface RangeOptions {
  /** Only keys that begin with this prefix. */
  readonly prefix?: Bytes;
  /** The first key of the range (inclusive). Default: no lower bound. */
  readonly from?: Bytes;
  /** The end of the range (exclusive). Default: no upper bound. */
  readonly to?: Bytes;
}

/** Keys k with from <= k < to. An empty `to` means no upper bound. */
export interface KeyRange {
  readonly from: Uint8Array;
  readonly to: Uint8Array;
}

/** Options that are harmless to ignore. Every call accepts them, so an application can reuse one options object. */
const SHARED_OPTIONS: ReadonlySet<string> = new Set([
  'timeoutMs',
  'signal',
  'principal',
  'reason',
  'consistency',
  'maxStalenessMs',
  'inParts',
  'onPart',
  'keysOnly',
  'previous',
  'buffer',
  'progress',
]);
/** Options that restrict what a call does: conditions and bounds. A call that does not support one rejects it. */
const RESTRICTING_OPTIONS: ReadonlySet<string> = new Set([
  'ifUnchanged',
  'ifUnchangedSince',
  'ifAbsent',
  'ifRevision',
  'lease',
  'keepLease',
  'ttlMs',
  'expiresMs',
  'revision',
  'fromRevision',
  'at',
  'dryRun',
  'key',
  'prefix',
  'from',
  'to',
  'limit',
  'reverse',
]);

/** What checkOptions throws. */
export class InvalidOptionError extends KvdError {}

export const RANGE_OPTIONS: readonly string[] = ['prefix', 'from', 'to'];

/**
 * Rejects options that a call would silently ignore although they matter: conditions and bounds that are not in
 * `supported`, and unknown names, which may be misspellings. An unsupported option that is undefined or false counts as
 * not set, except for `ifUnchanged` and `ifRevision`, for which undefined is a condition too.
 *
 * @throws KvdError KVD_BAD_REQUEST
 */
export function checkOptions(options: unknown, supported: readonly string[] = []): void {
  // In a call such as `keys.map(op.get)`, map() passes an index and an array where options would be.
  if (typeof options !== 'object' || Array.isArray(options)) return;
  for (const name in options) {
    if (SHARED_OPTIONS.has(name)) continue;
    if (!RESTRICTING_OPTIONS.has(name))
      throw new InvalidOptionError('KVD_BAD_REQUEST', `there is no option '${name}'`);
    if (supported.includes(name)) continue;
    const value = (options as Record<string, unknown>)[name];
    if ((value !== undefined && value !== false) || name === 'ifUnchanged' || name === 'ifRevision')
      throw new InvalidOptionError(
        'KVD_BAD_REQUEST',
        `this call does not support '${name}'; nothing was done`,
      );
  }
}

/**
 * Returns a Uint8Array as it is, without a copy. `what` names the input in messages.
 * @throws KvdError KVD_BAD_REQUEST: neither text nor bytes
 */
export function toBytes(input: Bytes, what = 'key'): Uint8Array {
  if (typeof input === 'string') {
    if (input.isWellFormed()) return Buffer.from(input, 'utf8');
    // A lone surrogate has no UTF-8 encoding. It would become U+FFFD, and distinct keys would collide.
    throw bad(`the ${what} is not valid Unicode: it contains an unpaired surrogate`);
  }
  // Not instanceof: test runners use a separate realm with its own Uint8Array.
  if (isUint8Array(input)) return input;
  throw bad(`the ${what} must be a string or a Uint8Array, not ${input === null ? 'null' : typeof input}`);
}

/** A copy that shares no memory with the caller's array or a received frame. */
export function copyBytes(bytes: Uint8Array): Uint8Array {
  return new Uint8Array(bytes);
}

/** Returns bytes that the caller can no longer modify, copying them if necessary. */
export function ownedBytes(input: Bytes, what?: string): Uint8Array {
  const bytes = toBytes(input, what);
  return bytes === input ? copyBytes(bytes) : bytes;
}

/**
 * Returns the range of keys that match all of the given prefix, from and to.
 * @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE
 */
export function toRange(options: RangeOptions): KeyRange {
  // Copies: the range is used again for every page and every attempt, and the caller may reuse its arrays.
  const prefix = copyBytes(toBytes(options.prefix ?? '', 'prefix'));
  const end = prefixEnd(prefix);
  const from = copyBytes(toBytes(options.from ?? '', "bound 'from'"));
  const to = copyBytes(toBytes(options.to ?? '', "bound 'to'"));
  // Check here, because a replica would close the connection on receiving a longer bound.
  checkBound('prefix', prefix, KEY_BYTES_MAX);
  checkBound('from', from, KEY_BYTES_MAX);
  checkBound('to', to, RANGE_END_BYTES_MAX);
  return { from: Buffer.compare(from, prefix) > 0 ? from : prefix, to: minUpperBound(end, to) };
}

const NO_RANGE = "deleteRange needs prefix, from or to; { prefix: '' } means every key";

/** Like toRange(), but stricter: a bound that is missing by mistake must not cause more keys to be deleted. */
export function toDeleteRange(range: RangeOptions): KeyRange {
  checkOptions(range, RANGE_OPTIONS);
  const { prefix, from, to } = range;
  if (prefix === undefined && from === undefined && to === undefined) throw bad(NO_RANGE);
  for (const [name, bound] of Object.entries({ prefix, from, to })) {
    if (bound === null) throw bad(`${name}: null is not a valid bound; ${NO_RANGE}`);
    checkNotUndefined(range, name, 'for no such bound');
  }
  // An empty upper bound would mean no bound.
  if (to?.length === 0) throw bad('to: must not be empty; omit it for no upper bound');
  return toRange(range);
}

/**
 * Rejects an explicit undefined for an option that restricts what a call changes. It usually comes from a lookup that has
 * found nothing, and must not lift the restriction. `meaning` says what omitting the option does.
 * @throws KvdError KVD_BAD_REQUEST
 */
export function checkNotUndefined(options: object, name: string, meaning: string): void {
  if (name in options && Reflect.get(options, name) === undefined)
    throw bad(`${name} is undefined, so nothing was done; omit it ${meaning}`);
}

export function toInt64(name: string, number: number | bigint): bigint {
  if (typeof number === 'bigint') return number;
  if (Number.isSafeInteger(number)) return BigInt(number);
  throw bad(`${name}: ${number} is not a safe integer; use a bigint beyond 2^53`);
}

export function checkLease(lease: LeaseId): LeaseId {
  if (Number.isSafeInteger(lease) && lease > 0) return lease;
  throw bad(`lease: ${lease} is not a valid lease id`);
}

/** Validates a put's `keepLease` option, and returns whether the key stays attached to its current lease. */
export function checkKeepLease(keepLease: boolean | undefined, lease: LeaseId | undefined): boolean {
  if (keepLease !== undefined && typeof keepLease !== 'boolean')
    throw bad(`keepLease: ${String(keepLease)} is neither true nor false`);
  if (keepLease === true && lease !== undefined) throw bad('lease and keepLease cannot be combined');
  return keepLease === true;
}

function checkBound(name: string, { length }: Uint8Array, max: number): void {
  if (length > max) throw new KvdError('KVD_TOO_LARGE', `${name}: ${length} bytes, at most ${max} allowed`);
}

/** The lower of two range ends, where empty means no upper bound. */
function minUpperBound(a: Uint8Array, b: Uint8Array): Uint8Array {
  if (a.length === 0) return b;
  if (b.length === 0) return a;
  return Buffer.compare(a, b) < 0 ? a : b;
}

function bad(message: string): KvdError {
  return new KvdError('KVD_BAD_REQUEST', message);
}
