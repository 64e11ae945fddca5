/**
 * Loads from disk what a log slot needs before it is applied, because apply must not block on I/O. That is the keys in
 * each range that the slot's commands delete or compare, and the keys of leases that they revoke or expire.
 *
 * The data can be read at two times:
 *
 * - Preparation, on every replica, just before the slot is applied. The caller invokes `prepare()`, waits for it if
 *   necessary, and passes the result of `take()` to apply.
 * - Prefetch, on the leader, before a command is proposed. `prefetch()` is only an optimization: it caches the
 *   command's ranges, so that preparation need not read them and hold up later slots (kv/prefetch.ts).
 *
 * A slot's `Value` is what Paxos chose for it, usually a batch of commands. A range group is the ranges that apply
 * processes together: the compares of a transaction, or the deletions of one of its branches.
 */
import type { Value } from '@kvd/paxos';
import { type CommandResult, splitToken } from '@kvd/store-protocol';
import type { Done } from '@kvd/log-core';
import { run, type Coroutine } from '@kvd/storage';
import { asApplyError } from './apply-errors.js';
import {
  decodeSlotCommand,
  type DecodedBatch,
  type DecodedCommand,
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
  /**
   * `disk`: the on-disk contents of each range. `refused`: the ranges beyond the slot's limit, which are not read.
   * `leases`: the keys of the large leases that the slot ends.
   */
  ranges: PreparedRanges;
}

export class SlotPreparer {
  readonly prefetcher = new RangePrefetcher();
  /** The data loaded for the next slot to be applied. */
  private prepared: PreparedSlot | null = null;

  /**
   * Returns true if the slot can be applied at once; `done` is then never called. Returns false if a disk read has
   * started, and calls `done` once apply may begin.
   * @throws StoreError, ApplyError; the same kinds of error are passed to `done`
   */
  prepare(model: StateModel, value: Value, done: Done<void>): boolean {
    try {
      return this.startLoading(model, value, done);
    } catch (error) {
      throw preparationError(error, model, value);
    }
  }

  /** Does the work of `prepare()`, and returns the same. */
  private startLoading(model: StateModel, value: Value, done: Done<void>): boolean {
    const batch = decodeBatchOf(value);
    const prepared: PreparedSlot = { value, batch, ranges: NO_RANGES };
    this.prepared = prepared;
    const clusterVersion = model.clusterVersionAt(model.appliedThrough + 1);
    const rangeGroups = supportedRangeGroupsOf(batch, clusterVersion);
    const allRanges = rangeGroups.flat();
    // Only the keys of large leases are loaded here. Apply looks up the keys of smaller leases individually.
    const endingLeases = largeLeasesOf(batch, model.leases, model.keySpace.bulkDeleteKeysMin);
    if (allRanges.length === 0 && endingLeases.length === 0) return true;
    const rangesMax = rangesPerSlotMax(clusterVersion);
    const acceptedRanges = allRanges.slice(0, rangesMax);
    // Apply rejects the commands whose ranges exceed the slot's limit.
    const refused = new Set(allRanges.slice(rangesMax));
    // Apply rejects a range that has too many keys, so reading it can stop early. But earlier commands of the batch may
    // shrink it first: if they change at most 10 keys, the read must go 10 keys past the limit to be sure.
    const changedKeysMax = changesMax(batch, acceptedRanges, model.leases);
    // Reuse what `prefetch()` has already read.
    const prefetched = this.prefetcher.take(acceptedRanges, changedKeysMax);
    prepared.ranges = { ...NO_RANGES, disk: prefetched, refused };
    const groupsToLoad = rangeGroups
      .map((group) => group.filter((range) => !prefetched.has(range) && !refused.has(range)))
      .filter(({ length }) => length > 0);
    if (groupsToLoad.length === 0 && endingLeases.length === 0) return true;
    function* load(): Coroutine {
      try {
        // The changes that are still only in memory, newest first. They take precedence over the disk.
        const layers = model.keySpace.writeBack.layers();
        const diskContents = new Map([
          ...prefetched,
          ...(yield* loadRanges(model, layers, groupsToLoad, changedKeysMax)),
        ]);
        prepared.ranges = {
          disk: diskContents,
          refused,
          leases: yield* loadLeasedKeys(model, layers, endingLeases),
        };
      } catch (error) {
        throw preparationError(error, model, value);
      }
    }
    run(model.store, load(), done);
    return false;
  }

  /** Returns the decoded batch and the loaded data for the value that is about to be applied, and forgets them. */
  take(value: Value): Omit<PreparedSlot, 'value'> {
    const { prepared } = this;
    this.prepared = null;
    return prepared?.value === value ? prepared : { batch: decodeBatchOf(value), ranges: NO_RANGES };
  }

  /**
   * Prefetches the ranges of a command before it is proposed. It then tries the command without committing it (a dry
   * run). `done` receives the error that the command would currently get, or null if none was found.
   */
  prefetch(
    dispatcher: CommandDispatcher,
    command: Uint8Array,
    done: (refusal: CommandResult | null) => void,
  ): void {
    const { model } = dispatcher;
    const decoded = decodeSlotCommand(command);
    // The name under which the command's auth token owns sessions and idempotency keys.
    const owner = model.auth.ownerOf(splitToken(command).token);
    // The result of a retry does not depend on any keys, so nothing has to be read.
    if (mayHaveFixedResult(dispatcher, decoded, owner)) return model.store.defer(() => done(null));
    const rangeGroups = rangeGroupsOf(plainCommandOf(decoded), model.slotClusterVersion);
    // `disk` holds the on-disk contents of each range. It is null if the state was replaced during the read.
    this.prefetcher.read(model, rangeGroups, (error, disk) => {
      try {
        const ranges = error !== null || disk === null ? null : { ...NO_RANGES, disk };
        done(
          ranges && (dispatcher.kv.dryRun(decoded, ranges) ?? dispatcher.erasures.dryRun(decoded, ranges)),
        );
      } catch {
        // A record is corrupt. Apply will also encounter it and report it.
        done(null);
      }
    });
  }

  /** Called when the state is replaced, as by a snapshot. */
  clear(): void {
    this.prefetcher.clear();
    this.prepared = null;
  }
}

/**
 * The range groups of the batch's commands. A command that needs a newer cluster version (feature level) is a no-op,
 * and is left out. Members that run an older release cannot even decode its ranges, so no replica may count them toward
 * the slot's limit on ranges.
 */
function supportedRangeGroupsOf(batch: DecodedBatch, clusterVersion: number) {
  return batch.commands
    .filter((_, index) => requiredVersionAt(batch, index) <= clusterVersion)
    .map(plainCommandOf)
    .flatMap((command) => rangeGroupsOf(command, clusterVersion));
}

function mayHaveFixedResult(
  { exactlyOnce }: CommandDispatcher,
  decoded: DecodedCommand,
  owner: string,
): boolean {
  try {
    return exactlyOnce.hasFixedResult(decoded, owner);
  } catch {
    // A record cannot be read. Apply will also encounter it and report it.
    return true;
  }
}

/** Attributes an error to the slot as a whole (`index: null`), not to one of its commands. */
function preparationError(thrown: unknown, model: StateModel, value: Value): Error {
  return asApplyError(thrown, { slot: model.appliedThrough + 1, value, index: null }, model.auth);
}

function decodeBatchOf(value: Value): DecodedBatch {
  return value.type === 'batch' ? decodeSlot(value.bytes) : NO_BATCH;
}
