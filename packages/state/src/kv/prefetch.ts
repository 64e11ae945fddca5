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
 */
import type { Done } from '@kvd/replica';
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
/** Extra keys to read beyond what a command may delete, because earlier commands may remove some. */
const EXTRA_KEYS_TO_READ = 150_000;

interface PrefetchedRange extends LoadedRange {
  readonly range: KeyStringRange;
  /** True if the disk has more keys in the range. */
  readonly isTruncated: boolean;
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
    const isSingleRange = groups.length === 1 && groups[0]?.length === 1;
    for (const group of groups) {
      // `margin` is how many keys to read beyond the limit. One is enough if an oversized range gets the command
      // rejected before it is proposed: that holds for compares, and for a command's only range. Other deletions may be
      // in a branch that is not taken, so their command can still be proposed, and apply needs the full margin.
      const margin = isSingleRange || group.some(isCompare) ? 1 : EXTRA_KEYS_TO_READ;
      const tally = new GroupTally(margin - 1);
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
        if (epoch === this.epoch && (margin > 1 || !loadedRange.isTruncated))
          this.addToCache({ ...loadedRange, range: keyStringRangeOf(read), layers });
      }
    }
    return epoch === this.epoch ? loaded : null;
  }

  /**
   * Returns the prefetched data for the ranges of a batch. Other commands in the batch may remove up to
   * `changedKeysMax` keys. A read that stopped early is sufficient if the range would exceed its key limit regardless.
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

function cacheKeyOf({ from, to }: KeyStringRange): string {
  return `${from.length} ${from}${to}`;
}

/** True if the whole range was read, or if more than `keys` keys remain even after the in-memory changes. */
function isSufficient({ range, deleteSet, isTruncated, layers }: PrefetchedRange, keys: number): boolean {
  return !isTruncated || deleteSet.length - sizeOfOverlay(overlayIn(range, layers), range) > keys;
}
