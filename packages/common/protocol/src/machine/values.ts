/**
 * Encodes commands and results, and refuses the values that would not arrive as they were sent.
 *
 * Plain JSON is stored as text, which V8 encodes and decodes natively. Anything else is MessagePack. The first byte tells
 * them apart: JSON begins with an ASCII character, and MessagePack does so only for small integers, which are JSON.
 *
 * MessagePack has one type for bytes. So a value that contains a Buffer begins with a *Buffer prefix*:
 *
 *     0xc1 | bitmap | MessagePack
 *
 * MessagePack never uses 0xc1. Bit N of the bitmap is set if the value's Nth byte array is a Buffer. Each byte holds seven
 * bits, lowest first, and its top bit says that another follows. Without the prefix, the value is what a cluster without
 * the capability `buffer-values` expects, and its Buffers arrive as Uint8Arrays.
 */
import { Buffer } from 'node:buffer';
import { isDate, isUint8Array } from 'node:util/types';
import { Decoder, Encoder, ExtData } from '@msgpack/msgpack';
import { supports } from '../cluster-version.js';
import { KvdError } from '../errors.js';
import { hiddenFieldsOf } from '../hidden-fields.js';
import { isNestedDeeperThan } from '../json/json-nesting.js';
import { VALUE_BYTES_MAX } from '../limits.js';
import { MsgpackReader } from '../msgpack/msgpack-reader.js';
import { MsgpackWriter } from '../msgpack/msgpack-writer.js';
import { errorMessage } from '../text/error-text.js';

export interface ValueLimits {
  readonly bytesMax: number;
  readonly depthMax: number;
  /** MessagePack then also carries the field names that UTF-8 would change, as JSON does. It needs decodeValueWithAnyNames(). */
  readonly hasAnyNames?: boolean;
}

/** Marks a function that is omitted from objects, so that a value may contain the context of `apply()`, which has `emit`. */
export const NOT_DATA = Symbol('not data');

const DEPTH_MAX = 100;
const COMMAND_LIMITS: ValueLimits = { bytesMax: VALUE_BYTES_MAX, depthMax: DEPTH_MAX };
/** The MessagePack extension type of a string in UTF-16. */
const UTF16_EXTENSION = 1;
/** With `hasAnyNames`, this extension begins an array that stands for an object, and has its pairs of a name and a value. */
const PAIRS_EXTENSION = 2;
/** The decoder keeps the byte order mark of a string of up to this length, such as the first column name of a CSV file. */
const SHORT_STRING_LENGTH = 64;
/** MessagePack's formats for bytes whose length takes one, two and four bytes. */
const BIN_8 = 0xc4;
const BIN_16 = 0xc5;
const BIN_32 = 0xc6;
const BUFFER_PREFIX = 0xc1;
const BITS_PER_BYTE = 7;
const HAS_MORE = 0x80;
const NO_PREFIX = new Uint8Array(0);
/** The prefix of a value that is a Buffer. */
const FIRST_IS_BUFFER = Uint8Array.of(BUFFER_PREFIX, 1);

/** toEncodable() limits the depth. */
const ENCODER_OPTIONS = { useBigInt64: true, ignoreUndefined: true, maxDepth: Number.POSITIVE_INFINITY };
const encoder = new Encoder(ENCODER_OPTIONS);
/** For a value that contains -0, which the other would write as the integer 0. */
const floatEncoder = new Encoder({ ...ENCODER_OPTIONS, forceIntegerToFloat: true });
const utf8 = new TextDecoder();
/** Whatever was encoded must be decoded. The library's default limit on the depth is below that of commands and snapshots. */
const decoder = new Decoder({ useBigInt64: true, maxDepth: Number.MAX_SAFE_INTEGER });
const writer = new MsgpackWriter();

/** A value that has been checked and measured. `length` is that of its encoding. */
export type PreparedValue =
  | { readonly type: 'json'; readonly length: number; readonly text: string }
  /** A `binary` value is its bytes, after a header. `encoded` bytes are MessagePack. The Buffer prefix may be empty. */
  | {
      readonly type: 'binary' | 'encoded';
      readonly length: number;
      readonly prefix: Uint8Array;
      readonly bytes: Uint8Array;
    };

/** A command that is encoded already, and that later changes to its value do not affect. `submit()` takes it in place of the value. */
export class EncodedValue {
  readonly prepared: PreparedValue;

  /** @throws KvdError as prepareValue() does */
  constructor(value: unknown) {
    const prepared = prepareValue(value);
    this.prepared =
      prepared.type === 'json' ? prepared : { ...prepared, bytes: new Uint8Array(prepared.bytes) };
  }
}

