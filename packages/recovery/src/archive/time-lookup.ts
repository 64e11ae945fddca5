/**
 * Resolves a recovery target time to the last slot as of that time, by searching the timestamps of the archived batches
 * (time-search.ts in state). The leaders' clocks may have been wrong, so there can be several candidates.
 *
 * Point-in-time recovery uses this. A batch is the commands of one slot. It has two timestamps: the leader's wall clock
 * (`wallMs`), and cluster time (`clusterMs`), which never goes back. The archive is divided into recovery windows. Each
 * has base backups (full copies of the state) and log segment files without gaps, and holds everything that was chosen
 * up to its `completeMs`.
 */
import type { Slot } from '@kvd/paxos';
import { type ClockStamp, searchByTime, timeText } from '@kvd/state';
import { ArchiveError } from '@kvd/storage';
import type { ArchiveDirectory } from './archive-directory.js';
import { stampOf } from './log-format.js';
import { readSegment } from './segments.js';
import { notInArchive, type ArchiveSegment, type RecoveryWindow } from './recovery-windows.js';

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

/** @throws ArchiveError out-of-range, damaged */
export async function slotsAt(
  directory: ArchiveDirectory,
  windows: readonly RecoveryWindow[],
  atMs: number,
): Promise<SlotsAt> {
  const segments = windows.flatMap((window) => window.segments);
  /** The timestamps of a segment's batches, excluding those that the previous segment also contains. */
  async function* stampsOfSegment(segmentIndex: number): AsyncGenerator<SlotStamp> {
    const { last: previousLastSlot = 0 } = segments[segmentIndex - 1] ?? {};
    for await (const item of readSegment(directory, segments[segmentIndex] as ArchiveSegment)) {
      const stamp = item.type === 'entry' && item.slot > previousLastSlot && stampOf(item.value);
      if (stamp) yield { slot: item.slot, clusterMs: stamp.clusterMs, wallMs: stamp.wallMs };
    }
  }
  /** The slots above `after`, through `end`, are unreadable. That matters only if the target may be among them. */
  const damagedRanges: { readonly after: Slot; readonly end: Slot; readonly error: ArchiveError }[] = [];
  // The search reads the `first` timestamp of every segment, and `all` timestamps of those near `atMs`. It returns the
  // `stamps` that it read, their corrected `timesMs`, and in `found` the indexes of the candidates (-1: before the
  // first stamp). The `undefined` argument means that there is no reading of the client's clock.
  const {
    stamps,
    timesMs,
    found: candidateIndexes,
  } = await searchByTime<SlotStamp>(
    {
      count: segments.length,
      first: async (segmentIndex) => {
        try {
          for await (const stamp of stampsOfSegment(segmentIndex)) return stamp;
        } catch (error) {
          // Ignore a damaged segment here, but rethrow any other error.
          asArchiveError(error);
        }
        return undefined;
      },
      all: async (segmentIndex) => {
        const segmentStamps: SlotStamp[] = [];
        const { completeMs, last: end } = segments[segmentIndex] as ArchiveSegment;
        try {
          for await (const stamp of stampsOfSegment(segmentIndex)) {
            // Timestamps advance once per tick, so many batches share one. Keep only the last of those batches.
            if (segmentStamps.at(-1)?.wallMs === stamp.wallMs) segmentStamps.pop();
            segmentStamps.push(stamp);
          }
        } catch (error) {
          damagedRanges.push({
            after: segmentStamps.at(-1)?.slot ?? segments[segmentIndex - 1]?.last ?? 0,
            end,
            error: asArchiveError(error),
          });
        }
        const lastStamp = segmentStamps.at(-1);
        // `other` is the reading of a second clock at the end of the segment, which helps to expose a wrong clock.
        return {
          stamps: segmentStamps,
          other: lastStamp && completeMs > 0 ? { ...lastStamp, wallMs: completeMs } : undefined,
        };
      },
    },
    undefined,
    atMs,
  );
  const timeOf = ({ clusterMs, wallMs }: ClockStamp): number => {
    const index = stamps.findIndex((stamp) => stamp.clusterMs === clusterMs && stamp.wallMs === wallMs);
    return timesMs[index] ?? wallMs;
  };
  const oldestBase = windows[0]?.bases[0];
  // Each candidate is the last batch before `atMs`. Convert it to a slot that the archive can restore, or drop it.
  const slots = candidateIndexes.flatMap((index) => {
    const nextBatchSlot = stamps[index + 1]?.slot ?? Number.POSITIVE_INFINITY;
    // That batch may be older than the archive. The oldest base backup then has the state as of `atMs`, if it was taken
    // by that time and precedes the next batch.
    const isCoveredByBase =
      oldestBase !== undefined && oldestBase.wallMs <= atMs && oldestBase.slot < nextBatchSlot;
    const candidateSlot = Math.max(stamps[index]?.slot ?? 0, isCoveredByBase ? oldestBase.slot : 0);
    const window = windows.findLast(({ bases }) => (bases[0]?.slot ?? 0) <= candidateSlot);
    const { lastSlot = 0, completeMs = 0 } = window ?? {};
    // Drop a candidate that lies outside every window, or if the window ends before `atMs`.
    if (candidateSlot > lastSlot || (nextBatchSlot > lastSlot && atMs > completeMs)) return [];
    // If a slot between the candidate and the next known batch is unreadable, it may be the true target.
    const damage = damagedRanges.find(({ after, end }) => candidateSlot < end && after + 1 < nextBatchSlot);
    if (damage !== undefined) throw damage.error;
    return [candidateSlot];
  });
  if (slots.length === 0) throw notInArchive(windows, timeText(atMs));
  return { slots, mayBeOlder: slots.length < candidateIndexes.length, timeOf };
}

function asArchiveError(error: unknown): ArchiveError {
  if (error instanceof ArchiveError) return error;
  throw error;
}
