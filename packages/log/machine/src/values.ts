/**
 * Encodes commands and results, and refuses the values that would not arrive as they were sent.
 *
 * Plain JSON is stored as text, which V8 encodes and decodes natively. Anything else is MessagePack. The first byte tells
 * them apart: JSON begins with an ASCII character, and MessagePack does so only for small integers, which are JSON.
 */
import { isDate, isUint8Array } from 'node:util/types';
import { hiddenFieldsOf, KvdError, MsgpackWriter, VALUE_BYTES_MAX } from '@kvd/protocol';
import { Decoder, Encoder, ExtData } from '@msgpack/msgpack';
import { pooledCopyOf } from './buffer-pool.js';

const DEPTH_MAX = 100;
/** The MessagePack extension type of a string in UTF-16. */
const UTF16_EXTENSION = 1;
/** The decoder keeps the byte order mark of a string of up to this length, such as the first column name of a CSV file. */
const SHORT_STRING_LENGTH = 64;
/** MessagePack's formats for bytes whose length takes one, two and four bytes. */
const BIN_8 = 0xc4;
const BIN_16 = 0xc5;
const BIN_32 = 0xc6;

/** The encoder counts the value inside the innermost array or object as a level too. */
const ENCODER_OPTIONS = { useBigInt64: true, ignoreUndefined: true, maxDepth: DEPTH_MAX + 1 };
const encoder = new Encoder(ENCODER_OPTIONS);
/** For a value that contains -0, which the other would write as the integer 0. */
const floatEncoder = new Encoder({ ...ENCODER_OPTIONS, forceIntegerToFloat: true });
const utf8 = new TextDecoder();
const decoder = new Decoder({ useBigInt64: true });
const writer = new MsgpackWriter();

/** A value that has been checked and measured. `length` is that of its encoding. */
export type PreparedValue =
  | { readonly type: 'json'; readonly length: number; readonly text: string }
  /** A `binary` value is its bytes, after a header. `encoded` bytes are MessagePack. */
  | { readonly type: 'binary' | 'encoded'; readonly length: number; readonly bytes: Uint8Array };

/**
 * The result must be written before the application's code runs again. `what` names the value in errors. As in JSON,
 * `undefined` is omitted from objects, and is null elsewhere.
 * @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE
 */
export function prepareValue(value: unknown, what = 'the command'): PreparedValue {
  if (Number.isSafeInteger(value) && !Object.is(value, -0)) {
    const text = String(value);
    return { type: 'json', length: text.length, text };
  }
  if (isUint8Array(value) && problemOf(value) === null) {
    const { length } = value;
    const format = length < 2 ** 8 ? BIN_8 : length < 2 ** 16 ? BIN_16 : BIN_32;
    return { type: 'binary', length: checkLength(headerBytesOf(format) + length, what), bytes: value };
  }
  if (isPlainJson(value, new SizeGuard(what), 1)) {
    const text = JSON.stringify(value);
    const length = Buffer.byteLength(text);
    // Escapes can make it much longer than MessagePack.
    if (length <= VALUE_BYTES_MAX) return { type: 'json', length, text };
  }
  const conversion = { what, size: new SizeGuard(what), hasNegativeZero: false };
  const encodable = toEncodable(value, conversion, 1);
  const bytes = (conversion.hasNegativeZero ? floatEncoder : encoder).encodeSharedRef(encodable);
  return { type: 'encoded', length: checkLength(bytes.length, what), bytes };
}

export function writeValue(out: MsgpackWriter, value: PreparedValue): void {
  if (value.type === 'json') out.rawText(value.text, value.length);
  else if (value.type === 'binary') out.bin(value.bytes);
  else out.raw(value.bytes);
}

/** @throws KvdError as prepareValue() does */
export function encodeValue(value: unknown, what?: string): Uint8Array {
  const prepared = prepareValue(value, what);
  writer.begin(prepared.length);
  writeValue(writer, prepared);
  return writer.finish();
}

const headerBytesOf = (format: number): number => 1 + (1 << (format - BIN_8));

function checkLength(length: number, what: string): number {
  if (length <= VALUE_BYTES_MAX) return length;
  throw new KvdError('KVD_TOO_LARGE', `${what} has ${length} bytes, and the limit is ${VALUE_BYTES_MAX}`);
}

/**
 * Ends the traversal of a value as soon as it is certain to exceed the limit, so that a refusal costs no more than a value
 * at the limit, even if shared references make its encoding exponential. It adds up what both encodings need at least.
 */
