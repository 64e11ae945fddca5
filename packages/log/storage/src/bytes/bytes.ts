/** Order-preserving byte encodings of numbers and keys. */

const TWO_TO_32 = 2 ** 32;
const SHORT_KEY_BYTES_MAX = 24;
const ZERO = Buffer.of(0);

/** Width of a number in keys and records. A "U53" is an unsigned integer up to 2^53 - 1, JavaScript's safe limit. */
export const U53_BYTES = 8;

/** Writes an integer up to 2^53 - 1, big-endian, so that byte order matches numeric order. */
export function writeU53(target: Buffer, value: number, offset: number): void {
  writeU32(target, Math.floor(value / TWO_TO_32), offset);
  writeU32(target, value >>> 0, offset + 4);
}

/** Like `Buffer.writeUInt32BE()`, without its argument checks, which cost more than the write. */
export function writeU32(target: Uint8Array, value: number, offset: number): void {
  target[offset] = value >>> 24;
  target[offset + 1] = value >>> 16;
  target[offset + 2] = value >>> 8;
  target[offset + 3] = value;
}

export function readU53(from: Buffer, offset: number): number {
  return from.readUInt32BE(offset) * TWO_TO_32 + from.readUInt32BE(offset + 4);
}

/** Returns a Buffer that shares the same memory. */
export function asBuffer(bytes: Uint8Array): Buffer {
  return Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
}

/** Converts a key to a key string, with one character per byte. Key strings sort in byte order. */
export function keyText(bytes: Uint8Array): string {
  return asBuffer(bytes).toString('latin1', 0, bytes.length);
}

export function keyBytes(text: string): Buffer {
  const bytes = Buffer.allocUnsafe(text.length);
  writeKeyText(bytes, text, 0);
  return bytes;
}

/** Writes a key string into `target`. For a short key, a loop is faster than a call into native code. */
export function writeKeyText(target: Buffer, text: string, offset: number): void {
  if (text.length > SHORT_KEY_BYTES_MAX) target.write(text, offset, 'latin1');
  else for (let i = 0; i < text.length; i += 1) target[offset + i] = text.charCodeAt(i);
}

/** `prefix` followed by a number, encoded so that the keys sort in numeric order. */
export function numberKey(prefix: string, value: number): Buffer {
  const key = Buffer.allocUnsafe(prefix.length + U53_BYTES);
  writeKeyText(key, prefix, 0);
  writeU53(key, value, prefix.length);
  return key;
}

/** The next possible key after `key`. */
export function keyAfter(key: Uint8Array): Buffer {
  return Buffer.concat([key, ZERO]);
}

/** Binary search for the index of the first key that is not less than `key`. `sorted` is ascending. */
export function lowerBoundIn(sorted: readonly string[], key: string): number {
  let low = 0;
  let high = sorted.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if ((sorted[middle] as string) < key) low = middle + 1;
    else high = middle;
  }
  return low;
}