/**
 * The result must be written before the application's code runs again. `what` names the value in errors. As in JSON,
 * `undefined` is omitted from objects, and is null elsewhere.
 * @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE
 */
export function prepareValue(value: unknown, what = 'the command', limits = COMMAND_LIMITS): PreparedValue {
  if (Number.isSafeInteger(value) && !Object.is(value, -0)) {
    const text = String(value);
    return { type: 'json', length: text.length, text };
  }
  const isBuffer = Buffer.isBuffer(value);
  if (isBuffer || (isUint8Array(value) && problemOf(value) === null)) {
    const format = value.length < 2 ** 8 ? BIN_8 : value.length < 2 ** 16 ? BIN_16 : BIN_32;
    const prefix = isBuffer ? FIRST_IS_BUFFER : NO_PREFIX;
    const length = checkLength(prefix.length + headerBytesOf(format) + value.length, what, limits);
    return { type: 'binary', length, prefix, bytes: value };
  }
  if (value instanceof EncodedValue) return value.prepared;
  if (isPlainJson(value, new SizeGuard(what, limits), 1)) {
    const text = JSON.stringify(value);
    const length = Buffer.byteLength(text);
    // Escapes can make it much longer than MessagePack.
    if (length <= limits.bytesMax) return { type: 'json', length, text };
  }
  const size = new SizeGuard(what, limits);
  const conversion: Conversion = { what, size, hasNegativeZero: false, byteArrays: 0, bitmap: [] };
  const encodable = toEncodable(value, conversion, 1);
  const bytes = encoderFor(conversion).encodeSharedRef(encodable);
  const prefix = bufferPrefixOf(conversion.bitmap);
  return { type: 'encoded', length: checkLength(prefix.length + bytes.length, what, limits), prefix, bytes };
}

function encoderFor({ size, hasNegativeZero }: Conversion): Encoder {
  // An encoder keeps the memory of the largest value that it has encoded.
  if (size.bytes > VALUE_BYTES_MAX)
    return new Encoder({ ...ENCODER_OPTIONS, forceIntegerToFloat: hasNegativeZero });
  return hasNegativeZero ? floatEncoder : encoder;
}

function bufferPrefixOf(bitmap: readonly number[]): Uint8Array {
  if (bitmap.length === 0) return NO_PREFIX;
  const prefix = new Uint8Array(1 + bitmap.length);
  prefix[0] = BUFFER_PREFIX;
  for (const [at, bits] of bitmap.entries()) prefix[1 + at] = at < bitmap.length - 1 ? bits | HAS_MORE : bits;
  return prefix;
}

export function writeValue(out: MsgpackWriter, value: PreparedValue): void {
  if (value.type === 'json') return out.rawText(value.text, value.length);
  if (value.prefix.length > 0) out.raw(value.prefix);
  if (value.type === 'binary') out.bin(value.bytes);
  else out.raw(value.bytes);
}

/** 0 if the value has no Buffer prefix. */
function bufferPrefixBytesOf(bytes: Uint8Array): number {
  if (bytes[0] !== BUFFER_PREFIX) return 0;
  let last = 1;
  while ((bytes[last] ?? 0) >= HAS_MORE) last += 1;
  return last + 1;
}

/** The same value with a Uint8Array in place of each Buffer. It copies nothing. */
export function withoutBufferPrefix(bytes: Uint8Array): Uint8Array {
  return bytes[0] === BUFFER_PREFIX ? bytes.subarray(bufferPrefixBytesOf(bytes)) : bytes;
}

/** The encoded value in a form that every replica of a cluster at this version decodes alike. */
export function valueForCluster(bytes: Uint8Array, clusterVersion: number): Uint8Array {
  return supports(clusterVersion, 'buffer-values') ? bytes : withoutBufferPrefix(bytes);
}

/** @throws KvdError as prepareValue() does */
export function encodeValue(value: unknown, what?: string): Uint8Array {
  const prepared = prepareValue(value, what);
  writer.begin(prepared.length);
  writeValue(writer, prepared);
  return writer.finish();
}

const headerBytesOf = (format: number): number => 1 + (1 << (format - BIN_8));

function checkLength(length: number, what: string, { bytesMax }: ValueLimits): number {
  if (length <= bytesMax) return length;
  throw new KvdError('KVD_TOO_LARGE', `${what} has ${length} bytes, and the limit is ${bytesMax}`);
}

