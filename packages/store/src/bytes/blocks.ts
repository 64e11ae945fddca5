/**
 * The blocks that backups and archived logs are made of:
 *
 *     kind (1) | length of the body (4) | CRC-32 of kind, length and body (4) | body
 *
 * The checksum shows damage before the length or the body of a block is used. Numbers are big-endian.
 */
import { crc32 } from 'node:zlib';
import { U53_BYTES, writeU53 } from './bytes.js';

export const BLOCK_HEADER_BYTES = 9;
export const SHA256_BYTES = 32;
const CRC_OFFSET = 5;
/** Larger than any slot, and than any page of records. */
const BODY_BYTES_MAX = 16 * 1024 * 1024;

export function blockOf(kind: number, body: Uint8Array): Buffer {
  const bytes = Buffer.allocUnsafe(BLOCK_HEADER_BYTES + body.length);
  bytes.writeUInt8(kind, 0);
  bytes.writeUInt32BE(body.length, 1);
  bytes.set(body, BLOCK_HEADER_BYTES);
  bytes.writeUInt32BE(crcOf(bytes, body), CRC_OFFSET);
  return bytes;
}

export interface Block {
  readonly kind: number;
  readonly body: Buffer;
  /** All of it, with its header. */
  readonly bytes: Buffer;
}

/** A kind of file that is made of blocks. */
export interface BlockFile {
  /** What it begins with. */
  readonly magic: Buffer;
  /** The error for a file that does not. */
  readonly foreign: () => Error;
  readonly damaged: (why: string) => Error;
}

/** Checks one whole block. */
export function openBlock(bytes: Buffer, { damaged }: BlockFile): Block {
  const body = bytes.subarray(BLOCK_HEADER_BYTES);
  if (bytes.readUInt32BE(CRC_OFFSET) !== crcOf(bytes, body)) throw damaged('a block fails its checksum');
  return { kind: bytes.readUInt8(0), body, bytes };
}

/** Cuts the bytes of a file into blocks as they arrive. It keeps at most one block in memory. */
export class BlockReader {
  hasMagic = false;
  /** How many bytes belong to no whole block yet. */
  pendingBytes = 0;
  #pending: Buffer[] = [];
  /** How many must have arrived before anything can be read. */
  #wanted: number;

  constructor(private readonly file: BlockFile) {
    this.#wanted = file.magic.length;
  }

  *push(bytes: Buffer): Generator<Block> {
    const { file } = this;
    this.#pending.push(bytes);
    this.pendingBytes += bytes.length;
    while (this.pendingBytes >= this.#wanted) {
      const all = this.#pending.length === 1 ? (this.#pending[0] as Buffer) : Buffer.concat(this.#pending);
      const length = this.hasMagic ? all.readUInt32BE(1) : 0;
      if (length > BODY_BYTES_MAX) throw file.damaged(`a block claims to have ${length} bytes`);
      if (this.hasMagic) this.#wanted = BLOCK_HEADER_BYTES + length;
      if (all.length < this.#wanted) return;
      const taken = all.subarray(0, this.#wanted);
      this.pendingBytes -= taken.length;
      this.#pending = this.pendingBytes === 0 ? [] : [all.subarray(taken.length)];
      this.#wanted = BLOCK_HEADER_BYTES;
      if (this.hasMagic) yield openBlock(taken, file);
      else if (!taken.equals(file.magic)) throw file.foreign();
      this.hasMagic = true;
    }
  }
}

/** The body of a last block: numbers of 8 bytes each, and a SHA-256. */
export function endBodyOf(numbers: readonly number[], sha256: Buffer): Buffer {
  const bytes = Buffer.alloc(numbers.length * U53_BYTES);
  for (const [i, number] of numbers.entries()) writeU53(bytes, number, i * U53_BYTES);
  return Buffer.concat([bytes, sha256]);
}

function crcOf(block: Buffer, body: Uint8Array): number {
  return crc32(body, crc32(block.subarray(0, CRC_OFFSET)));
}
