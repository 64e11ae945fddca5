/**
 * Range deletions and compares have to read a range of the disk, and apply must not wait for the disk. So
 * `prepare` first loads what the disk holds in each range of a batch. Apply then adds the changes in memory,
 * including those of earlier commands of the same batch.
 */
import {
  type CommandResult,
  FEW_TXN_RANGES_MAX,
  type LeaseId,
  MANY_RANGES_LEVEL,
  RANGE_COMPARE_KEYS_MAX,
  TXN_COMPARED_KEYS_MAX,
} from '@kvd/protocol';
import type { Done } from '@kvd/replica';
import { compareText, keyText } from '../../bytes/bytes.js';
import type { OrderedStore } from '../../database/ordered-store.js';
import { asStoreError } from '../../errors.js';
import { diskRange, type TextRange } from '../state/key-range.js';
import { overlayIn, sizeOfOverlay } from '../state/overlay.js';
import { checkedPair } from '../state/state-loader.js';
import type { Layer } from '../state/write-back.js';
import { type DecodedBatch, errorResult, isCompare, type RangeGroup, type RangeRead } from './batches.js';
import type { LeaseTable } from './leases.js';
import { Victims } from './victims.js';

/** The most that one range deletion may delete. A larger one is refused and deletes nothing. */
export const DELETE_RANGE_KEYS_MAX = 100_000;
export const DELETE_RANGE_BYTES_MAX = 64 * 1024 * 1024;
/**
 * The most that the range deletions of one transaction, and those of one slot, may delete together. Members below
 * MANY_RANGES_LEVEL do not know these limits, and cannot exceed them: they take 4 ranges in a transaction, and 16
 * in a slot.
 */
export const TXN_DELETED_KEYS_MAX = FEW_TXN_RANGES_MAX * DELETE_RANGE_KEYS_MAX;
export const TXN_DELETED_BYTES_MAX = FEW_TXN_RANGES_MAX * DELETE_RANGE_BYTES_MAX;
const FEW_RANGES_PER_SLOT = 16;
const SLOT_DELETED_KEYS_MAX = FEW_RANGES_PER_SLOT * DELETE_RANGE_KEYS_MAX;
/** Records read in one turn: some milliseconds of work. */
const LOAD_PAGE = 1024;

/**
 * The most ranges that one slot reads. Commands with further ones are refused as overloaded. `level` is that of
 * the slot, so that all replicas refuse the same.
 */
export function rangesPerSlotMax(level: number): number {
  return level >= MANY_RANGES_LEVEL ? 1024 : FEW_RANGES_PER_SLOT;
}

type Failure = Extract<CommandResult, { type: 'error' }>;

/** A range as the disk held it, with the layers in memory that were newer. */
export interface LoadedRange {
  readonly victims: Victims;
  /** Newest first. Some may have been flushed since, which `victims` does not show. */
  readonly layers: readonly Layer[];
}

/** What apply needs to know about the ranges of a batch. */
export interface PreparedRanges {
  readonly disk: ReadonlyMap<RangeRead, LoadedRange>;
  /** Ranges beyond the limit of a batch. Their commands are refused. */
  readonly refused: ReadonlySet<RangeRead>;
  /** For leases with many keys that may end: what the disk has of these keys (leased-keys.ts). */
  readonly leases: ReadonlyMap<LeaseId, LoadedRange>;
}

export const NO_RANGES: PreparedRanges = { disk: new Map(), refused: new Set(), leases: new Map() };

/** How many keys the range may have. */
export function keysMaxOf(range: RangeRead): number {
  return isCompare(range) ? RANGE_COMPARE_KEYS_MAX : DELETE_RANGE_KEYS_MAX;
}

export function textRange(range: RangeRead): TextRange {
  return { from: keyText(range.from), to: keyText(range.to) };
}

/**
 * Counts the keys of a group's ranges while they are read. Apply looks at the ranges in order, and refuses the
 * command at the first that is too much. So those behind it need not be read.
 */
export class GroupTally {
  private deleted = 0;
  private compared = 0;
  isTooMuch = false;

  /** `changes`: how many of the keys may be gone when the command is applied. */
  constructor(private readonly changes: number) {}

  /** `hidden`: how many of the keys read are gone already. */
  add(range: RangeRead, { length }: Victims, hidden: number): void {
    const keys = Math.max(0, length - hidden);
    const left = Math.max(0, keys - this.changes);
    // A key that is deleted meanwhile may be in many compares, but only in one deletion.
    if (isCompare(range)) this.compared += left;
    else this.deleted += keys;
    this.isTooMuch ||=
      left > keysMaxOf(range) ||
      this.compared > TXN_COMPARED_KEYS_MAX ||
      this.deleted - this.changes > TXN_DELETED_KEYS_MAX;
  }
}

/**
 * Reads what the disk holds in each range. Of a range that is too large it reads only as much as proves that.
 * The layers and the batch's other commands may take away some keys (`changes`), so it reads that many more.
 * Every replica then refuses the same ranges.
 */
