/**
 * Computes which points in time an archive can restore. An archive holds base backups (the full state as of one slot)
 * and log segments (files with the chosen values of slots `first` to `last`). A **recovery window** is a contiguous run
 * of the log together with the base backups in it: every point from its first base backup on can be restored. No I/O.
 */
import type { Slot } from '@kvd/paxos';
import type { Revision } from '@kvd/store-protocol';
import { ArchiveError } from '../errors.js';
import { timeText } from '@kvd/state';
import type { BaseBackupName, SegmentName, ArchiveProgress } from './archive-directory.js';

export interface BaseBackup extends BaseBackupName {
  readonly revision: Revision;
  /** When it was taken. */
  readonly wallMs: number;
  /** The version of kvd that produced the state. */
  readonly version: string;
  readonly bytes: number;
}

export interface ArchiveSegment extends SegmentName {
  /** When the leader proposed the segment's latest batch of commands. */
  readonly latestMs: number;
  /** Everything chosen up to this time is in the archive. */
  readonly completeMs: number;
  /** The revision after the segment's last slot; 0 if unknown. */
  readonly revision: Revision;
  readonly bytes: number;
}

export interface RecoveryWindow {
  /** Ascending, at least one. */
  readonly bases: readonly BaseBackup[];
  /** In ascending order, without gaps between them. */
  readonly segments: readonly ArchiveSegment[];
  readonly lastSlot: Slot;
  /** The highest revision known to be in the window. */
  readonly revision: Revision;
  /** True if the last segment does not know its final revision (it records 0), so `revision` may be too low. */
  readonly mayHaveLaterRevisions: boolean;
  /** Everything chosen between the first base backup and this time is in the archive. */
  readonly completeMs: number;
}

/** The recovery target: right after a revision or a slot. With neither field set, it is the latest point. */
export interface RecoveryTarget {
  readonly revision?: Revision | undefined;
  readonly slot?: Slot | undefined;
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
        revision: maxOf(files, 'revision'),
        mayHaveLaterRevisions: chain.segments.at(-1)?.revision === 0,
        // Later base backups are ignored, because their replica's clock may have been fast.
        completeMs: Math.max(
          progressApplies ? progress.completeMs : 0,
          chain.bases[0]?.wallMs ?? 0,
          chain.segments.at(-1)?.completeMs ?? 0,
        ),
      };
    });
}

/**
 * Sorts the windows of redacted files among those of the log, and omits those that add nothing. After an interrupted
 * purge they overlap. The log is preferred then, because it also restores sessions.
 */
export function inRestoreOrder(
  logWindows: readonly RecoveryWindow[],
  redactedWindows: readonly RecoveryWindow[],
): RecoveryWindow[] {
  const sorted = [...logWindows, ...redactedWindows].sort((a, b) => firstSlotOf(a) - firstSlotOf(b));
  const useful: RecoveryWindow[] = [];
  for (const window of sorted) {
    const addedSlots = window.lastSlot - (useful.at(-1)?.lastSlot ?? -1);
    if (addedSlots > 0 || (addedSlots === 0 && logWindows.includes(window))) useful.push(window);
  }
  return useful;
}

/** Joins the windows of `inRestoreOrder()` that have no gap between them. */
export function joinWindows(windows: readonly RecoveryWindow[]): RecoveryWindow[] {
  const joined: RecoveryWindow[] = [];
  for (const window of windows) {
    const previous = joined.at(-1);
    if (previous === undefined || firstSlotOf(window) > previous.lastSlot) joined.push(window);
    else
      joined[joined.length - 1] = {
        ...window,
        bases: [...previous.bases.filter(({ slot }) => slot < firstSlotOf(window)), ...window.bases],
        segments: [...previous.segments, ...window.segments.filter(({ last }) => last > previous.lastSlot)],
        completeMs: Math.max(previous.completeMs, window.completeMs),
      };
  }
  return joined;
}

const firstSlotOf = ({ bases }: RecoveryWindow): Slot => bases[0]?.slot ?? 0;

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

export interface RestorePlan {
  readonly base: BaseBackup;
  readonly window: RecoveryWindow;
}

/**
 * Finds the recovery window that contains the target, and the base backup to start from.
 * @throws ArchiveError out-of-range
 */
export function planRestore(windows: readonly RecoveryWindow[], target: RecoveryTarget): RestorePlan {
  const window = windows.findLast((each) => startsAtOrBefore(each, target));
  if (window === undefined || endsBefore(window, target))
    throw notInArchive(
      joinWindows(windows),
      target.revision === undefined ? `slot ${target.slot ?? 0}` : `revision ${target.revision}`,
    );
  // Start from the latest backup strictly before the target, or else from the window's first backup.
  const base = window.bases.findLast((each) => isBefore(each, target)) ?? (window.bases[0] as BaseBackup);
  return { window, base };
}

function startsAtOrBefore(
  { bases: [firstBase] }: RecoveryWindow,
  { revision, slot }: RecoveryTarget,
): boolean {
  if (revision !== undefined) return (firstBase?.revision ?? 0) <= revision;
  return slot === undefined || (firstBase?.slot ?? 0) <= slot;
}

/** True if the target is a revision that is known to lie beyond the window. */
function endsBefore(window: RecoveryWindow, { revision }: RecoveryTarget): boolean {
  return revision !== undefined && revision > window.revision && !window.mayHaveLaterRevisions;
}

function isBefore(base: BaseBackup, { revision, slot }: RecoveryTarget): boolean {
  if (revision !== undefined) return base.revision < revision;
  return slot === undefined || base.slot < slot;
}

export function notInArchive(windows: readonly RecoveryWindow[], what: string): ArchiveError {
  const detail =
    windows.length === 0
      ? 'has no base backup yet'
      : `does not cover ${what}: it covers ${rangesText(windows)}`;
  return new ArchiveError('out-of-range', `the archive ${detail}`);
}

function rangesText(windows: readonly RecoveryWindow[]): string {
  return windows
    .map(({ bases: [first], revision, completeMs }) => {
      const fromMs = first?.wallMs ?? 0;
      const times = `${timeText(fromMs)} to ${timeText(completeMs)}`;
      return `${times} (revision ${first?.revision ?? 0} to ${revision})`;
    })
    .join(', and ');
}

/** The highest value of a field; 0 if there is none. */
export function maxOf<Name extends string>(
  items: readonly Readonly<Record<Name, number>>[],
  name: Name,
): number {
  return items.reduce((highest, each) => Math.max(highest, each[name]), 0);
}
