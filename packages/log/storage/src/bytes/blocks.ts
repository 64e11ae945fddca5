/**
 * Checksummed block framing for backups, archived logs and the snapshots of `kvd/log`:
 *
 *     kind (1) | length of the body (4) | CRC-32 of kind, length and body (4) | body
 *
 * The checksum detects corruption before the length or the body of a block is used. Numbers are big-endian.
 */
import { combineCrc32, crc32Of } from './crc32.js';

export const BLOCK_HEADER_BYTES = 9;
const LENGTH_OFFSET = 1;
const CRC_OFFSET = 5;
/** Larger than any valid body: the contents of one log slot, or one batch of a backup's records. */
const BODY_BYTES_MAX = 16 * 1024 * 1024;

export interface BlockContent {
  readonly kind: number;
  readonly body: Uint8Array;
}

export function encodeBlockFrame(kind: number, body: Uint8Array): Buffer {
  return encodeBlocks([{ kind, body }]);
}

/** Encodes consecutive blocks into one buffer. */
export function encodeBlocks(blocks: readonly BlockContent[]): Buffer {
  const bytes = Buffer.allocUnsafe(
    blocks.reduce((sum, { body }) => sum + BLOCK_HEADER_BYTES + body.length, 0),
  );
  let at = 0;
  for (const { kind, body } of blocks) {
    const end = at + BLOCK_HEADER_BYTES + body.length;
    bytes.writeUInt8(kind, at);
    bytes.writeUInt32BE(body.length, at + LENGTH_OFFSET);
    bytes.set(body, at + BLOCK_HEADER_BYTES);
    bytes.writeUInt32BE(crcOf(bytes, at, end), at + CRC_OFFSET);
    at = end;
  }
  return bytes;
}

/** The header of a block whose body is in parts. It reads only their checksums. */
export function encodeBlockHeader(
  kind: number,
  parts: readonly { readonly length: number; readonly crc: number }[],
): Buffer {
  const header = Buffer.allocUnsafe(BLOCK_HEADER_BYTES);
  header.writeUInt8(kind, 0);
  header.writeUInt32BE(
    parts.reduce((sum, { length }) => sum + length, 0),
    LENGTH_OFFSET,
  );
  const start = crc32Of(header, 0, CRC_OFFSET);
  header.writeUInt32BE(
    parts.reduce((sum, { crc, length }) => combineCrc32(sum, crc, length), start),
    CRC_OFFSET,
  );
  return header;
}

/** The length of a whole block, according to its header. */
export function blockLengthOf(header: Buffer): number {
  return BLOCK_HEADER_BYTES + header.readUInt32BE(LENGTH_OFFSET);
}

export interface Block {
  readonly kind: number;
  readonly body: Buffer;
  /** The entire block, including its header. */
  readonly bytes: Buffer;
}

/** A file format that consists of blocks. */
export interface BlockFile {
  /** The magic bytes at the start of the file. */
  readonly magic: Buffer;
  /** Creates the error for a file that lacks the magic bytes. */
  readonly wrongFormatError: () => Error;
  readonly damagedError: (reason: string) => Error;
}

/** Verifies the checksum of a complete block and parses it. */
export function decodeBlock(bytes: Buffer, { damagedError }: Pick<BlockFile, 'damagedError'>): Block {
  const body = bytes.subarray(BLOCK_HEADER_BYTES);
  if (bytes.readUInt32BE(CRC_OFFSET) !== crcOf(bytes, 0, bytes.length))
    throw damagedError('a block fails its checksum');
  return { kind: bytes.readUInt8(0), body, bytes };
}

/** A streaming parser that splits a file into blocks. It keeps at most one block in memory. */
export class BlockReader {
  /** True once the magic bytes at the start of the file have been read and verified. */
  hasMagic = false;
  /** Number of buffered bytes that do not yet form a complete block. */
  pendingBytes = 0;
  #pending: Buffer[] = [];
  /** Number of bytes that must be buffered before parsing can continue: the magic bytes, a header, or a whole block. */
  #wanted: number;

  constructor(private readonly file: BlockFile) {
    this.#wanted = file.magic.length;
  }

  /** Takes the next bytes of the file, and yields each block that they complete. */
  *push(bytes: Buffer): Generator<Block> {
    const { file } = this;
    this.#pending.push(bytes);
    this.pendingBytes += bytes.length;
    while (this.pendingBytes >= this.#wanted) {
      const buffered =
        this.#pending.length === 1 ? (this.#pending[0] as Buffer) : Buffer.concat(this.#pending);
      if (!this.hasMagic) {
        if (!this.#takeWanted(buffered).equals(file.magic)) throw file.wrongFormatError();
        this.hasMagic = true;
        continue;
      }
      // At least a block's header is buffered. It says how long the whole block is.
      const length = buffered.readUInt32BE(LENGTH_OFFSET);
      if (length > BODY_BYTES_MAX) throw file.damagedError(`a block has the invalid length ${length}`);
      this.#wanted = BLOCK_HEADER_BYTES + length;
      if (buffered.length < this.#wanted) return;
      yield decodeBlock(this.#takeWanted(buffered), file);
    }
  }

  /** Consumes and returns the first `#wanted` of the buffered bytes. The header of a block is expected next. */
  #takeWanted(buffered: Buffer): Buffer {
    const taken = buffered.subarray(0, this.#wanted);
    this.pendingBytes -= taken.length;
    this.#pending = this.pendingBytes === 0 ? [] : [buffered.subarray(taken.length)];
    this.#wanted = BLOCK_HEADER_BYTES;
    return taken;
  }
}

function crcOf(bytes: Buffer, start: number, end: number): number {
  return crc32Of(bytes, start + BLOCK_HEADER_BYTES, end, crc32Of(bytes, start, start + CRC_OFFSET));
}
