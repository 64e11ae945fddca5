/**
 * Reads what a slot needs from the disk before it is applied, because apply must not wait: the ranges that are
 * deleted or compared, and the keys of leases that end.
 */
import type { Value } from '@kvd/paxos';
import { type CommandResult, splitAsked } from '@kvd/protocol';
import type { Done } from '@kvd/replica';
import { run, type Steps } from '../../steps.js';
import type { Layer } from '../state/write-back.js';
import {
  decode,
  type DecodedBatch,
  decodeSlot,
  groupsOf,
  isCompare,
  levelNeeded,
  NO_BATCH,
  plainOf,
} from './batches.js';
import {
  changesMax,
  largeLeasesOf,
  loadLeased,
  loadRanges,
  NO_RANGES,
  type PreparedRanges,
  rangesPerSlotMax,
} from './delete-ranges.js';
import { Foresight } from './foresight.js';
import type { StateModel } from './model.js';

interface Prepared {
  readonly value: Value;
  readonly batch: DecodedBatch;
  ranges: PreparedRanges;
}

export class Preparation {
  private readonly foresight = new Foresight();
  /** What was read for the slot that is applied next. */
  private prepared: Prepared | null = null;

  /** Returns true if nothing has to be read. Else `done` is called when apply may begin. */
  prepare(model: StateModel, value: Value, done: Done<void>): boolean {
    const batch = batchIn(value);
    const prepared: Prepared = { value, batch, ranges: NO_RANGES };
    this.prepared = prepared;
    const level = model.levelAt(model.appliedThrough + 1);
    // A command above the slot's level does nothing. Members of that level do not even know that it has
    // ranges, so these are left out.
    const understood = batch.commands.filter((_, index) => levelNeeded(batch, index) <= level);
    const groups = understood.map(plainOf).flatMap(groupsOf);
    const all = groups.flat();
    const ending = largeLeasesOf(batch, model.leases, model.space.togetherKeys);
    if (all.length === 0 && ending.length === 0) return true;
    const rangesMax = rangesPerSlotMax(level);
    const ranges = all.slice(0, rangesMax);
    const refused = new Set(all.slice(rangesMax));
    const deletions = ranges.filter((range) => !isCompare(range)).length;
    const changes = changesMax(batch, deletions, model.leases);
    const foreseen = this.foresight.take(ranges, changes);
    prepared.ranges = { ...NO_RANGES, disk: foreseen, refused };
    const missing = groups
      .map((group) => group.filter((range) => !foreseen.has(range) && !refused.has(range)))
      .filter(({ length }) => length > 0);
    if (missing.length === 0 && ending.length === 0) return true;
    function* load(): Steps {
      const layers = model.space.writeBack.layers();
      const disk = new Map([...foreseen, ...(yield* loadRanges(model, layers, missing, changes))]);
      prepared.ranges = { disk, refused, leases: yield* loadLeased(model, layers, ending) };
    }
    run(model.store, load(), done);
    return false;
  }

  /** What was read for the value that is applied now. */
  take(value: Value): Omit<Prepared, 'value'> {
    const { prepared } = this;
    this.prepared = null;
    return prepared?.value === value ? prepared : { batch: batchIn(value), ranges: NO_RANGES };
  }

  /**
   * Reads the ranges of a command before it is proposed. `done` gets the error that the command would have
   * now; null: it would have none.
   */
  foresee(model: StateModel, command: Uint8Array, done: (refusal: CommandResult | null) => void): void {
    const decoded = decode(command);
    const owner = model.rights.ownerOf(splitAsked(command).token);
    if (model.isAnswered(decoded, owner)) return model.store.defer(() => done(null));
    this.foresight.read(model, groupsOf(plainOf(decoded)), (error, disk) => {
      try {
        done(error !== null || disk === null ? null : model.refusalOf(decoded, { ...NO_RANGES, disk }));
      } catch {
        // A record is damaged. Apply will meet it too and report it.
        done(null);
      }
    });
  }

  /** Called when a flush begins. Later changes go into the layer `active`. */
  onFreeze(active: Layer): void {
    this.foresight.onFreeze(active);
  }

  /** Called when the state is replaced by another one. */
  clear(): void {
    this.foresight.clear();
    this.prepared = null;
  }
}

function batchIn(value: Value): DecodedBatch {
  return value.type === 'batch' ? decodeSlot(value.bytes) : NO_BATCH;
}
