/**
 * Prefetches what a slot needs from disk before it is applied, because apply must not block on I/O: the ranges that are
 * deleted or compared, and the keys of leases that are revoked or expire.
 */
import type { Value } from '@kvd/paxos';
import { type CommandResult, splitToken } from '@kvd/protocol';
import type { Done } from '@kvd/replica';
import { SerialQueue } from '../../database/serial-queue.js';
import { run, runInSerialQueue, type Steps } from '../../steps.js';
import { type KeyStringRange, keyStringRangeOf } from '../state/key-range.js';
import { overlayIn, sizeOfOverlay } from '../state/overlay.js';
import type { Layer } from '../state/write-back.js';
import { asApplyError } from './apply-errors.js';
import {
  decode,
  type DecodedBatch,
  decodeSlot,
  groupsOf,
  isCompare,
  levelNeeded,
  NO_BATCH,
  plainOf,
  type RangeGroup,
  type RangeRead,
} from './batches.js';
import {
  changesMax,
  GroupTally,
  keysMaxOf,
  largeLeasesOf,
  type LoadedRange,
  loadLeased,
  loadRange,
  loadRanges,
  NO_RANGES,
  type PreparedRanges,
  rangesPerSlotMax,
} from './delete-ranges.js';
import type { StateModel } from './model.js';

interface Prepared {
  readonly value: Value;
  readonly batch: DecodedBatch;
  ranges: PreparedRanges;
}

export class SlotPreparer {
  readonly foresight = new RangePrefetcher();
  /** The data prefetched for the next slot to be applied. */
  private prepared: Prepared | null = null;

  /**
   * Returns true if nothing has to be read. Otherwise `done` is called once apply may begin.
   * @throws StoreError, ApplyError; the same kinds of error are passed to `done`
   */
  prepare(model: StateModel, value: Value, done: Done<void>): boolean {
    try {
      return this.begin(model, value, done);
    } catch (error) {
      throw preparationError(error, model, value);
    }
  }

  private begin(model: StateModel, value: Value, done: Done<void>): boolean {
    const batch = batchIn(value);
    const prepared: Prepared = { value, batch, ranges: NO_RANGES };
    this.prepared = prepared;
    const level = model.levelAt(model.appliedThrough + 1);
    // A command above the slot's cluster version is a no-op. Members on that version cannot even tell that it has
    // ranges, so its ranges are left out.
    const supported = batch.commands.filter((_, index) => levelNeeded(batch, index) <= level);
    const groups = supported.map(plainOf).flatMap(groupsOf);
    const all = groups.flat();
    const ending = largeLeasesOf(batch, model.leases, model.space.togetherKeys);
    if (all.length === 0 && ending.length === 0) return true;
    const rangesMax = rangesPerSlotMax(level);
    const ranges = all.slice(0, rangesMax);
    const refused = new Set(all.slice(rangesMax));
    const changes = changesMax(batch, ranges, model.leases);
    const prefetched = this.foresight.take(ranges, changes);
    prepared.ranges = { ...NO_RANGES, disk: prefetched, refused };
    const missing = groups
      .map((group) => group.filter((range) => !prefetched.has(range) && !refused.has(range)))
      .filter(({ length }) => length > 0);
    if (missing.length === 0 && ending.length === 0) return true;
    function* load(): Steps {
      try {
        const layers = model.space.writeBack.layers();
        const disk = new Map([...prefetched, ...(yield* loadRanges(model, layers, missing, changes))]);
        prepared.ranges = { disk, refused, leases: yield* loadLeased(model, layers, ending) };
      } catch (error) {
        throw preparationError(error, model, value);
      }
    }
    run(model.store, load(), done);
    return false;
  }

  /** Returns the data prefetched for the value that is about to be applied. */
  take(value: Value): Omit<Prepared, 'value'> {
    const { prepared } = this;
    this.prepared = null;
    return prepared?.value === value ? prepared : { batch: batchIn(value), ranges: NO_RANGES };
  }

  /**
   * Prefetches the ranges of a command before it is proposed. `done` receives the error that the command would
   * currently get, or null if there is none.
   */
  foresee(model: StateModel, command: Uint8Array, done: (refusal: CommandResult | null) => void): void {
    const decoded = decode(command);
    const owner = model.rights.ownerOf(splitToken(command).token);
    if (model.once.isAnswered(decoded, owner)) return model.store.defer(() => done(null));
    this.foresight.read(model, groupsOf(plainOf(decoded)), (error, disk) => {
      try {
        done(error !== null || disk === null ? null : model.refusalOf(decoded, { ...NO_RANGES, disk }));
      } catch {
        // A record is corrupt. Apply will also encounter it and report it.
        done(null);
      }
    });
  }

  /** Called when the state is replaced by another one. */
  clear(): void {
    this.foresight.clear();
    this.prepared = null;
  }
}

function preparationError(thrown: unknown, model: StateModel, value: Value): Error {
  return asApplyError(thrown, { slot: model.appliedThrough + 1, value, index: null }, model.rights);
}

