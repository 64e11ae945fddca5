/** The sealed segments of a log, in the order of their slots. Each begins where the one before it ends. */
import type { Slot } from '@kvd/paxos';
import type { SealedSegment } from './log-records.js';

export class SealedTable {
  constructor(readonly all: SealedSegment[] = []) {}

  /** The segment with this slot, which must not be truncated. */
  find(slot: Slot): SealedSegment | undefined {
    return this.all[this.countBefore(slot)];
  }

  /** Adds the next segment, or replaces the one with the same last slot. */
  put(sealed: SealedSegment): void {
    this.all[this.countBefore(sealed.lastSlot)] = sealed;
  }

  /** The segments that have no slot above this one. */
  through(slot: Slot): readonly SealedSegment[] {
    return this.all.slice(0, this.countBefore(slot + 1));
  }

  dropThrough(slot: Slot): void {
    this.all.splice(0, this.countBefore(slot + 1));
  }

  private countBefore(slot: Slot): number {
    let low = 0;
    let high = this.all.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.all[middle] as SealedSegment).lastSlot < slot) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}
