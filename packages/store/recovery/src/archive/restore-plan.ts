/** Chooses the recovery window and the base backup for a restore, among the log and the files of purges. No I/O. */
import {
  ArchiveError,
  type ArchiveReport,
  type BaseBackup,
  lastSlotOf,
  type RecoveryWindow,
} from '@kvd/archive';
import type { Slot } from '@kvd/paxos';
import { timeText } from '@kvd/state';
import type { Revision } from '@kvd/store-protocol';

/** The recovery target: right after a revision or a slot. With neither field set, it is the latest point. */
export interface RecoveryTarget {
  readonly revision?: Revision | undefined;
  readonly slot?: Slot | undefined;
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

/** @throws ArchiveError damaged: nothing can be restored, although the archive has a base backup */
export function refuseDamagedBases({ windows, damagedFiles }: ArchiveReport): void {
  const base = damagedFiles.findLast(({ name }) => name.startsWith('base-'));
  if (windows.length === 0 && base !== undefined)
    throw new ArchiveError('damaged', `the archive has no intact base backup: ${base.name}: ${base.reason}`);
}

/**
 * Without a target, the latest point was asked for, so an earlier one is restored only if the operator names it.
 * Returns the error if the archive has had slots after its last recovery window, which ends at `revision`.
 */
export function lostEndError(
  { reachedSlot, segments, damagedFiles, windows }: ArchiveReport,
  target: RecoveryTarget,
  revision: Revision,
): ArchiveError | null {
  const last = windows.at(-1);
  if (target.revision !== undefined || target.slot !== undefined || last === undefined) return null;
  const endSlot = [...segments, ...damagedFiles].reduce(
    (slot, { name }) => Math.max(slot, lastSlotOf(name) ?? 0),
    reachedSlot,
  );
  if (endSlot <= last.lastSlot) return null;
  return new ArchiveError(
    'damaged',
    `the latest changes cannot be restored: the archiver had reached slot ${endSlot}, but the log is damaged or missing after slot ${last.lastSlot}. Run kvctl archive check for details. To do without those changes, specify --revision ${revision}, which is the state of ${timeText(last.completeMs)}`,
  );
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