export function loadRanges(
  store: OrderedStore,
  generation: number,
  layers: readonly Layer[],
  groups: readonly RangeGroup[],
  changes: number,
  done: Done<ReadonlyMap<RangeRead, LoadedRange>>,
): void {
  const disk = new Map<RangeRead, LoadedRange>();
  const next = (group: number, index: number, tally: GroupTally): void => {
    const ranges = groups[group];
    if (ranges === undefined) return done(null, disk);
    const command = ranges[index];
    if (command === undefined || tally.isTooMuch) return next(group + 1, 0, new GroupTally(changes));
    const range = textRange(command);
    const hidden = sizeOfOverlay(overlayIn(range, layers), range);
    loadVictims(store, generation, range, hidden + keysMaxOf(command) + changes, (error, victims) => {
      if (error !== null) return done(error, disk);
      disk.set(command, { victims, layers });
      tally.add(command, victims, hidden);
      next(group, index + 1, tally);
    });
  };
  next(0, 0, new GroupTally(changes));
}

/** The present keys of the range, or an error if there are too many. `layers`: newest first. */
export function liveIn(read: RangeRead, layers: readonly Layer[], disk: Victims): Victims | Failure {
  const range = textRange(read);
  const { changed, deleted } = overlayIn(range, layers);
  const live = disk.without(deleted).with([...changed].sort(([a], [b]) => compareText(a, b)));
  if (isCompare(read)) {
    if (live.length <= RANGE_COMPARE_KEYS_MAX) return live;
    const message = `a range that is compared has at most ${RANGE_COMPARE_KEYS_MAX} keys; nothing was changed`;
    return errorResult('KVD_TOO_LARGE', message);
  }
  if (live.length > DELETE_RANGE_KEYS_MAX || live.bytes > DELETE_RANGE_BYTES_MAX) {
    const limit = `${DELETE_RANGE_KEYS_MAX} keys or ${DELETE_RANGE_BYTES_MAX} bytes`;
    return errorResult('KVD_TOO_LARGE', `the range has more than ${limit}: delete it in parts`);
  }
  return live;
}

/** What the range deletions of a slot have deleted so far. */
export interface SlotTally {
  deleted: number;
}

/** Adds up the ranges that apply looks at for one command. */
export class CommandTally {
  private compared = 0;
  private deleted = 0;
  private bytes = 0;

  constructor(private readonly inSlot: SlotTally) {}

  /** Adds a range with its keys. Returns an error if it is too much together with those before it. */
  refusalOf(range: RangeRead, { length, bytes }: Victims): Failure | null {
    if (isCompare(range)) {
      this.compared += length;
      if (this.compared <= TXN_COMPARED_KEYS_MAX) return null;
      const message = `the ranges that are compared have more than ${TXN_COMPARED_KEYS_MAX} keys together; nothing was changed`;
      return errorResult('KVD_TOO_LARGE', message);
    }
    this.deleted += length;
    this.bytes += bytes;
    this.inSlot.deleted += length;
    if (this.deleted > TXN_DELETED_KEYS_MAX || this.bytes > TXN_DELETED_BYTES_MAX) {
      const limit = `${TXN_DELETED_KEYS_MAX} keys or ${TXN_DELETED_BYTES_MAX} bytes`;
      return errorResult(
        'KVD_TOO_LARGE',
        `the ranges have more than ${limit} together: delete them in parts`,
      );
    }
    if (this.inSlot.deleted <= SLOT_DELETED_KEYS_MAX) return null;
    return errorResult('KVD_OVERLOADED', 'too many keys are deleted at once');
  }
}

/** What the disk holds in a range, up to about `victimsMax` keys. */
export function loadVictims(
  store: OrderedStore,
  generation: number,
  range: TextRange,
  victimsMax: number,
  done: Done<Victims>,
): void {
  const victims = new Victims();
  let keptBytes = 0;
  const reader = store.range(diskRange(generation, range));
  const end = (error: Error | null): void => {
    reader.close();
    done(error, victims);
  };
  const step = (): void => {
    reader.next(LOAD_PAGE, (error, pairs) => {
      if (error !== null) return end(error);
      try {
        for (const pair of pairs) {
          const { key, record } = checkedPair(pair);
          keptBytes += record.length;
          victims.add(keyText(key), record, keptBytes <= DELETE_RANGE_BYTES_MAX);
        }
      } catch (thrown) {
        return end(asStoreError(thrown));
      }
      if (pairs.length === 0 || victims.length >= victimsMax) return end(null);
      step();
    });
  };
  step();
}

/** The most keys that a batch with this many range deletions (`ranges`) can add or remove. */
export function changesMax({ commands }: DecodedBatch, ranges: number, leases: LeaseTable): number {
  const keysOf = (lease: LeaseId): number => leases.get(lease)?.keys.size ?? 0;
  let changes = commands.length + Math.min(ranges * DELETE_RANGE_KEYS_MAX, SLOT_DELETED_KEYS_MAX);
  for (const decoded of commands) {
    const inner = decoded.type === 'keyed' ? decoded.inner : decoded;
    if (inner.type !== 'plain') continue;
    if (inner.command.type === 'txn')
      changes += Math.max(inner.command.success.length, inner.command.failure.length);
    if (inner.command.type === 'lease-revoke') changes += keysOf(inner.command.lease);
    if (inner.command.type === 'expire-leases')
      for (const lease of inner.command.leases) changes += keysOf(lease);
  }
  return changes;
}
