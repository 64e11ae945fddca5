/**
 * CRC-32 of part of a buffer, with the same result as `zlib.crc32()`. Most checksummed data is a key or a record of a
 * few dozen bytes. For those, creating a view and calling native code costs more than the checksum itself.
 */
import { crc32 } from 'node:zlib';

/** Longer data is left to zlib. */
const SHORT_BYTES_MAX = 128;
const POLYNOMIAL = 0xedb88320;

const TABLE = Int32Array.from({ length: 256 }, (_, byte) => {
  let crc = byte;
  for (let bit = 0; bit < 8; bit += 1) crc = crc & 1 ? POLYNOMIAL ^ (crc >>> 1) : crc >>> 1;
  return crc;
});

/** The checksum of the bytes from `start` up to `end`. `previous` is the checksum of the data before them, if any. */
export function crc32Of(bytes: Uint8Array, start = 0, end = bytes.length, previous = 0): number {
  if (end - start > SHORT_BYTES_MAX) return crc32(bytes.subarray(start, end), previous);
  let crc = ~previous;
  for (let i = start; i < end; i += 1)
    crc = (TABLE[(crc ^ (bytes[i] as number)) & 0xff] as number) ^ (crc >>> 8);
  return ~crc >>> 0;
}

/** The product of two polynomials modulo that of the CRC, in its reflected form. */
function multiply(a: number, b: number): number {
  let product = 0;
  for (let rest = a | 0, term = b | 0; rest !== 0; rest <<= 1) {
    if (rest < 0) product ^= term;
    term = term & 1 ? POLYNOMIAL ^ (term >>> 1) : term >>> 1;
  }
  return product;
}

/** What 2^i further bytes multiply a checksum by. The first is x^8. */
const SHIFTS = [1 << 23];
while (SHIFTS.length < 32) SHIFTS.push(multiply(SHIFTS.at(-1) as number, SHIFTS.at(-1) as number));

/** The checksum of two parts together, from the checksum of each. It does not read them again. */
export function combineCrc32(first: number, second: number, secondBytes: number): number {
  let shifted = first;
  for (let i = 0, rest = secondBytes; rest !== 0; i += 1, rest >>>= 1)
    if (rest & 1) shifted = multiply(SHIFTS[i] as number, shifted);
  return (shifted ^ second) >>> 0;
}