class SizeGuard {
  private bytes = 0;

  constructor(private readonly what: string) {}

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
    if (this.bytes > VALUE_BYTES_MAX)
      throw new KvdError(
        'KVD_TOO_LARGE',
        `${this.what} has at least ${this.bytes} bytes, and the limit is ${VALUE_BYTES_MAX}`,
      );
  }
}

/** Copies the bytes from `start` on. */
type Copy = (bytes: Uint8Array, start: number) => Uint8Array;

const ownCopyOf: Copy = (bytes, start) => new Uint8Array(bytes.subarray(start));

/** The value shares no memory with `bytes`, so an application may keep or change it. */
export function decodeValue(bytes: Uint8Array, copy = ownCopyOf): unknown {
  const first = bytes[0] as number;
  if (first < 0x80) return JSON.parse(utf8.decode(bytes));
  if (first >= BIN_8 && first <= BIN_32) return copy(bytes, headerBytesOf(first));
  return fromDecoded(decoder.decode(bytes), copy);
}

/** Like decodeValue(), for apply(). Small byte arrays are views of a pool. */
export function decodeCommand(bytes: Uint8Array): unknown {
  return decodeValue(bytes, pooledCopyOf);
}

function isPlainJson(value: unknown, size: SizeGuard, depth: number): boolean {
  if (typeof value === 'number') return Number.isFinite(value) && !Object.is(value, -0);
  size.addValue(value);
  if (typeof value !== 'object') return typeof value === 'string' || typeof value === 'boolean';
  if (value === null) return true;
  if (depth > DEPTH_MAX || 'toJSON' in value || isUint8Array(value) || problemOf(value) !== null)
    return false;
  if (Array.isArray(value)) return value.every((item) => isPlainJson(item ?? null, size, depth + 1));
  if (Object.hasOwn(value, '__proto__')) return false;
  return Object.keys(value).every((name) => {
    const field = (value as Record<string, unknown>)[name];
    size.addField(name, field);
    return isPlainJson(field ?? null, size, depth + 1);
  });
}

function fromDecoded(value: unknown, copy: Copy): unknown {
  if (typeof value !== 'object' || value === null) return value;
  if (isUint8Array(value)) return copy(value, 0);
  if (value instanceof ExtData) return Buffer.from(value.data as Uint8Array).toString('utf16le');
  if (Array.isArray(value)) return value.map((item) => fromDecoded(item, copy));
  const fields = value as Record<string, unknown>;
  for (const name of Object.keys(fields))
    if (typeof fields[name] === 'object') fields[name] = fromDecoded(fields[name], copy);
  return value;
}

/** UTF-8 has no form for half of a surrogate pair, and the decoder drops a leading byte order mark from long strings. */
const survivesUtf8 = (text: string): boolean =>
  text.isWellFormed() && !(text.startsWith('\uFEFF') && text.length > SHORT_STRING_LENGTH);

interface Conversion {
  readonly what: string;
  readonly size: SizeGuard;
  hasNegativeZero: boolean;
}

/** Returns a copy for the encoder, in which the strings that UTF-8 would change are UTF-16. @throws KvdError */
function toEncodable(value: unknown, conversion: Conversion, depth: number): unknown {
  conversion.size.addValue(value);
  const problem = problemOf(value);
  if (problem !== null) throw notEncodable(conversion.what, problem);
  if (typeof value === 'string')
    return survivesUtf8(value) ? value : new ExtData(UTF16_EXTENSION, Buffer.from(value, 'utf16le'));
  conversion.hasNegativeZero ||= Object.is(value, -0);
  if (typeof value !== 'object' || value === null || isUint8Array(value)) return value;
  // The encoder does not recognize the Date of another realm, such as a test runner's.
  if (isDate(value)) return new Date(value.getTime());
  if (depth > DEPTH_MAX) throw notEncodable(conversion.what, `a cycle, or more than ${DEPTH_MAX} levels`);
  if (Array.isArray(value)) return value.map((item) => toEncodable(item, conversion, depth + 1));
  const copy: Record<string, unknown> = {};
  for (const name of Object.keys(value)) {
    const field = (value as Record<string, unknown>)[name];
    conversion.size.addField(name, field);
    if (name === '__proto__' || !survivesUtf8(name))
      throw notEncodable(conversion.what, `a field named ${JSON.stringify(name)}`);
    copy[name] = toEncodable(field, conversion, depth + 1);
  }
  return copy;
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
