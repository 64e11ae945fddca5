/**
 * Has LevelDB drop the tombstones of many deleted keys. A scan passes over every tombstone in its range, and LevelDB may never
 * compact a range that is no longer written.
 */
import { type CompactableStore, keyAfter, Reclaimer, type StoreOp } from '@kvd/storage';
import { isKeyRecord } from './state-records.js';

/** Passing over this many tombstones takes about a millisecond. */
const DELETIONS_MIN = 20_000;
/** If their range has more bytes than this for each, the deletions are scattered, and not worth rewriting it. */
const BYTES_PER_DELETION_MAX = 1024;

/** Deletions of keys, and the range that they span. */
export class Deletions {
  count = 0;
  first: Buffer | null = null;
  last: Buffer | null = null;

  addAll(ops: readonly StoreOp[]): void {
    for (const { key, value } of ops) if (value === null && isKeyRecord(key)) this.add(1, key, key);
  }

  add(count: number, first: Buffer, last: Buffer): void {
    this.count += count;
    if (this.first === null || first.compare(this.first) < 0) this.first = first;
    if (this.last === null || last.compare(this.last) > 0) this.last = last;
  }
}

export class TombstoneCompactor {
  private pending = new Deletions();
  private isRunning = false;
  private isStopped = false;
  private readonly reclaimer: Reclaimer;

  constructor(private readonly records: CompactableStore) {
    this.reclaimer = new Reclaimer(records);
  }

  onWritten({ count, first, last }: Deletions): void {
    if (first === null || last === null) return;
    // Earlier deletions elsewhere would make a large one look scattered.
    if (count >= DELETIONS_MIN && this.pending.count < DELETIONS_MIN) this.pending = new Deletions();
    this.pending.add(count, first, last);
    this.compactIfDue();
  }

  resume(): void {
    this.isStopped = false;
  }

  /** Call it before closing the store. */
  stop(): void {
    this.isStopped = true;
    this.reclaimer.stop();
  }

  private compactIfDue(): void {
    const { count, first, last } = this.pending;
    if (this.isRunning || this.isStopped || count < DELETIONS_MIN || first === null || last === null) return;
    this.pending = new Deletions();
    this.isRunning = true;
    const end = (): void => {
      this.isRunning = false;
      this.compactIfDue();
    };
    const range = { gte: first, lt: keyAfter(last) };
    this.records.bytes(range, (error, bytes) => {
      if (error !== null || this.isStopped || bytes > count * BYTES_PER_DELETION_MAX) return end();
      this.reclaimer.reclaim(range, () => true, end);
    });
  }
}
