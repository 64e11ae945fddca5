/**
 * Prefetching and limits for range deletions and range compares. Both have to read a key range from disk, but apply
 * must not block on disk I/O. A preparation step (apply/preparation.ts) therefore first loads the on-disk contents of
 * each range in a batch, the commands of one log slot. Apply then overlays the in-memory changes, including those of
 * earlier commands in the same batch.
 *
 * The in-memory changes are held in layers, like memtables (write-back.ts). A key is live if it exists once they are
 * taken into account. A `RangeRead` is one range compare or range deletion. Its keys are returned as a `DeleteSet`, a
 * sorted list of keys with their records, even for a compare.
 *
 * Rule: whether a range exceeds a limit depends only on its live keys when the command is applied.
 * Why: replicas flush at different times, so their disks differ, and all must reject the same commands.
 *
 * So preparation stops reading a large range only when it is certain to be rejected. For example, the limit is 100,000
 * keys, the layers change 50 keys of the range, and the batch may delete 20 more. Then it reads on to 100,070 keys.
 */
import {
  FEW_TXN_RANGES_MAX,
  type LeaseId,
  RANGE_COMPARE_KEYS_MAX,
  TXN_COMPARED_KEYS_MAX,
  supports,
} from '@kvd/store-protocol';
import { keyBytes, keyText, nextPairs, type OrderedStore, type Coroutine } from '@kvd/storage';
import { getMany } from '../persistence/read-coroutines.js';
import { QUEUES_PREFIX } from '../queue/queue-keys.js';
import { compareText } from './compare-text.js';
import { diskRange, keyStringRangeOf } from './key-range.js';
import { checkRecord } from './kv-record.js';
import { overlayIn, sizeOfOverlay } from '../persistence/overlay.js';
import { checkedPair } from '../persistence/state-loader.js';
import { generationPrefix, kvKey } from '../persistence/state-records.js';
import type { Layer } from '../persistence/write-back.js';
import {
  type DecodedBatch,
  errorResult,
  type ErrorResult,
  isCompare,
  type PlainCommand,
  plainCommandOf,
  type RangeGroup,
  type RangeRead,
} from '../apply/batches.js';
import type { LeaseState, LeaseTable } from '../lease/lease-table.js';
import { DeleteSet } from './delete-set.js';

/** The limits for a single range deletion. A larger deletion is rejected and deletes nothing. */
export const DELETE_RANGE_KEYS_MAX = 100_000;
const DELETE_RANGE_BYTES_MAX = 64 * 1024 * 1024;
/**
 * The combined limits for all range deletions in one transaction, and in one slot. Releases older than
 * capability `many-ranges` do not implement these limits, but cannot exceed them: they accept 4 ranges per transaction
 * and 16 per slot.
 */
const TXN_DELETED_KEYS_MAX = FEW_TXN_RANGES_MAX * DELETE_RANGE_KEYS_MAX;
const TXN_DELETED_BYTES_MAX = FEW_TXN_RANGES_MAX * DELETE_RANGE_BYTES_MAX;
const FEW_SLOT_RANGES_MAX = 16;
const SLOT_DELETED_KEYS_MAX = FEW_SLOT_RANGES_MAX * DELETE_RANGE_KEYS_MAX;
/** The number of records read in one step, which takes a few milliseconds. */
const RANGE_PAGE_RECORDS = 1024;
const LEASED_KEYS_PAGE = 512;

/**
 * The maximum number of ranges that one slot reads. Commands with further ranges are rejected as overloaded.
 * `clusterVersion` is the cluster version at the slot, so that all replicas reject the same commands.
 */
export function rangesPerSlotMax(clusterVersion: number): number {
  return supports(clusterVersion, 'many-ranges') ? 1024 : FEW_SLOT_RANGES_MAX;
}

/** Where a state is stored. */
export interface StateLocation {
  readonly store: OrderedStore;
  readonly generation: number;
}

