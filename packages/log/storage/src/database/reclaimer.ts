/**
 * Reclaims the disk space of deleted records by manual LevelDB compaction. LevelDB reclaims space by itself only when
 * it compacts tables whose key ranges overlap. Where keys only increase, as the slot numbers of the Paxos log do,
 * tables never overlap, so compaction must be requested.
 *
 * Callers pass the whole range up to the last deleted key. So each run also reclaims what an earlier run had to leave
 * because of an open reader or a full disk. The range is compacted in chunks, because the database cannot close and the
 * process cannot exit during a compaction.
 */
import type { CompactableStore, KeyRange } from './ordered-store.js';

const CHUNK_BYTES = 64 * 1024 * 1024;
/** To halve a range, this many leading bytes of its first and last key are treated as numbers and averaged. */
const SPLIT_BYTES = 16;

export class Reclaimer {
  private running = false;
  private stopped = false;

  constructor(private readonly store: CompactableStore) {}

  /**
   * Compacts `range` in the background, if `shouldCompact` returns true for the current size of the whole store,
   * including deleted records. `done` receives the size afterwards. It receives null if the run was not needed, failed
   * or was stopped, or if another run is in progress.
   */
  reclaim(
    range: KeyRange,
    shouldCompact: (bytes: number) => boolean,
    done: (bytesLeft: number | null) => void,
  ): void {
    if (this.running) return done(null);
    this.running = true;
    this.stopped = false;
    const end = (bytesLeft: number | null): void => {
      this.running = false;
      done(bytesLeft);
    };
    this.store.bytes(null, (error, bytes) => {
      if (error !== null || !shouldCompact(bytes)) return end(null);
      this.compactFrom(range, (isComplete) => {
        if (!isComplete) return end(null);
        this.store.bytes(null, (failure, left) => end(failure === null ? left : null));
      });
    });
  }

  /** Prevents further chunks from starting. Call it before closing the store. */
  stop(): void {
    this.stopped = true;
  }

  private compactFrom(range: KeyRange, done: (isComplete: boolean) => void): void {
    if (this.stopped) return done(false);
    this.firstChunkOf(range, (chunk, bytes) => {
      if (chunk === null) return done(false);
      const next = (error: Error | null): void => {
        if (error !== null || chunk.lt === range.lt) return done(error === null);
        this.compactFrom({ gte: chunk.lt, lt: range.lt }, done);
      };
      // Each compaction makes LevelDB flush its memtable, so empty chunks are skipped.
      if (bytes > 0) this.store.compact(chunk, next);
      else next(null);
    });
  }

  /**
   * Halves the range until its first part is at most CHUNK_BYTES. `done` gets that part (null on error) and its size.
   */
  private firstChunkOf(range: KeyRange, done: (chunk: KeyRange | null, bytes: number) => void): void {
    this.store.bytes(range, (error, bytes) => {
      if (error !== null) return done(null, 0);
      const lt = midpoint(range.gte, range.lt);
      if (bytes <= CHUNK_BYTES || lt === null) done(range, bytes);
      else this.firstChunkOf({ gte: range.gte, lt }, done);
    });
  }
}

/** The key halfway between two keys; null if their first SPLIT_BYTES bytes are too close to have one. */
function midpoint(low: Buffer, high: Buffer): Buffer | null {
  const between = (keyPrefixAsNumber(low) + keyPrefixAsNumber(high)) / 2n;
  if (between === keyPrefixAsNumber(low)) return null;
  return Buffer.from(between.toString(16).padStart(2 * SPLIT_BYTES, '0'), 'hex');
}

function keyPrefixAsNumber(key: Buffer): bigint {
  const bytes = Buffer.alloc(SPLIT_BYTES);
  key.copy(bytes, 0, 0, SPLIT_BYTES);
  return BigInt(`0x${bytes.toString('hex')}`);
}
