/** Converts keys and values between bytes and the formats that abstract-level uses ('utf8', 'buffer', 'view'). */

/**
 * The types of keys and values that abstract-level passes to the private methods of a database. Those methods must
 * return the format that it requested.
 */
export type Encoded = string | Buffer | Uint8Array;

/** The name of each of those types in abstract-level. */
export type Format = 'utf8' | 'buffer' | 'view';

/** Returns a Uint8Array as it is, without a copy. */
export function toBytes(stored: Encoded): Uint8Array {
  return typeof stored === 'string' ? Buffer.from(stored, 'utf8') : stored;
}

/** Returns bytes in a format. 'buffer' and 'view' share the memory of `bytes`. */
export function fromBytes(bytes: Uint8Array, format: Format): Encoded {
  if (format === 'view') return bytes;
  const buffer = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  return format === 'utf8' ? buffer.toString('utf8') : buffer;
}

export function concat(a: Uint8Array, b: Uint8Array): Uint8Array {
  const both = new Uint8Array(a.length + b.length);
  both.set(a);
  both.set(b, a.length);
  return both;
}