/** The on-disk contents of a range, with the in-memory layers that were newer when it was read. */
export interface LoadedRange {
  readonly deleteSet: DeleteSet;
  /** Newest first. Some may have been flushed since, which `deleteSet` does not reflect. */
  readonly layers: readonly Layer[];
}

/** The prefetched data that apply needs for the ranges of a batch. */
export interface PreparedRanges {
  /** The on-disk contents of each range that the batch deletes or compares. */
  readonly disk: ReadonlyMap<RangeRead, LoadedRange>;
  /** Ranges beyond `rangesPerSlotMax()`. Their commands are rejected. */
  readonly refused: ReadonlySet<RangeRead>;
  /** The on-disk records of the keys of each large lease that the batch may revoke or expire. */
  readonly leases: ReadonlyMap<LeaseId, LoadedRange>;
}

export const NO_RANGES: PreparedRanges = { disk: new Map(), refused: new Set(), leases: new Map() };

/** Returns the maximum number of keys allowed in the range. */
export function keysMaxOf(range: RangeRead): number {
  return isCompare(range) ? RANGE_COMPARE_KEYS_MAX : DELETE_RANGE_KEYS_MAX;
}

/**
 * Tells preparation when it can stop reading a group of ranges: a transaction's compares, or the deletions of one of
 * its branches. Apply processes a group in order and rejects the command at the first range that exceeds a limit, so
 * the later ranges need not be read.
 */
export class GroupTally {
  /** The keys in the deleted ranges that no layer overrides, at least. The batch may still remove some of them. */
  private deleted = 0;
  /** The keys that the compared ranges will have at apply, at least. */
  private compared = 0;
  /** True once apply is certain to reject the command. */
  exceedsLimit = false;

  /** `removedKeysMax` is the number of keys that other commands may delete before this one is applied. */
  constructor(private readonly removedKeysMax: number) {}

  /** Adds a range that was read. In-memory changes override at most `hiddenKeysMax` of its on-disk keys. */
  add(range: RangeRead, { length: diskKeys }: DeleteSet, hiddenKeysMax: number): void {
    const liveKeysMin = Math.max(0, diskKeys - hiddenKeysMax);
    const keysAtApplyMin = Math.max(0, liveKeysMin - this.removedKeysMax);
    // Compared ranges may overlap, so a removed key may be missing from each: subtract `removedKeysMax` per range.
    // A key belongs to only one deletion, so for deletions it is subtracted once, from the total.
    if (isCompare(range)) this.compared += keysAtApplyMin;
    else this.deleted += liveKeysMin;
    this.exceedsLimit ||=
      keysAtApplyMin > keysMaxOf(range) ||
      this.compared > TXN_COMPARED_KEYS_MAX ||
      this.deleted - this.removedKeysMax > TXN_DELETED_KEYS_MAX;
  }
}

/**
 * Reads the on-disk contents of each range. For a range that is too large, it reads only enough to prove that. The
 * layers may hide some keys, and the batch's other commands may remove up to `changedKeysMax` more, so it reads that
 * many extra keys. Every replica then rejects the same ranges.
 */
export function* loadRanges(
  model: StateLocation,
  layers: readonly Layer[],
  groups: readonly RangeGroup[],
  changedKeysMax: number,
): Coroutine<ReadonlyMap<RangeRead, LoadedRange>> {
  const loadedRanges = new Map<RangeRead, LoadedRange>();
  for (const group of groups) {
    const tally = new GroupTally(changedKeysMax);
    for (const read of group)
      if (!tally.exceedsLimit)
        loadedRanges.set(read, yield* loadRange(model, layers, read, changedKeysMax, tally));
  }
  return loadedRanges;
}

/** Returns the live keys in the range, or an error if there are too many. `layers` is ordered newest first. */
export function liveKeysIn(
  read: RangeRead,
  layers: readonly Layer[],
  diskKeys: DeleteSet,
): DeleteSet | ErrorResult {
  const range = keyStringRangeOf(read);
  const { changed, deleted } = overlayIn(range, layers);
  const live = diskKeys.without(deleted).with([...changed].sort(([a], [b]) => compareText(a, b)));
  if (isCompare(read)) {
    if (live.length <= RANGE_COMPARE_KEYS_MAX) return live;
    const message = `a range that is compared has at most ${RANGE_COMPARE_KEYS_MAX} keys; nothing was changed`;
    return errorResult('KVD_TOO_LARGE', message);
  }
  live.isContiguous = true;
  return withinDeletionLimits(live);
}

