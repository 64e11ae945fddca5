/**
 * Reads the blocks and entries of a LevelDB table file (SSTable; LevelDB's doc/table_format.md), verifying the checksum
 * of each block. kvd uses it to inspect tables without opening the database.
 *
 * A table ends with a footer that locates two blocks: the index, which lists the data blocks, and the metaindex, which
 * lists the other blocks. Error messages call the table "it", because this file does not know its name.
 */
import { fstatSync } from 'node:fs';
import { uncompress } from 'snappyjs';
import { damaged } from '../errors.js';
import { readFully, withReadRetries } from '../read-retry.js';
import { hasChecksum, LevelByteReader } from './level-format.js';

/** Two block handles, padded with zeros, and the magic number. */
const FOOTER_BYTES = 48;
const MAGIC = Buffer.from('57fb808b247547db', 'hex');
/** Follows each block: its compression type, and the checksum of both. */
const TRAILER_BYTES = 5;
/** The compression type of a block that is compressed with Snappy. */
const SNAPPY = 1;
/** Bytes read at a time. Blocks are small, usually 4 KiB, so one read covers many. */
const READ_AHEAD_BYTES = 1024 * 1024;

/** Offset and size of a block, excluding its trailer. */
export interface BlockHandle {
  readonly offset: number;
  readonly size: number;
}

export interface TableBlock {
  readonly content: Buffer;
  readonly compression: number;
}

export class TableFile {
  private readonly size: number;
  /** The read-ahead buffer, and its offset in the file. */
  private buffer = Buffer.alloc(0);
  private bufferOffset = 0;

  constructor(private readonly file: number) {
    this.size = fstatSync(file).size;
  }

  footer(): { readonly metaIndex: BlockHandle; readonly index: BlockHandle } {
    if (this.size < FOOTER_BYTES) throw damaged('it is too short for a table');
    const footer = this.read(this.size - FOOTER_BYTES, FOOTER_BYTES);
    if (!footer.subarray(-MAGIC.length).equals(MAGIC))
      throw damaged('its footer lacks the magic number of a table');
    const handles = new LevelByteReader(footer);
    return { metaIndex: readBlockHandle(handles), index: readBlockHandle(handles) };
  }

  /** Valid until the next block is read. */
  block({ offset, size }: BlockHandle): TableBlock {
    const end = offset + size + TRAILER_BYTES;
    if (end > this.size - FOOTER_BYTES)
      throw damaged(`the block at ${offset} extends past the end of the data`);
    const bytes = this.read(offset, size + TRAILER_BYTES);
    if (!hasChecksum(bytes.subarray(0, size + 1), bytes.readUInt32LE(size + 1)))
      throw damaged(`the block at ${offset} fails its checksum`);
    return { content: bytes.subarray(0, size), compression: bytes.readUInt8(size) };
  }

  private read(offset: number, length: number): Buffer {
    const from = offset - this.bufferOffset;
    if (from >= 0 && from + length <= this.buffer.length) return this.buffer.subarray(from, from + length);
    const buffer = Buffer.allocUnsafeSlow(Math.min(Math.max(length, READ_AHEAD_BYTES), this.size - offset));
    const read = withReadRetries('it', () => readFully(this.file, buffer, offset));
    if (read < length) throw damaged('it was truncated while being read');
    this.buffer = buffer.subarray(0, read);
    this.bufferOffset = offset;
    return this.buffer.subarray(0, length);
  }
}

/** The block handles in an index or metaindex block. */
export function blockHandlesIn(block: TableBlock): readonly BlockHandle[] {
  return [...entriesIn(block)].map(blockHandleOf);
}

/** The block that an entry of an index or metaindex block refers to. */
export function blockHandleOf({ value }: TableEntry): BlockHandle {
  return readBlockHandle(new LevelByteReader(value));
}

export interface TableEntry {
  readonly key: Buffer;
  readonly value: Buffer;
}

export function* entriesIn({ content, compression }: TableBlock): Generator<TableEntry> {
  const block = compression === SNAPPY ? uncompress(content) : content;
  // A block ends with the offsets of its restart points and their count, 4 bytes each. A full scan skips them.
  const restarts = block.readUInt32LE(block.length - 4);
  const entries = new LevelByteReader(block.subarray(0, block.length - 4 * (restarts + 1)));
  let key = Buffer.alloc(0);
  while (!entries.isAtEnd) {
    // Prefix compression: the prefix that a key shares with the previous key is not stored again.
    const shared = entries.readVarint();
    const keyBytes = entries.readVarint();
    const valueBytes = entries.readVarint();
    key = Buffer.concat([key.subarray(0, shared), entries.readBytes(keyBytes)]);
    yield { key, value: entries.readBytes(valueBytes) };
  }
}

function readBlockHandle(reader: LevelByteReader): BlockHandle {
  return { offset: reader.readVarint(), size: reader.readVarint() };
}
