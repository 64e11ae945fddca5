/**
 * The segments that the log no longer needs, and keeps for recycling (WAL.md, "Recycling"). A spare keeps its old name until it is
 * used. On disk, it is therefore a segment whose deletion is overdue, which every release deletes after a start.
 */
import type { SegmentNumber } from './wal-files.js';

export class SpareSegments {
  /** False while the disk is short of space. */
  isEnabled = true;
  private spares: SegmentNumber[] = [];
  /** Earlier segments may have erased values, or lie on failing sectors. */
  private firstRecyclable: SegmentNumber = 0;

  constructor(private readonly sparesMax: number) {}

  get numbers(): readonly SegmentNumber[] {
    return this.spares;
  }

  /** Returns true if the segment is kept. The checkpoint that no longer lists it must be on disk. (L6) */
  offer(segment: SegmentNumber): boolean {
    const isKept = this.isEnabled && segment >= this.firstRecyclable && this.spares.length < this.sparesMax;
    if (isKept) this.spares.push(segment);
    return isKept;
  }

  take(): SegmentNumber | undefined {
    return this.spares.shift();
  }

  /** Returns the spares, which the caller then deletes. */
  takeAll(): SegmentNumber[] {
    return this.spares.splice(0);
  }

  /** No segment before this one becomes a spare. */
  excludeBefore(segment: SegmentNumber): void {
    this.firstRecyclable = segment;
  }
}