/**
 * Ends the traversal of a value as soon as it is certain to exceed the limit, so that a refusal costs no more than a value
 * at the limit, even if shared references make its encoding exponential. It adds up what both encodings need at least.
 */
class SizeGuard {
  bytes = 0;

  constructor(
    private readonly what: string,
    readonly limits: ValueLimits,
  ) {}

  /** Counts a value without its children. Call it before looking at them. @throws KvdError KVD_TOO_LARGE */
  addValue(value: unknown): void {
    if (typeof value === 'string') this.add(value.length);
    else if (typeof value !== 'object') return;
    // An array that ends with a hole, as `new Array(n)` does, is refused as sparse.
    else if (Array.isArray(value) ? value.length - 1 in value : isUint8Array(value))
      this.add((value as ArrayLike<unknown>).length);
  }

  /** @throws KvdError KVD_TOO_LARGE */
  addField(name: string, value: unknown): void {
    if (value !== undefined) this.add(name.length + 2);
  }

  private add(bytes: number): void {
    this.bytes += bytes;
    if (this.bytes > this.limits.bytesMax)
      throw new KvdError(
        'KVD_TOO_LARGE',
        `${this.what} has at least ${this.bytes} bytes, and the limit is ${this.limits.bytesMax}`,
      );
  }
}

/**
 * The value shares no memory with `bytes`, so an application may keep or change it. A Uint8Array owns its ArrayBuffer. A small
 * Buffer comes from the pool of Node.js, because an ArrayBuffer costs more than all else that a replica does for a small command.
 */
export function decodeValue(bytes: Uint8Array): unknown {
  if ((bytes[0] as number) < 0x80) return JSON.parse(utf8.decode(bytes));
  const start = bufferPrefixBytesOf(bytes);
  const format = bytes[start] as number;
  if (format >= BIN_8 && format <= BIN_32)
    return copyOf(bytes.subarray(start + headerBytesOf(format)), start > 0);
  const decoded = decoder.decode(start === 0 ? bytes : bytes.subarray(start));
  return fromDecoded(decoded, { bytes, prefixBytes: start, byteArrays: 0, hasAnyNames: false });
}

/** Like decodeValue(), for a value that was encoded with `hasAnyNames`. */
export function decodeValueWithAnyNames(bytes: Uint8Array): unknown {
  if ((bytes[0] as number) < 0x80) return JSON.parse(utf8.decode(bytes));
  const prefixBytes = bufferPrefixBytesOf(bytes);
  const decoded = decoder.decode(bytes.subarray(prefixBytes));
  return fromDecoded(decoded, { bytes, prefixBytes, byteArrays: 0, hasAnyNames: true });
}

/**
 * Like decodeValue(), for bytes from a client. It accepts only a value that prepareValue() accepts.
 * @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE
 */
export function decodeUntrustedValue(bytes: Uint8Array, what: string): unknown {
  const text = (bytes[0] as number) < 0x80 ? utf8.decode(bytes) : null;
  if (text === null) checkMsgpack(withoutBufferPrefix(bytes), what);
  else checkJsonDepth(text, what);
  let value: unknown;
  try {
    value = text === null ? decodeValue(bytes) : JSON.parse(text);
  } catch (error) {
    throw notDecodable(what, error);
  }
  if (text === null || mayBeRefused(text)) prepareValue(value, what);
  return value;
}

/** @throws KvdError KVD_BAD_REQUEST */
export function checkJsonDepth(text: string, what: string): void {
  if (isNestedDeeperThan(DEPTH_MAX, text)) throw tooDeep(what);
}

/** The decoder allocates as much as a header announces, and has no limit on the depth. @throws KvdError KVD_BAD_REQUEST */
function checkMsgpack(bytes: Uint8Array, what: string): void {
  const reader = new MsgpackReader(bytes);
  try {
    if (reader.skipValueUpTo(DEPTH_MAX, what)) return reader.end(what);
  } catch (error) {
    throw notDecodable(what, error);
  }
  throw tooDeep(what);
}

/**
 * Besides the depth, prepareValue() refuses parsed JSON only for the name of a field, or for its size. Such a name is `__proto__`, or
 * has a byte order mark or an escape. No character takes more than eight bytes once it is encoded again, as in `[-0,1,1]`.
 */
function mayBeRefused(json: string): boolean {
  return 8 * json.length > VALUE_BYTES_MAX || /__proto__|\\u|\uFEFF/.test(json);
}

const notDecodable = (what: string, error: unknown): KvdError =>
  new KvdError('KVD_BAD_REQUEST', `${what} cannot be decoded: ${errorMessage(error)}`);

