/**
 * Codecs for messages outside the hot path, such as handshakes and reports, based on @msgpack/msgpack. Unauthenticated
 * peers may send them, so lengths are limited, and the decoded value must match a pattern.
 *
 * A pattern is a schema written as an example value. `{ clusterId: ID, port: 65535, names: [''] }` describes an
 * identifier, an integer from 0 to 65535, and a list of strings. Objects are encoded as arrays, without field names.
 */
import { decodeMulti, Encoder } from '@msgpack/msgpack';
import { isUtf8 } from 'node:buffer';
import { isUint8Array } from 'node:util/types';
import { MEMBERS_MAX } from '../limits.js';
import { type Codec, codec } from './codec.js';

/** In a pattern: an identifier, which is 32 hex digits in memory and 16 bytes when encoded. */
export const ID = 'id';
/** As ID, or '' for one that is not known. */
export const ID_OR_NONE = 'id or none';
/** In a pattern: any integer from 0 to 2^53 - 1. */
export const UINT: number = Number.MAX_SAFE_INTEGER;
const ID_BYTES = 16;
/** The maximum list length: all members, plus as many non-members. */
const ITEMS_MAX = 2 * MEMBERS_MAX;
/** The most bytes that an item of a list takes besides its text. */
const ITEM_BYTES = 64;
/** Shared, because each encoder allocates a buffer. Its output is valid until the next call. */
const encoder = new Encoder();

/**
 * Returns a codec for the fields of `pattern`, which are encoded in the pattern's order. In the pattern, a number is
 * the maximum allowed, '' stands for text, a boolean for any boolean, and a list has one item that describes all its
 * items. Encoding truncates text to `textBytesMax`, and lists to ITEMS_MAX. `what` names the value in errors.
 */
export function packed<T extends object>(what: string, textBytesMax: number, pattern: T): Codec<T> {
  // The fields are written directly into the enclosing array, so each is one MessagePack value there.
  const fieldCount = Object.keys(pattern).length;
  const limits = { maxStrLength: textBytesMax, maxBinLength: ID_BYTES, maxArrayLength: ITEMS_MAX };
  const limitsWithStringsAsBytes = { ...limits, rawStrings: true, maxBinLength: ID_BYTES + textBytesMax };
  const mustCheckUtf8 = hasText(pattern);
  return codec(
    (out, value) => {
      for (const field of toWireForm(value, pattern, textBytesMax) as unknown[])
        out.raw(encoder.encodeSharedRef(field));
    },
    (reader) => {
      // Drop the bytes that cannot belong to a valid value before the library parses them.
      const bytes = reader.takeValues(fieldCount, what).subarray(0, ITEMS_MAX * (textBytesMax + ITEM_BYTES));
      try {
        const decoded = [...decodeMulti(bytes, limits)];
        // Decode again with strings left as bytes, so that fromWireForm() can check that they are valid UTF-8.
        const decodedAsBytes = mustCheckUtf8 ? [...decodeMulti(bytes, limitsWithStringsAsBytes)] : decoded;
        return fromWireForm(decoded, decodedAsBytes, pattern) as T;
      } catch {
        return reader.refuse(`${what}: a field has another type, or is too long`);
      }
    },
    fieldCount,
  );
}

/** As packed(), for one variant of a `Union` whose fields contain no text. The decoded value includes `type`. */
export function packedVariant<const Type extends string, T extends object>(
  type: Type,
  pattern: T,
): Codec<{ readonly type: Type } & Readonly<T>> {
  const textBytesMax = 0;
  const fields = packed(type, textBytesMax, pattern);
  return codec<{ readonly type: Type } & Readonly<T>>(
    (out, value) => fields.write(out, value),
    (reader) => ({ type, ...fields.read(reader) }),
    fields.width,
  );
}

function hasText(pattern: unknown): boolean {
  return pattern instanceof Object ? Object.values(pattern).some(hasText) : pattern === '';
}

/** Converts objects to arrays, and identifiers to bytes. */
function toWireForm(value: unknown, pattern: unknown, textBytesMax: number): unknown {
  if (Array.isArray(pattern))
    return (value as unknown[]).slice(0, ITEMS_MAX).map((item) => toWireForm(item, pattern[0], textBytesMax));
  if (pattern instanceof Object)
    return Object.keys(pattern).map((name) =>
      toWireForm(Reflect.get(value as object, name), Reflect.get(pattern, name), textBytesMax),
    );
  if (typeof value !== 'string') return value;
  // The only string patterns other than '' are ID and ID_OR_NONE.
  if (pattern !== '') return Buffer.from(value, 'hex');
  // Truncate the text. encodeInto() never splits a character.
  const truncated = Buffer.alloc(textBytesMax);
  return truncated.toString('utf8', 0, new TextEncoder().encodeInto(value, truncated).written);
}

/**
 * The inverse of toWireForm(). `decodedAsBytes` is the same value as `decoded`, with its strings as bytes. It is needed
 * because the library silently decodes invalid UTF-8 as some other text.
 * @throws Error if `decoded` does not match the pattern
 */
function fromWireForm(decoded: unknown, decodedAsBytes: unknown, pattern: unknown): unknown {
  // An identifier.
  if (isUint8Array(decoded)) {
    if (pattern === ID_OR_NONE && decoded.length === 0) return '';
    if ((pattern === ID || pattern === ID_OR_NONE) && decoded.length === ID_BYTES)
      return Buffer.from(decoded).toString('hex');
    return throwMismatch();
  }
  // A list, or an object that was encoded as an array of its fields.
  if (Array.isArray(decoded) && Array.isArray(decodedAsBytes) && pattern instanceof Object) {
    if (Array.isArray(pattern))
      return decoded.map((item, i) => fromWireForm(item, decodedAsBytes[i], pattern[0]));
    const names = Object.keys(pattern);
    if (decoded.length !== names.length) return throwMismatch();
    const fields: Record<string, unknown> = {};
    for (const [i, name] of names.entries())
      fields[name] = fromWireForm(decoded[i], decodedAsBytes[i], Reflect.get(pattern, name));
    return fields;
  }
  return matchesScalar(decoded, decodedAsBytes, pattern) ? decoded : throwMismatch();
}

/** True if `decoded` is a number, a boolean or a text that the pattern allows. */
function matchesScalar(decoded: unknown, decodedAsBytes: unknown, pattern: unknown): boolean {
  if (typeof pattern === 'number')
    return typeof decoded === 'number' && Number.isInteger(decoded) && decoded >= 0 && decoded <= pattern;
  if (typeof pattern === 'boolean') return typeof decoded === 'boolean';
  return pattern === '' && typeof decoded === 'string' && isUtf8(decodedAsBytes as Uint8Array);
}

function throwMismatch(): never {
  throw new TypeError('it does not fit');
}
