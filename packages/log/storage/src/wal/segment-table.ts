/** The segments of the write-ahead log that are not sealed, and the highest slot in each. It decides when one is no longer needed. */
import type { Slot } from '@kvd/paxos';
import type { EntryPointer, WalCheckpoint } from '../records/log-records.js';
import type { SegmentNumber } from './wal-files.js';

export class SegmentTable {
  /** In ascending order of segments. 0 for a segment without entries. */
  private readonly lastSlots: Map<SegmentNumber, Slot>;

  constructor(checkpoint: WalCheckpoint | null) {
    this.lastSlots = new Map(checkpoint?.segments.map(({ segment, lastSlot }) => [segment, lastSlot]));
  }

  get numbers(): ReadonlySet<SegmentNumber> {
    return new Set(this.lastSlots.keys());
  }

  get last(): SegmentNumber {
    return [...this.lastSlots.keys()].at(-1) ?? 0;
  }

  /** Adds the segment if it is new, and notes these entries of it. */
  add(segment: SegmentNumber, entries: readonly EntryPointer[] = []): void {
    let lastSlot = this.lastSlots.get(segment) ?? 0;
    for (const { slot } of entries) lastSlot = Math.max(lastSlot, slot);
    this.lastSlots.set(segment, lastSlot);
  }

  /** The segments before `active` that have no slot above `through`, to which the log is truncated or sealed. */
  obsolete(active: SegmentNumber, through: Slot): SegmentNumber[] {
    const obsolete: SegmentNumber[] = [];
    for (const [segment, lastSlot] of this.lastSlots)
      if (segment < active && lastSlot <= through) obsolete.push(segment);
    return obsolete;
  }

  drop(segments: readonly SegmentNumber[]): void {
    for (const segment of segments) this.lastSlots.delete(segment);
  }

  toRecord(): WalCheckpoint['segments'] {
    return [...this.lastSlots].map(([segment, lastSlot]) => ({ segment, lastSlot }));
  }
}
