/**
 * Tracks an upper bound on the size of LevelDB's memtable (its in-memory write buffer), so that reader-barrier.ts can
 * tell in advance which writes may replace it. LevelDB replaces the memtable at the first write that finds it larger
 * than the write buffer size (MakeRoomForWrite). The only visible sign of that is a new LevelDB log file.
 *
 * An operation allocates an entry (key, value, sequence number and lengths) and a skip list node (db/memtable.cc,
 * db/skiplist.h). Both come from arena blocks of 4 KiB. Less than a quarter of each block stays unused. An allocation
 * larger than a quarter of a block gets a block of its own (util/arena.cc).
 */

const BLOCK_BYTES = 4096;
const LARGE_BYTES = BLOCK_BYTES / 4;
/** Worst-case overhead factor: the size of a block and its pointer, divided by the minimum that is used of it. */
const OVERHEAD_FACTOR = (BLOCK_BYTES + 8) / (BLOCK_BYTES - LARGE_BYTES);
/** Sequence number and lengths. */
const ENTRY_BYTES = 18;
/** A generous size for a skip list node. The average is 27 bytes: heights are random, and nearly all are 1 or 2. */
const NODE_BYTES = 40;

/** An upper bound on the memtable space of one operation. The 8 bytes are the arena's pointer to a separate block. */
export function memtableBytesOf(keyBytes: number, valueBytes: number): number {
  const entry = keyBytes + valueBytes + ENTRY_BYTES;
  return (entry > LARGE_BYTES ? entry + 8 : entry * OVERHEAD_FACTOR) + NODE_BYTES * OVERHEAD_FACTOR;
}

export class MemtableEstimate {
  private bytes = 2 * BLOCK_BYTES;

  constructor(private readonly writeBufferBytes: number) {}

  /** False if the next write certainly does not replace the memtable. */
  get mayBeFull(): boolean {
    return this.bytes > this.writeBufferBytes;
  }

  add(bytes: number): void {
    this.bytes += bytes;
  }

  reset(): void {
    this.bytes = 2 * BLOCK_BYTES;
  }
}