const tooDeep = (what: string): KvdError =>
  new KvdError('KVD_BAD_REQUEST', `${what} has more than ${DEPTH_MAX} levels of nesting`);

function copyOf(bytes: Uint8Array, isBuffer: boolean): Uint8Array {
  if (!isBuffer) return new Uint8Array(bytes);
  const copy = Buffer.allocUnsafe(bytes.length);
  copy.set(bytes);
  return copy;
}

function isPlainJson(value: unknown, size: SizeGuard, depth: number): boolean {
  if (typeof value === 'number') return Number.isFinite(value) && !Object.is(value, -0);
  size.addValue(value);
  if (typeof value !== 'object') return typeof value === 'string' || typeof value === 'boolean';
  if (value === null) return true;
  if (depth > size.limits.depthMax || 'toJSON' in value || isUint8Array(value) || problemOf(value) !== null)
    return false;
  if (Array.isArray(value)) return value.every((item) => isPlainJson(item ?? null, size, depth + 1));
  if (Object.hasOwn(value, '__proto__')) return false;
  return Object.keys(value).every((name) => {
    const field = (value as Record<string, unknown>)[name];
    size.addField(name, field);
    return isPlainJson(field ?? null, size, depth + 1);
  });
}

interface Decoding {
  readonly bytes: Uint8Array;
  readonly prefixBytes: number;
  readonly hasAnyNames: boolean;
  /** How many were visited so far. */
  byteArrays: number;
}

/** Visits the byte arrays in the same order as toEncodable(). */
function fromDecoded(value: unknown, decoding: Decoding): unknown {
  if (typeof value !== 'object' || value === null) return value;
  if (isUint8Array(value)) return copyOf(value, isNextBuffer(decoding));
  if (value instanceof ExtData) return Buffer.from(value.data as Uint8Array).toString('utf16le');
  if (Array.isArray(value)) {
    const items = value.map((item) => fromDecoded(item, decoding));
    const isPairs = decoding.hasAnyNames && value[0] instanceof ExtData && value[0].type === PAIRS_EXTENSION;
    return isPairs ? Object.fromEntries(items.slice(1) as [string, unknown][]) : items;
  }
  const fields = value as Record<string, unknown>;
  for (const name of Object.keys(fields))
    if (typeof fields[name] === 'object') fields[name] = fromDecoded(fields[name], decoding);
  return value;
}

function isNextBuffer(decoding: Decoding): boolean {
  const position = decoding.byteArrays++;
  const at = 1 + Math.floor(position / BITS_PER_BYTE);
  const bits = at < decoding.prefixBytes ? (decoding.bytes[at] as number) : 0;
  return (bits & (1 << (position % BITS_PER_BYTE))) !== 0;
}

/** UTF-8 has no form for half of a surrogate pair, and the decoder drops a leading byte order mark from long strings. */
const survivesUtf8 = (text: string): boolean =>
  text.isWellFormed() && !(text.startsWith('\uFEFF') && text.length > SHORT_STRING_LENGTH);

interface Conversion {
  readonly what: string;
  readonly size: SizeGuard;
  hasNegativeZero: boolean;
  /** How many were visited so far. */
  byteArrays: number;
  /** That of the Buffer prefix, up to the last Buffer. */
  readonly bitmap: number[];
}

function noteByteArray(value: Uint8Array, conversion: Conversion): void {
  const position = conversion.byteArrays++;
  if (!Buffer.isBuffer(value)) return;
  const { bitmap } = conversion;
  const at = Math.floor(position / BITS_PER_BYTE);
  while (bitmap.length <= at) bitmap.push(0);
  bitmap[at] = (bitmap[at] as number) | (1 << (position % BITS_PER_BYTE));
}

