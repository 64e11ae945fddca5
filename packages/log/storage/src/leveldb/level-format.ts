/** Varints and checksums in LevelDB's files (its util/coding.h and util/crc32c.h). */
import crc32c from 'crc-32/crc32c.js';
import { damaged } from '../errors.js';

/** Added to a checksum before it is stored, because a CRC over bytes that contain a CRC is weak. */
const MASK_DELTA = 0xa282ead8;

/** True if `stored` is the masked CRC-32C of `bytes`. */
export function hasChecksum(bytes: Uint8Array, stored: number): boolean {
  const crc = crc32c.buf(bytes);
  return (((crc >>> 15) | (crc << 17)) + MASK_DELTA) >>> 0 === stored;
}

/** Reads numbers and bytes in order. Throws StoreError damaged if the bytes end too early. */
export class LevelByteReader {
  private offset = 0;

  constructor(private readonly bytes: Buffer) {}

  get isAtEnd(): boolean {
    return this.offset === this.bytes.length;
  }

  /** Reads a varint: seven bits per byte, least significant first. */
  readVarint(): number {
    let value = 0;
    for (let factor = 1; ; factor *= 128) {
      const byte = this.readBytes(1).readUInt8();
      value += (byte % 128) * factor;
      if (byte < 128) return value;
    }
  }

  readBytes(length: number): Buffer {
    const start = this.offset;
    if (length > this.bytes.length - start) throw damaged('a LevelDB record is truncated');
    this.offset += length;
    return this.bytes.subarray(start, this.offset);
  }
}
