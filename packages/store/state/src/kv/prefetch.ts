/**
 * Leader-side prefetch: reads the keys of a range deletion or compare before the command is proposed. Apply must not
 * block on disk I/O, so these reads have to precede it (delete-ranges.ts). If the leader does them before proposing, no
 * other command has to wait for them.
 *
 * The prefetch does not affect the command's result. Apply combines the prefetched data with the in-memory changes
 * (layers, write-back.ts) made since. A range is read again before apply if it was not prefetched (another leader
 * proposed the command) or too much has changed since.
 *
 * A group is the ranges that apply processes together: a transaction's compares, or the deletions of one branch. The
 * keys read are held in a `DeleteSet`, even for a compare.
 *
 * A range may hold only so many keys (`keysMaxOf()`), so reading a larger one stops early. It stops a *margin* of keys
 * past that limit, because other commands may delete keys before this one is applied. For example, 100,010 keys exceed
 * the limit of 100,000 now, but not once 20 of them are gone.
 */
import type { Done } from '@kvd/log-core';
import { runInSerialQueue, SerialQueue, type Coroutine } from '@kvd/storage';
import { type KeyStringRange, keyStringRangeOf } from './key-range.js';
import { overlayIn, sizeOfOverlay } from '../persistence/overlay.js';
import type { Layer } from '../persistence/write-back.js';
import { isCompare, type RangeGroup, type RangeRead } from '../apply/batches.js';
import { GroupTally, keysMaxOf, type LoadedRange, loadRange } from './delete-ranges.js';
import type { StateModel } from '../apply/state-model.js';

/** The limit on keys cached for all in-flight commands together. A single range may exceed it. */
const CACHED_KEYS_MAX = 800_000;
/** Prefetched data is dropped after this many flushes, because its command is no longer expected. */
const FLUSHES_MAX = 64;
/** Just enough to show that a range exceeds its limit now. */
const MINIMAL_MARGIN = 1;
/** Allows for the keys that earlier commands may delete. */
const FULL_MARGIN = 150_000;

interface PrefetchedRange extends LoadedRange {
  readonly range: KeyStringRange;
  /** True if the disk has more keys in the range. */
  readonly isTruncated: boolean;
  /** The changes made since the read, newest first. `onFreeze()` adds each new layer. */
  readonly layers: Layer[];
}

type LoadedRanges = ReadonlyMap<RangeRead, LoadedRange>;

export class RangePrefetcher {
  private readonly queue = new SerialQueue();
  private cached: PrefetchedRange[] = [];
  /** The layers that are newer than the read in progress, or null if no read is in progress. */
  private layers: Layer[] | null = null;
  /** Incremented by `clear()`, so that a read in progress notices that the state was replaced. */
  private epoch = 0;

  /**
   * Reads the ranges of a command. The result is null if the state was replaced. Reads run one at a time, because the
   * leader has other clients to serve.
   */
  read(model: StateModel, groups: readonly RangeGroup[], done: Done<LoadedRanges | null>): void {
    runInSerialQueue(this.queue, model.store, this.load(model, groups, this.epoch), done);
  }

  private *load(
    model: StateModel,
    groups: readonly RangeGroup[],
    epoch: number,
  ): Coroutine<LoadedRanges | null> {
    const loaded = new Map<RangeRead, LoadedRange>();
    for (const group of groups) {
      const margin = marginFor(group, groups);
      // The tally reports when the group exceeds a limit even if this many of its keys are deleted first.
      const deletedMeanwhileMax = margin - MINIMAL_MARGIN;
      const tally = new GroupTally(deletedMeanwhileMax);
      for (const read of group) {
        if (epoch !== this.epoch || tally.exceedsLimit) break;
        const layers = model.keySpace.writeBack.layers();
        this.layers = layers;
        let loadedRange;
        try {
          loadedRange = yield* loadRange(model, layers, read, margin, tally);
        } finally {
          this.layers = null;
        }
        loaded.set(read, loadedRange);
        // A read that was cut off with the minimal margin may have too few keys for apply, so it is not cached.
        const isUsableByApply = margin === FULL_MARGIN || !loadedRange.isTruncated;
        if (epoch === this.epoch && isUsableByApply)
          this.addToCache({ ...loadedRange, range: keyStringRangeOf(read), layers });
      }
    }
    return epoch === this.epoch ? loaded : null;
  }

  /**
   * Takes the prefetched data for the ranges of a batch out of the cache. Other commands in the batch may remove up to
   * `changedKeysMax` keys. A read that stopped early is used only if it exceeds the key limit even without that many.
   */
  take(ranges: readonly RangeRead[], changedKeysMax: number): LoadedRanges {
    const taken = new Map<RangeRead, PrefetchedRange>();
    if (this.cached.length === 0) return taken;
    const byRange = new Map<string, PrefetchedRange[]>();
    for (const prefetched of this.cached) {
      const cacheKey = cacheKeyOf(prefetched.range);
      const sameRange = byRange.get(cacheKey);
      if (sameRange === undefined) byRange.set(cacheKey, [prefetched]);
      else sameRange.push(prefetched);
    }
    for (const range of ranges) {
      const found = byRange
        .get(cacheKeyOf(keyStringRangeOf(range)))
        ?.findLast((prefetched) => isSufficient(prefetched, keysMaxOf(range) + changedKeysMax));
      if (found !== undefined) taken.set(range, found);
    }
    const used = new Set(taken.values());
    this.cached = this.cached.filter((prefetched) => !used.has(prefetched));
    return taken;
  }

  /** Called when a flush begins. Later changes go into the layer `active`. */
  onFreeze(active: Layer): void {
    this.layers?.unshift(active);
    for (const { layers } of this.cached) layers.unshift(active);
    this.cached = this.cached.filter(({ layers }) => layers.length <= FLUSHES_MAX);
  }

  /** Called when the state is replaced by another one. */
  clear(): void {
    this.epoch += 1;
    this.cached = [];
    this.layers = null;
  }

  private addToCache(prefetched: PrefetchedRange): void {
    this.cached.push(prefetched);
    let keys = this.cached.reduce((sum, { deleteSet }) => sum + deleteSet.length, 0);
    while (this.cached.length > 1 && keys > CACHED_KEYS_MAX)
      keys -= this.cached.shift()?.deleteSet.length ?? 0;
  }
}

/**
 * The minimal margin is enough if an oversized range gets the command rejected before it is proposed. That holds for
 * compares, and for a command's only range. Other deletions may be in a branch that is not taken, so their command can
 * still be proposed, and apply needs the full margin.
 */
function marginFor(group: RangeGroup, allGroups: readonly RangeGroup[]): number {
  const isOnlyRange = allGroups.length === 1 && group.length === 1;
  return isOnlyRange || group.some(isCompare) ? MINIMAL_MARGIN : FULL_MARGIN;
}

function cacheKeyOf({ from, to }: KeyStringRange): string {
  return `${from.length} ${from}${to}`;
}

/** True if the whole range was read, or if more than `keys` keys remain even after the in-memory changes. */
function isSufficient({ range, deleteSet, isTruncated, layers }: PrefetchedRange, keys: number): boolean {
  return !isTruncated || deleteSet.length - sizeOfOverlay(overlayIn(range, layers), range) > keys;
}