/** Returns a copy for the encoder, in which the strings that UTF-8 would change are UTF-16. @throws KvdError */
function toEncodable(value: unknown, conversion: Conversion, depth: number): unknown {
  conversion.size.addValue(value);
  const problem = problemOf(value);
  if (problem !== null) throw notEncodable(conversion.what, problem);
  if (typeof value === 'string')
    return survivesUtf8(value) ? value : new ExtData(UTF16_EXTENSION, Buffer.from(value, 'utf16le'));
  conversion.hasNegativeZero ||= Object.is(value, -0);
  if (typeof value !== 'object' || value === null) return value;
  if (isUint8Array(value)) {
    noteByteArray(value, conversion);
    return value;
  }
  // The encoder does not recognize the Date of another realm, such as a test runner's.
  if (isDate(value)) return new Date(value.getTime());
  const { depthMax, hasAnyNames = false } = conversion.size.limits;
  if (depth > depthMax) throw notEncodable(conversion.what, `a cycle, or more than ${depthMax} levels`);
  if (Array.isArray(value)) return value.map((item) => toEncodable(item, conversion, depth + 1));
  const copy: Record<string, unknown> = {};
  for (const name of Object.keys(value)) {
    const field = (value as Record<string, unknown>)[name];
    if (typeof field === 'function' && NOT_DATA in field) continue;
    conversion.size.addField(name, field);
    if (name === '__proto__' || !(hasAnyNames || survivesUtf8(name)))
      throw notEncodable(conversion.what, `a field named ${JSON.stringify(name)}`);
    copy[name] = toEncodable(field, conversion, depth + 1);
  }
  if (!hasAnyNames || Object.keys(copy).every(survivesUtf8)) return copy;
  const pairs = Object.entries(copy).map(([name, field]) => [toEncodable(name, conversion, depth), field]);
  return [new ExtData(PAIRS_EXTENSION, NO_PREFIX), ...pairs];
}

const notEncodable = (what: string, problem: string): KvdError =>
  new KvdError(
    'KVD_BAD_REQUEST',
    `${what} contains ${problem}, which MessagePack cannot carry; copy the data into plain objects and arrays`,
  );

/** Describes a value that cannot be encoded, whatever its fields hold. Returns null for any other. */
function problemOf(value: unknown): string | null {
  if (typeof value === 'function' || typeof value === 'symbol') return `a ${typeof value}`;
  if (typeof value === 'bigint')
    return value >= -(2n ** 63n) && value < 2n ** 64n ? null : 'a bigint of more than 64 bits';
  if (typeof value !== 'object' || value === null) return null;
  if (isUint8Array(value))
    return Buffer.isBuffer(value) || isBuiltIn(value, 'BYTES_PER_ELEMENT')
      ? null
      : 'a subclass of Uint8Array';
  return problemOfClass(value) ?? hiddenFieldsOf(value);
}

function problemOfClass(value: object): string | null {
  if (Array.isArray(value)) return isSparse(value) ? 'a sparse array' : null;
  if (isDate(value)) return problemOfDate(value);
  // The encoder would turn a Map, a Set or an Error into an empty object.
  const tag = Object.prototype.toString.call(value);
  if (tag !== '[object Object]') return `an instance of ${tag.slice('[object '.length, -1)}`;
  return Object.getPrototypeOf(value) === Object.prototype ? null : problemOfInstance(value);
}

/**
 * Only the enumerable fields of an instance are encoded. Private fields cannot be seen, but it takes a method or a getter
 * to use them. So an instance passes if it has such fields and nothing else.
 */
function problemOfInstance(instance: object): string | null {
  const prototypes: object[] = [];
  for (let next = prototypeOf(instance); next !== null; next = prototypeOf(next)) {
    // This is Object.prototype, in any realm.
    if (Object.hasOwn(next, 'isPrototypeOf')) break;
    prototypes.push(next);
  }
  const members = prototypes.flatMap((prototype) => Reflect.ownKeys(prototype));
  if (members.length === 0) return null;
  const fields = Object.keys(instance).length;
  const isOnlyData =
    members.every((name) => name === 'constructor') &&
    fields > 0 &&
    fields === Reflect.ownKeys(instance).length;
  if (isOnlyData) return null;
  // An instance may have a field named `constructor`, and Object.create() makes instances without a class.
  const [prototype] = prototypes;
  const name = prototype && Object.hasOwn(prototype, 'constructor') ? prototype.constructor?.name : '';
  return `an instance of ${name || 'an unnamed class'} with methods, getters or hidden fields`;
}

const prototypeOf = (value: object): object | null => Object.getPrototypeOf(value) as object | null;

function isSparse(array: readonly unknown[]): boolean {
  for (let i = 0; i < array.length; i += 1) if (!Object.hasOwn(array, i)) return true;
  return false;
}

function problemOfDate(date: Date): string | null {
  if (!isBuiltIn(date, 'setUTCFullYear')) return 'a subclass of Date';
  if (Object.keys(date).length > 0) return 'a Date with fields';
  return Number.isNaN(date.getTime()) ? 'an invalid Date' : null;
}

/** Tells a built-in class from its subclasses, in any realm, by a property that only its own prototype has. */
function isBuiltIn(value: object, property: string): boolean {
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype !== null && Object.hasOwn(prototype as object, property);
}
