/**
 * The log retention window: how many applied slots are kept for those who lag, limited both by count and by bytes.
 * Without the byte limit, ten thousand large batches would fill a disk.
 * Sizes are known only for slots applied by this process; older slots are limited by count only.
 */
import type { Slot } from '@kvd/paxos';

/**
 * The log keeps at most this many bytes of applied batches, however few slots that is. With a quarter of this, a
 * replica that missed two seconds of large writes would need a snapshot.
 */
export const LOG_RETENTION_BYTES = 256 * 1024 * 1024;
/** The count is checked once per this many slots, not for every slot. */
const SHRINK_SLOTS = 256;

export class LogWindow {
  /** The sizes of the slots from `firstSlot` on, in bytes. */
  private readonly sizes: number[] = [];
  private firstSlot: Slot = 0;
  private bytes = 0;
  /** Slots through this one are beyond the bounds. */
  private droppedThrough: Slot = 0;

  constructor(
    private readonly slotsMax: number,
    private readonly bytesMax = LOG_RETENTION_BYTES,
  ) {}

  /** Slots come in order. After a snapshot has skipped some, counting starts again. */
  onApplied(slot: Slot, bytes: number): void {
    if (slot !== this.firstSlot + this.sizes.length) {
      this.sizes.length = 0;
      this.bytes = 0;
      this.firstSlot = slot;
    }
    this.sizes.push(bytes);
    this.bytes += bytes;
    if (this.sizes.length >= this.slotsMax + SHRINK_SLOTS || this.bytes > this.bytesMax) this.shrink();
  }

  /** The last slot that need not be kept for others, if the state on disk goes through `durableThrough`. */
  truncatableThrough(durableThrough: Slot): Slot {
    return Math.min(durableThrough, Math.max(durableThrough - this.slotsMax, this.droppedThrough));
  }

  private shrink(): void {
    let count = 0;
    while (
      this.sizes.length - count > this.slotsMax ||
      (this.bytes > this.bytesMax && count < this.sizes.length - 1)
    ) {
      this.bytes -= this.sizes[count] as number;
      count += 1;
    }
    this.sizes.splice(0, count);
    this.firstSlot += count;
    this.droppedThrough = this.firstSlot - 1;
  }
}