/** Returns the keys of one deletion that covers two ranges, or an error if there are too many. Both have all records. */
export function joinDeletion(lower: DeleteSet, upper: DeleteSet): DeleteSet | ErrorResult {
  // A copy would not be contiguous, and scans would have to read its keys.
  if (lower.length === 0) return upper;
  return withinDeletionLimits(lower.with(upper.keys.map((key, i) => [key, upper.recordAt(i)])));
}

function withinDeletionLimits(live: DeleteSet): DeleteSet | ErrorResult {
  if (live.length > DELETE_RANGE_KEYS_MAX || live.bytes > DELETE_RANGE_BYTES_MAX) {
    const limit = `${DELETE_RANGE_KEYS_MAX} keys or ${DELETE_RANGE_BYTES_MAX} bytes`;
    return errorResult('KVD_TOO_LARGE', `the range has more than ${limit}: delete it in parts`);
  }
  return live;
}

/** The number of keys that a slot's range deletions have deleted so far. */
export interface SlotTally {
  deleted: number;
}

/** Enforces the combined limits during apply, by totaling the live keys in the ranges of one command. */
export class CommandTally {
  private compared = 0;
  private deleted = 0;
  private bytes = 0;

  constructor(private readonly slotTally: SlotTally) {}

  /** Adds a range and its keys to the totals. Returns an error if they now exceed a limit. */
  addAndCheck(range: RangeRead, { length, bytes }: DeleteSet): ErrorResult | null {
    if (isCompare(range)) {
      this.compared += length;
      if (this.compared <= TXN_COMPARED_KEYS_MAX) return null;
      const message = `the ranges that are compared have more than ${TXN_COMPARED_KEYS_MAX} keys together; nothing was changed`;
      return errorResult('KVD_TOO_LARGE', message);
    }
    this.deleted += length;
    this.bytes += bytes;
    this.slotTally.deleted += length;
    if (this.deleted > TXN_DELETED_KEYS_MAX || this.bytes > TXN_DELETED_BYTES_MAX) {
      const limit = `${TXN_DELETED_KEYS_MAX} keys or ${TXN_DELETED_BYTES_MAX} bytes`;
      return errorResult(
        'KVD_TOO_LARGE',
        `the ranges have more than ${limit} together: delete them in parts`,
      );
    }
    if (this.slotTally.deleted <= SLOT_DELETED_KEYS_MAX) return null;
    return errorResult('KVD_OVERLOADED', 'too many keys are deleted at once');
  }
}

/**
 * Reads the on-disk contents of a range, and adds it to `tally`. Reading stops (`isTruncated`) once the keys reach the
 * range's limit plus those that the layers may hide, plus `margin` for keys that other commands may delete.
 */
export function* loadRange(
  { store, generation }: StateLocation,
  layers: readonly Layer[],
  read: RangeRead,
  margin: number,
  tally: GroupTally,
): Coroutine<LoadedRange & { readonly isTruncated: boolean }> {
  const range = keyStringRangeOf(read);
  const hiddenKeysMax = sizeOfOverlay(overlayIn(range, layers), range);
  const keysToReadMax = hiddenKeysMax + keysMaxOf(read) + margin;
  const deleteSet = new DeleteSet();
  let retainedBytes = 0;
  const reader = store.range(diskRange(generation, range));
  try {
    while (deleteSet.length < keysToReadMax) {
      const pairs = yield* nextPairs(reader, RANGE_PAGE_RECORDS);
      if (pairs.length === 0) break;
      for (const pair of pairs) {
        const { key, record } = checkedPair(pair);
        retainedBytes += record.length;
        // Beyond the byte limit only the key is kept, to bound memory.
        const keepsRecord = retainedBytes <= DELETE_RANGE_BYTES_MAX;
        deleteSet.add(keyText(key), record, keepsRecord);
      }
    }
  } finally {
    reader.close();
  }
  tally.add(read, deleteSet, hiddenKeysMax);
  return { deleteSet, layers, isTruncated: deleteSet.length >= keysToReadMax };
}

