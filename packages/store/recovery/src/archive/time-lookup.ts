/**
 * Resolves a recovery target time to the last slot as of that time, by searching the timestamps of the archived batches
 * (time-search.ts in state). The leaders' clocks may have been wrong, so there can be several candidates.
 *
 * Point-in-time recovery uses this. A batch is the commands of one slot. It has two timestamps: the leader's wall clock
 * (`wallMs`), and cluster time (`clusterMs`), which never goes back. The archive is divided into recovery windows. Each
 * has base backups (full copies of the state) and log segment files without gaps, and holds everything that was chosen
 * up to its `completeMs`.
 */
import {
  type ArchiveDirectory,
  ArchiveError,
  type ArchiveSegment,
  readSegment,
  type RecoveryWindow,
  stampOf,
} from '@kvd/archive';
import type { Slot } from '@kvd/paxos';
import { type ClockStamp, searchByTime, timeText } from '@kvd/state';
import { isRedacted } from './redaction/redacted-files.js';
import { notInArchive } from './restore-plan.js';
import { readEffects } from './redaction/effects-format.js';

/** The timestamps of a batch, with its slot. */
interface SlotStamp extends ClockStamp {
  readonly slot: Slot;
}

/** The result of looking up a time in the archived log. */
interface SlotsAt {
  /** The last slot as of that time. If that is ambiguous, all candidates in ascending order. */
  readonly slots: readonly Slot[];
  /** True if the time may also lie before the start of the archive. */
  readonly mayBeOlder: boolean;
  /** When a batch was proposed, corrected for wrong clocks. */
  readonly timeOf: (stamp: ClockStamp) => number;
}

/** The slots above `after`, through `end`, are unreadable. That matters only if the target may be among them. */
interface DamagedRange {
  readonly after: Slot;
  readonly end: Slot;
  readonly error: ArchiveError;
}

/** @throws ArchiveError out-of-range, damaged */
export async function slotsAt(
  directory: ArchiveDirectory,
  windows: readonly RecoveryWindow[],
  atMs: number,
): Promise<SlotsAt> {
  const reader = new StampReader(
    directory,
    windows.flatMap((window) => window.segments),
  );
  // The search can also take a reading of the client's clock into account, but there is none here.
  const clientClock = undefined;
  // `stamps` are the timestamps that the search read, and `timesMs` their times, corrected for wrong clocks. Each
  // candidate is an index into them: the last batch up to `atMs`, or -1 if `atMs` is before the first batch.
  const { stamps, timesMs, found: candidates } = await searchByTime<SlotStamp>(reader, clientClock, atMs);
  const slots: Slot[] = [];
  for (const index of candidates) {
    const batchSlot = stamps[index]?.slot ?? 0;
    const nextBatchSlot = stamps[index + 1]?.slot ?? Number.POSITIVE_INFINITY;
    const slot = restorableSlot(windows, atMs, batchSlot, nextBatchSlot);
    if (slot === null) continue;
    // If a slot between the candidate and the next known batch is unreadable, it may be the true target.
    const damage = reader.damagedRanges.find(({ after, end }) => slot < end && after + 1 < nextBatchSlot);
    if (damage !== undefined) throw damage.error;
    slots.push(slot);
  }
  if (slots.length === 0) throw notInArchive(windows, timeText(atMs));
  const timeOf = ({ clusterMs, wallMs }: ClockStamp): number => {
    const index = stamps.findIndex((stamp) => stamp.clusterMs === clusterMs && stamp.wallMs === wallMs);
    return timesMs[index] ?? wallMs;
  };
  return { slots, mayBeOlder: slots.length < candidates.length, timeOf };
}

/**
 * The slot to restore if `atMs` lies between the batches in `batchSlot` (0 if there is none) and `nextBatchSlot`
 * (Infinity if there is none). Null if the archive does not cover that time.
 */
