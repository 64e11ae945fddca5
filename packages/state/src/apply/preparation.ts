/**
 * Prefetches what a slot needs from disk before it is applied, because apply must not block on I/O: the ranges that are
 * deleted or compared, and the keys of leases that are revoked or expire.
 *
 * For each slot, the caller invokes `prepare()`, waits for it if necessary, and passes the result of `take()` to apply.
 * `prefetch()` is an optimization that reads a command's ranges even earlier, before the command is proposed.
 */
import type { Value } from '@kvd/paxos';
import { type CommandResult, splitToken } from '@kvd/protocol';
import type { Done } from '@kvd/replica';
import { run, type Coroutine } from '@kvd/storage';
import { asApplyError } from './apply-errors.js';
import {
  decodeSlotCommand,
  type DecodedBatch,
  decodeSlot,
  rangeGroupsOf,
  requiredVersionAt,
  NO_BATCH,
  plainCommandOf,
} from './batches.js';
import {
  changesMax,
  largeLeasesOf,
  loadLeasedKeys,
  loadRanges,
  NO_RANGES,
  type PreparedRanges,
  rangesPerSlotMax,
} from '../kv/delete-ranges.js';
import type { CommandDispatcher } from './command-dispatcher.js';
import type { StateModel } from './state-model.js';
import { RangePrefetcher } from '../kv/prefetch.js';

interface PreparedSlot {
  readonly value: Value;
  readonly batch: DecodedBatch;
  ranges: PreparedRanges;
}

export class SlotPreparer {
  readonly prefetcher = new RangePrefetcher();
  /** The data prefetched for the next slot to be applied. */
  private prepared: PreparedSlot | null = null;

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
    const batch = decodeBatchOf(value);
    const prepared: PreparedSlot = { value, batch, ranges: NO_RANGES };
    this.prepared = prepared;
    const clusterVersion = model.clusterVersionAt(model.appliedThrough + 1);
    // A command that needs a newer cluster version (feature level) than the slot's is a no-op. Older members cannot
    // even decode its ranges, so no replica may count them toward the limit below.
    const supported = batch.commands.filter((_, index) => requiredVersionAt(batch, index) <= clusterVersion);
    const groups = supported.map(plainCommandOf).flatMap(rangeGroupsOf);
    const all = groups.flat();
    // Only leases with many keys are prefetched. Apply looks up the keys of smaller leases individually.
    const endingLeases = largeLeasesOf(batch, model.leases, model.keySpace.bulkDeleteKeysMin);
    if (all.length === 0 && endingLeases.length === 0) return true;
    const rangesMax = rangesPerSlotMax(clusterVersion);
    const ranges = all.slice(0, rangesMax);
    // Apply rejects the commands whose ranges exceed the slot's limit.
    const refused = new Set(all.slice(rangesMax));
    // An upper bound on the keys that the batch itself can add to or remove from these ranges.
    const changes = changesMax(batch, ranges, model.leases);
    // Reuse what `prefetch()` has already read.
    const prefetched = this.prefetcher.take(ranges, changes);
    prepared.ranges = { ...NO_RANGES, disk: prefetched, refused };
    const missing = groups
      .map((group) => group.filter((range) => !prefetched.has(range) && !refused.has(range)))
      .filter(({ length }) => length > 0);
    if (missing.length === 0 && endingLeases.length === 0) return true;
    function* load(): Coroutine {
      try {
        // The changes that are still only in memory, newest first. They take precedence over the disk.
        const layers = model.keySpace.writeBack.layers();
        const disk = new Map([...prefetched, ...(yield* loadRanges(model, layers, missing, changes))]);
        prepared.ranges = { disk, refused, leases: yield* loadLeasedKeys(model, layers, endingLeases) };
      } catch (error) {
        throw preparationError(error, model, value);
      }
    }
    run(model.store, load(), done);
    return false;
  }

  /** Returns the data prefetched for the value that is about to be applied. */
  take(value: Value): Omit<PreparedSlot, 'value'> {
    const { prepared } = this;
    this.prepared = null;
    return prepared?.value === value ? prepared : { batch: decodeBatchOf(value), ranges: NO_RANGES };
  }

  /**
   * Prefetches the ranges of a command before it is proposed. `done` receives the error that the command would
   * currently get, or null if there is none.
   */
  prefetch(
    commands: CommandDispatcher,
    command: Uint8Array,
    done: (refusal: CommandResult | null) => void,
  ): void {
    const { model } = commands;
    const decoded = decodeSlotCommand(command);
    const owner = model.auth.ownerOf(splitToken(command).token);
    // The result of a retry does not depend on any keys, so nothing has to be read.
    if (commands.exactlyOnce.hasFixedResult(decoded, owner)) return model.store.defer(() => done(null));
    this.prefetcher.read(model, rangeGroupsOf(plainCommandOf(decoded)), (error, disk) => {
      try {
        done(error !== null || disk === null ? null : commands.kv.dryRun(decoded, { ...NO_RANGES, disk }));
      } catch {
        // A record is corrupt. Apply will also encounter it and report it.
        done(null);
      }
    });
  }

  /** Called when the state is replaced by another one. */
  clear(): void {
    this.prefetcher.clear();
    this.prepared = null;
  }
}

function preparationError(thrown: unknown, model: StateModel, value: Value): Error {
  return asApplyError(thrown, { slot: model.appliedThrough + 1, value, index: null }, model.auth);
}

function decodeBatchOf(value: Value): DecodedBatch {
  return value.type === 'batch' ? decodeSlot(value.bytes) : NO_BATCH;
}