/**
 * Returns an upper bound on the number of keys that a batch can add to or remove from these ranges. This includes the
 * side effects of queue commands: a short command can make a queue move a thousand jobs, or delete jobs with the stored
 * results of all their steps.
 */
export function changesMax(
  { commands }: DecodedBatch,
  ranges: readonly RangeRead[],
  leases: LeaseTable,
): number {
  const deletions = ranges.filter((range) => !isCompare(range)).length;
  // One key for each command, and whatever the range deletions may delete.
  let changes = commands.length + Math.min(deletions * DELETE_RANGE_KEYS_MAX, SLOT_DELETED_KEYS_MAX);
  // Another command of the batch may make a queue change many keys in these ranges.
  if (commands.length > 1 && ranges.some(overlapsQueues)) changes += SLOT_DELETED_KEYS_MAX;
  for (const command of commands.map(plainCommandOf)) {
    // Both branches count, because the expired keys that either one writes are deleted first.
    if (command?.type === 'txn') changes += command.success.length + command.failure.length;
    if (command?.type === 'expire-keys') changes += command.keys.length;
    for (const lease of leasesEndedBy(command)) changes += leases.get(lease)?.keys.size ?? 0;
  }
  return changes;
}

function overlapsQueues(read: RangeRead): boolean {
  const { from, to } = keyStringRangeOf(read);
  return (from < QUEUES_PREFIX || from.startsWith(QUEUES_PREFIX)) && (to === '' || to > QUEUES_PREFIX);
}

const NO_LEASES: readonly LeaseId[] = [];

function leasesEndedBy(command: PlainCommand | undefined): readonly LeaseId[] {
  if (command?.type === 'lease-revoke') return [command.lease];
  return command?.type === 'expire-leases' ? command.leases : NO_LEASES;
}

/**
 * Returns the leases with at least `keysMin` keys that a batch may revoke or expire. The keys of smaller leases are
 * looked up individually.
 */
export function largeLeasesOf({ commands }: DecodedBatch, leases: LeaseTable, keysMin: number): LeaseState[] {
  const ids = new Set<LeaseId>();
  for (const decoded of commands) for (const id of leasesEndedBy(plainCommandOf(decoded))) ids.add(id);
  return [...ids].flatMap((id) => leases.get(id) ?? []).filter(({ keys }) => keys.size >= keysMin);
}

/**
 * When a lease is revoked or expires, apply needs the records of all its keys. This prefetches those that are not in
 * any layer.
 */
export function* loadLeasedKeys(
  { store, generation }: StateLocation,
  layers: readonly Layer[],
  leases: readonly LeaseState[],
): Coroutine<PreparedRanges['leases']> {
  const prefix = generationPrefix(generation);
  const isOnDisk = (key: string): boolean => layers.every((layer) => layer.get(key) === undefined);
  const loaded = new Map<LeaseId, LoadedRange>();
  if (leases.length === 0) return loaded;
  const reader = store.range();
  try {
    for (const lease of leases) {
      const keys = [...lease.keys].filter(isOnDisk).sort();
      const deleteSet = new DeleteSet();
      for (let from = 0; from < keys.length; from += LEASED_KEYS_PAGE) {
        const page = keys.slice(from, from + LEASED_KEYS_PAGE);
        const records = yield* getMany(
          reader,
          page.map((key) => kvKey(prefix, key)),
        );
        for (const [i, key] of page.entries()) {
          const record = records[i];
          if (record !== undefined) deleteSet.add(key, checkRecord(keyBytes(key), record));
        }
      }
      loaded.set(lease.id, { deleteSet, layers });
    }
    return loaded;
  } finally {
    reader.close();
  }
}
