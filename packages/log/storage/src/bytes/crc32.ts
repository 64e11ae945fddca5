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
