/**
 * Estimates how full the memory table of a LevelDB is at most. LevelDB writes the table out at the first
 * write that finds more in it than the write buffer size (MakeRoomForWrite). The only sign of that is a new
 * write-ahead file.
 *
 * An operation takes its key and value with a number and lengths, and a node of the skip list
 * (db/memtable.cc, db/skiplist.h). Both are cut from blocks of 4 KiB. Less than a quarter of such a block
 * stays unused. Anything larger than a quarter gets a block of its own (util/arena.cc).
 */

const BLOCK_BYTES = 4096;
const LARGE_BYTES = BLOCK_BYTES / 4;
/** A block and the pointer to it, divided by the part of it that is used at least. */
const WASTE = (BLOCK_BYTES + 8) / (BLOCK_BYTES - LARGE_BYTES);
/** Number of the write, and lengths. */
const ENTRY_BYTES = 18;
/** The average is 27, in every table: nodes have random heights, and nearly all are 1 or 2. */
const NODE_BYTES = 40;

export function memoryOf(keyBytes: number, valueBytes: number): number {
  const entry = keyBytes + valueBytes + ENTRY_BYTES;
  return (entry > LARGE_BYTES ? entry + 8 : entry * WASTE) + NODE_BYTES * WASTE;
}

export class MemoryTable {
  private bytes = 2 * BLOCK_BYTES;

  constructor(private readonly writeBufferBytes: number) {}

  /** False if LevelDB certainly keeps this table at the next write. */
  get mayBeFull(): boolean {
    return this.bytes > this.writeBufferBytes;
  }

  add(bytes: number): void {
    this.bytes += bytes;
  }

  replaced(): void {
    this.bytes = 2 * BLOCK_BYTES;
  }
}
