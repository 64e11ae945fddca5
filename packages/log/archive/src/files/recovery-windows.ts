/**
 * Computes which points in time an archive can restore. An archive holds base backups (the full state as of one slot)
 * and log segments (files with the chosen values of slots `first` to `last`). A **recovery window** is a contiguous run
 * of the log together with the base backups in it: every point from its first base backup on can be restored. No I/O.
 */
import type { Slot } from '@kvd/paxos';
import type { BaseBackupName, SegmentName, ArchiveProgress } from './archive-directory.js';

export interface BaseBackup extends BaseBackupName {
  readonly revision: number;
  /** A time at which the cluster had this state. */
  readonly wallMs: number;
  /** The version of the code that produced the state, as in the origin of a log (log-format.ts). */
  readonly version: string;
  readonly bytes: number;
}

export interface ArchiveSegment extends SegmentName {
  /** When the leader proposed the segment's latest batch of commands. */
  readonly latestMs: number;
  /** Everything chosen up to this time is in the archive. */
  readonly completeMs: number;
  /** The revision after the segment's last slot; 0 if unknown. */
  readonly revision: number;
  readonly bytes: number;
}

export interface RecoveryWindow {
  /** Ascending, at least one. */
  readonly bases: readonly BaseBackup[];
  /** In ascending order, without gaps between them. */
  readonly segments: readonly ArchiveSegment[];
  readonly lastSlot: Slot;
  /** The highest revision known to be in the window. */
  readonly revision: number;
  /** True if the last segment does not know its final revision (it records 0), so `revision` may be too low. */
  readonly mayHaveLaterRevisions: boolean;
  /** Everything chosen between the first base backup and this time is in the archive. */
  readonly completeMs: number;
}

/**
 * Returns the recovery windows in ascending order. Segments without an earlier base backup are left out.
 * @param progress how far the archiving process last reported the archive to be complete
 */
export function recoveryWindowsOf(
  bases: readonly BaseBackup[],
  segments: readonly ArchiveSegment[],
  progress: ArchiveProgress | null = null,
): RecoveryWindow[] {
  return chainsOf(bases, segments)
    .filter((chain) => chain.bases.length > 0)
    .sort((a, b) => a.first - b.first)
    .map((chain, index, allChains) => {
      const isLastWindow = index === allChains.length - 1;
      const files = [...chain.bases, ...chain.segments];
      // No segment is written while the log is idle, but `progress.completeMs` keeps advancing. It applies to the last
      // window, provided that this window has every slot that `progress` reports.
      const progressApplies = progress !== null && isLastWindow && progress.slot <= chain.last;
      return {
        bases: chain.bases,
        segments: chain.segments,
        lastSlot: chain.last,
        // A segment that was fetched again may know neither its revision nor its time.
        revision: Math.max(maxOf(files, 'revision'), progressApplies ? progress.revision : 0),
        mayHaveLaterRevisions: chain.segments.at(-1)?.revision === 0,
        // Later base backups are ignored, because their replica's clock may have been fast.
        completeMs: Math.max(
          progressApplies ? progress.completeMs : 0,
          chain.bases[0]?.wallMs ?? 0,
          chain.segments.findLast(({ completeMs }) => completeMs > 0)?.completeMs ?? 0,
        ),
      };
    });
}

/** Consecutive slots. */
export interface SlotRange {
  readonly first: Slot;
  readonly last: Slot;
}

/** The parts of `range` that no segment has, in ascending order. */
export function holesIn(range: SlotRange, segments: readonly SlotRange[]): SlotRange[] {
  const holes: SlotRange[] = [];
  let next = range.first;
  for (const { first, last } of segments.toSorted((a, b) => a.first - b.first)) {
    if (first > range.last) break;
    if (first > next) holes.push({ first: next, last: first - 1 });
    next = Math.max(next, last + 1);
  }
  return next > range.last ? holes : [...holes, { first: next, last: range.last }];
}

/** A log of this size is replayed within a minute or two. */
const LOG_BYTES_MIN = 128 * 1024 * 1024;

/** True if a restore is faster from another base of this size than by replaying this much log. */
export function isLogWorthABase(logBytes: number, base: BaseBackup): boolean {
  return logBytes > Math.max(LOG_BYTES_MIN, base.bytes);
}

/** A run of segments without gaps, covering the slots `first` to `last`. It is a window if it has a base backup. */
interface Chain {
  readonly first: Slot;
  last: Slot;
  readonly segments: ArchiveSegment[];
  readonly bases: BaseBackup[];
}

/** Joins the segments into chains, and assigns each base backup to the chain that contains or continues it. */
function chainsOf(bases: readonly BaseBackup[], segments: readonly ArchiveSegment[]): Chain[] {
  const chains: Chain[] = [];
  const ordered = [...segments].sort((a, b) => a.first - b.first || b.last - a.last);
  for (const segment of ordered) {
    const chain = chains.at(-1);
    // A merged segment may still coexist with the segments that it was built from.
    if (chain !== undefined && segment.last <= chain.last) continue;
    // Segments may overlap if the second one came from a lagging replica.
    if (chain !== undefined && segment.first <= chain.last + 1) {
      chain.segments.push(segment);
      chain.last = segment.last;
    } else chains.push({ first: segment.first, last: segment.last, segments: [segment], bases: [] });
  }
  for (const base of [...bases].sort((a, b) => a.slot - b.slot)) {
    const chain = chains.find(({ first, last }) => first <= base.slot + 1 && base.slot <= last);
    if (chain !== undefined) chain.bases.push(base);
    // No segment adjoins this backup, so it forms a window with an empty range of slots.
    else chains.push({ first: base.slot + 1, last: base.slot, segments: [], bases: [base] });
  }
  return chains;
}

/** The highest value of a field; 0 if there is none. */
export function maxOf<Name extends string>(
  items: readonly Readonly<Record<Name, number>>[],
  name: Name,
): number {
  return items.reduce((highest, each) => Math.max(highest, each[name]), 0);
}
