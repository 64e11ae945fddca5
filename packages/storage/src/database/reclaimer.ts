/**
 * Reclaims the disk space of deleted records by manual compaction. LevelDB reclaims space when it compacts overlapping
 * tables. Where keys only increase, as in the log, tables never overlap, so compaction must be requested.
 *
 * Each run compacts everything up to the last deleted key, so it also reclaims what an earlier compaction had to leave
 * because of an open reader or a full disk. It works in chunks, because the database cannot close and the process
 * cannot exit during a compaction.
 */
import type { CompactableStore, KeyRange } from './ordered-store.js';

const CHUNK_BYTES = 64 * 1024 * 1024;
/** Length of the key prefix used to split a range into chunks. */
const SPLIT_BYTES = 16;

export class Reclaimer {
  private running = false;
  private stopped = false;

  constructor(private readonly store: CompactableStore) {}

  /**
   * Reclaims space in the background, one range at a time. `shouldCompact` receives the current size of the store,
   * including deleted records. `done` receives the size afterwards, or null if nothing was done.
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

  /** Halves the range until the first part is small enough, and returns that part with its size. */
  private firstChunkOf(range: KeyRange, done: (chunk: KeyRange | null, bytes: number) => void): void {
    this.store.bytes(range, (error, bytes) => {
      if (error !== null) return done(null, 0);
      const lt = midpoint(range.gte, range.lt);
      if (bytes <= CHUNK_BYTES || lt === null) done(range, bytes);
      else this.firstChunkOf({ gte: range.gte, lt }, done);
    });
  }
}

/** A key between the two; null if their prefixes are too close. */
function midpoint(low: Buffer, high: Buffer): Buffer | null {
  const between = (numberOf(low) + numberOf(high)) / 2n;
  if (between === numberOf(low)) return null;
  return Buffer.from(between.toString(16).padStart(2 * SPLIT_BYTES, '0'), 'hex');
}

function numberOf(key: Buffer): bigint {
  const bytes = Buffer.alloc(SPLIT_BYTES);
  key.copy(bytes, 0, 0, SPLIT_BYTES);
  return BigInt(`0x${bytes.toString('hex')}`);
}