function batchIn(value: Value): DecodedBatch {
  return value.type === 'batch' ? decodeSlot(value.bytes) : NO_BATCH;
}

// Leader-side prefetch: reads the keys of a range deletion or compare before the command is proposed. Apply must not
// block on disk I/O, so these reads have to precede it (delete-ranges.ts). If the leader does them before proposing, no
// other command has to wait for them.
//
// The prefetch does not affect the command's result. Apply combines the prefetched data with the layers written since.
// If anything is missing, because another leader proposed the command or much has changed, it is read before apply.

/** The limit on keys cached for all in-flight commands together. A single range may exceed it. */
const CACHED_KEYS_MAX = 800_000;
/** Prefetched data is dropped after this many flushes, because its command is no longer expected. */
const FLUSHES_MAX = 64;
/** Extra keys to read beyond what a command may delete, because earlier commands may remove some. */
const MARGIN = 150_000;

interface PrefetchedRange extends LoadedRange {
  readonly range: KeyStringRange;
  /** True if the disk has more keys in the range. */
  readonly isCut: boolean;
  readonly layers: Layer[];
}

type LoadedRanges = ReadonlyMap<RangeRead, LoadedRange>;

class RangePrefetcher {
  private readonly queue = new SerialQueue();
  private kept: PrefetchedRange[] = [];
  /** The layers that are newer than the read in progress, or null if no read is in progress. */
  private layers: Layer[] | null = null;
  private epoch = 0;

  /**
   * Reads the ranges of a command. The result is null if the state was replaced. Reads run one at a time, because the
   * leader has other clients to serve.
   */
  read(model: StateModel, groups: readonly RangeGroup[], done: Done<LoadedRanges | null>): void {
    runInSerialQueue(this.queue, model.store, this.load(model, groups, this.epoch), done);
  }

  private *load(model: StateModel, groups: readonly RangeGroup[], epoch: number): Steps<LoadedRanges | null> {
    const loaded = new Map<RangeRead, LoadedRange>();
    const isAlone = groups.length === 1 && groups[0]?.length === 1;
    for (const group of groups) {
      // A command that compares too many keys is rejected, so it is never proposed. The same holds for one that deletes
      // too many keys, unless that branch is not taken.
      const margin = isAlone || group.some(isCompare) ? 1 : MARGIN;
      const tally = new GroupTally(margin - 1);
      for (const read of group) {
        if (epoch !== this.epoch || tally.isTooMuch) break;
        const layers = model.space.writeBack.layers();
        this.layers = layers;
        let found;
        try {
          found = yield* loadRange(model, layers, read, margin, tally);
        } finally {
          this.layers = null;
        }
        loaded.set(read, found);
        if (epoch === this.epoch && (margin > 1 || !found.isCut))
          this.keep({ ...found, range: keyStringRangeOf(read), layers });
      }
    }
    return epoch === this.epoch ? loaded : null;
  }

  /**
   * Returns the prefetched data for the ranges of a batch. Other commands in the batch may remove up to `changes` keys.
   * A read that stopped early is sufficient if the range would exceed its key limit regardless.
   */
  take(ranges: readonly RangeRead[], changes: number): LoadedRanges {
    const taken = new Map<RangeRead, PrefetchedRange>();
    if (this.kept.length === 0) return taken;
    const byRange = new Map<string, PrefetchedRange[]>();
    for (const prefetched of this.kept) {
      const name = cacheKeyOf(prefetched.range);
      const others = byRange.get(name);
      if (others === undefined) byRange.set(name, [prefetched]);
      else others.push(prefetched);
    }
    for (const command of ranges) {
      const found = byRange
        .get(cacheKeyOf(keyStringRangeOf(command)))
        ?.findLast((prefetched) => isEnough(prefetched, keysMaxOf(command) + changes));
      if (found !== undefined) taken.set(command, found);
    }
    const used = new Set(taken.values());
    this.kept = this.kept.filter((prefetched) => !used.has(prefetched));
    return taken;
  }

  /** Called when a flush begins. Later changes go into the layer `active`. */
  onFreeze(active: Layer): void {
    this.layers?.unshift(active);
    for (const { layers } of this.kept) layers.unshift(active);
    this.kept = this.kept.filter(({ layers }) => layers.length <= FLUSHES_MAX);
  }

  /** Called when the state is replaced by another one. */
  clear(): void {
    this.epoch += 1;
    this.kept = [];
    this.layers = null;
  }

  private keep(prefetched: PrefetchedRange): void {
    this.kept.push(prefetched);
    let keys = this.kept.reduce((sum, { victims }) => sum + victims.length, 0);
    while (this.kept.length > 1 && keys > CACHED_KEYS_MAX) keys -= this.kept.shift()?.victims.length ?? 0;
  }
}

function cacheKeyOf({ from, to }: KeyStringRange): string {
  return `${from.length} ${from}${to}`;
}

function isEnough({ range, victims, isCut, layers }: PrefetchedRange, keys: number): boolean {
  return !isCut || victims.length - sizeOfOverlay(overlayIn(range, layers), range) > keys;
}