function restorableSlot(
  windows: readonly RecoveryWindow[],
  atMs: number,
  batchSlot: Slot,
  nextBatchSlot: Slot,
): Slot | null {
  // The last batch before `atMs` may be older than the archive. The oldest base backup then has the state as of `atMs`,
  // if it was taken by that time and precedes the next batch.
  const oldestBase = windows[0]?.bases[0];
  const isCoveredByBase =
    oldestBase !== undefined && oldestBase.wallMs <= atMs && oldestBase.slot < nextBatchSlot;
  const slot = Math.max(batchSlot, isCoveredByBase ? oldestBase.slot : 0);
  const window = windows.findLast(({ bases }) => (bases[0]?.slot ?? 0) <= slot);
  const { lastSlot = 0, completeMs = 0 } = window ?? {};
  const isOutsideWindows = slot > lastSlot;
  const windowEndsTooEarly = nextBatchSlot > lastSlot && atMs > completeMs;
  return isOutsideWindows || windowEndsTooEarly ? null : slot;
}

/**
 * Reads the timestamps of the segments for `searchByTime()`, which asks for the `first()` of every segment, and for
 * `all()` of the last segment and of those near the target time.
 */
class StampReader {
  /** The damage that `all()` has met. */
  readonly damagedRanges: DamagedRange[] = [];

  constructor(
    private readonly directory: ArchiveDirectory,
    private readonly segments: readonly ArchiveSegment[],
  ) {}

  get count(): number {
    return this.segments.length;
  }

  /** Undefined if the segment has no batch, or is damaged before its first one. */
  async first(segmentIndex: number): Promise<SlotStamp | undefined> {
    try {
      for await (const stamp of this.stampsOf(segmentIndex)) return stamp;
    } catch (error) {
      if (!(error instanceof ArchiveError)) throw error;
    }
    return undefined;
  }

  /**
   * Returns the timestamps up to any damage. `other` is the reading of a second clock at the end of the segment, which
   * helps to expose a wrong clock.
   */
  async all(segmentIndex: number): Promise<{ stamps: SlotStamp[]; other: ClockStamp | undefined }> {
    const stamps: SlotStamp[] = [];
    const { completeMs, last: end } = this.segments[segmentIndex] as ArchiveSegment;
    try {
      for await (const stamp of this.stampsOf(segmentIndex)) {
        // Timestamps advance once per tick, so many batches share one. Keep only the last of those batches.
        if (stamps.at(-1)?.wallMs === stamp.wallMs) stamps.pop();
        stamps.push(stamp);
      }
    } catch (error) {
      if (!(error instanceof ArchiveError)) throw error;
      const after = stamps.at(-1)?.slot ?? this.lastSlotBefore(segmentIndex);
      this.damagedRanges.push({ after, end, error });
    }
    const lastStamp = stamps.at(-1);
    return { stamps, other: lastStamp && completeMs > 0 ? { ...lastStamp, wallMs: completeMs } : undefined };
  }

  /** The timestamps of a segment's batches, excluding those that the previous segment also contains. */
  private async *stampsOf(segmentIndex: number): AsyncGenerator<SlotStamp> {
    const previousLastSlot = this.lastSlotBefore(segmentIndex);
    const segment = this.segments[segmentIndex] as ArchiveSegment;
    if (isRedacted(segment)) {
      for await (const items of readEffects(this.directory, segment.name))
        for (const item of items)
          if (item.type === 'point' && item.stamp !== null && item.slot > previousLastSlot)
            yield { slot: item.slot, ...item.stamp };
      return;
    }
    for await (const item of readSegment(this.directory, segment)) {
      if (item.type !== 'entry' || item.slot <= previousLastSlot) continue;
      const stamp = stampOf(item.value);
      if (stamp) yield { slot: item.slot, clusterMs: stamp.clusterMs, wallMs: stamp.wallMs };
    }
  }

  /** The last slot of the previous segment, or 0 if there is none. */
  private lastSlotBefore(segmentIndex: number): Slot {
    return this.segments[segmentIndex - 1]?.last ?? 0;
  }
}
