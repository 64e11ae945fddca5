/**
 * Rebuilds the state (the database of keys) in a disaster recovery. A survivor is the data directory of a replica that
 * is left after quorum loss. The replay starts from one survivor's state, the base, and applies log entries from any
 * survivor, as a replica would. It works on scratch copies of the directories.
 *
 * Two slots from log-analysis.ts guide it. Through `knownThrough`, some survivor knows every slot to be chosen. Above
 * that, through `keepThrough`, every slot has an accepted value, which is applied even if it may not have been chosen.
 */
import type { SlotEntry, Slot } from '@kvd/paxos';
import { KvdError, PAGE_BYTES_MAX } from '@kvd/store-protocol';
import { FileDisk, openSurvivorLog } from '@kvd/data-directory';
import { decodeBatch, type LogAnalysis } from '@kvd/log-core';
import { DEFAULT_STATE_OPTIONS, flushOffline, type KvState } from '@kvd/state';
import { asPromise, closeStore, damaged, type OrderedLogStore } from '@kvd/storage';
import { createState, openState } from './open-copy.js';
import type { Survivor } from './inspect.js';
import { RecoverError } from './recover-error.js';
import type { SalvagedState } from './salvage-state.js';
import type { CommandSkipper } from './skipped-commands.js';

/** Number of changed keys after which the state is flushed (written from memory to disk). */
const FLUSH_KEYS = 1000;
/** Number of slots that are searched backwards for a batch with a timestamp. */
const TIMESTAMP_SEARCH_SLOTS = 64;

export interface SalvagedFrom extends SalvagedState {
  /** The data directory that the damaged state came from. */
  readonly directory: string;
}

export interface RecoveryReplayResult {
  readonly state: KvState;
  /** The survivor whose state the replay started from; null if it started at slot 1. */
  readonly base: Survivor | null;
  readonly baseSlot: Slot;
  /**
   * The revision after each slot, from knownThrough on. If the replay ends earlier, only the revision after its last
   * slot.
   */
  readonly revisions: ReadonlyMap<Slot, number>;
  /** When the last batch through knownThrough was proposed; null if no log has it any more. */
  readonly wallMs: number | null;
  /** What is missing in the state, if it was salvaged from a damaged one; null if it is complete. */
  readonly salvaged: SalvagedFrom | null;
}

/** The last slot that a state at `appliedThrough` can reach by replaying the logs. */
export function lastReachableSlot(
  appliedThrough: Slot,
  survivors: readonly Survivor[],
  analysis: LogAnalysis,
): Slot {
  let reachedSlot = appliedThrough;
  for (;;) {
    const continuing = survivorWithChosen(survivors, reachedSlot + 1);
    if (continuing === undefined) break;
    reachedSlot = continuing.chosenThrough;
  }
  return reachedSlot < analysis.knownThrough ? reachedSlot : Math.max(reachedSlot, analysis.keepThrough);
}

/**
 * The survivor to start from: the one whose state can be replayed furthest, with ties going to the most recent state.
 * Null means an empty state.
 */
export function baseOf(survivors: readonly Survivor[], analysis: LogAnalysis): Survivor | null {
  const slotOf = (survivor: Survivor | null): Slot => survivor?.state?.appliedThrough ?? 0;
  const candidates = [null, ...survivors.filter(({ state }) => state !== null)];
  const reachableSlotOf = (survivor: Survivor | null): Slot =>
    lastReachableSlot(slotOf(survivor), survivors, analysis);
  return candidates.reduce((best, candidate) => {
    const slotsGained = reachableSlotOf(candidate) - reachableSlotOf(best);
    return slotsGained > 0 || (slotsGained === 0 && slotOf(candidate) > slotOf(best)) ? candidate : best;
  }, null);
}

/**
 * The caller must close the state.
 * @throws RecoverError unrecoverable: there is no state, and no log that goes back to slot 1; also the errors of
 *   CommandSkipper.apply
 */
export async function replay(
  survivors: readonly Survivor[],
  analysis: LogAnalysis,
  scratch: string,
  skipper: CommandSkipper,
): Promise<RecoveryReplayResult> {
  const base = baseOf(survivors, analysis);
  const baseSlot = base?.state?.appliedThrough ?? 0;
  const lastSlot = lastReachableSlot(baseSlot, survivors, analysis);
  if (lastSlot === 0)
    throw new RecoverError(
      'unrecoverable',
      'no survivor has an intact state, or a log that starts at slot 1',
    );
  const options = { ...DEFAULT_STATE_OPTIONS, isSkipped: skipper.isSkipped };
  const state =
    base === null ? await createState(scratch, options) : await openState(base.stateCopy, options);
  const logs = new SurvivorLogs();
  try {
    const revisions = new Map<Slot, number>();
    const recordRevision = (): void => {
      if (state.appliedThrough >= Math.min(analysis.knownThrough, lastSlot))
        revisions.set(state.appliedThrough, state.revision);
    };
    recordRevision();
    while (state.appliedThrough < lastSlot) {
      const entries = await nextEntries(logs, survivors, analysis, state.appliedThrough + 1);
      for (const entry of entries) {
        // False: a command failed, and the state is back at its last flush. The outer loop resumes from there, and the
        // skipper then leaves the failing command out.
        if (!(await skipper.apply(state, entry))) break;
        if (state.dirtyRecords >= FLUSH_KEYS) await flushOffline(state);
        recordRevision();
      }
    }
    await flushOffline(state);
    const wallMs = await lastWallMs(logs, survivors, analysis.knownThrough);
    return { state, base, baseSlot, revisions, wallMs, salvaged: null };
  } catch (error) {
    await closeStore(state);
    throw error;
  } finally {
    await logs.close();
  }
}

/** A survivor whose verified log contains the slot and records it as chosen. */
function survivorWithChosen(survivors: readonly Survivor[], slot: Slot): Survivor | undefined {
  return survivors.find(
    ({ logDamage, truncatedThrough, chosenThrough }) =>
      logDamage === null && truncatedThrough < slot && slot <= chosenThrough,
  );
}

/** The next entries from `slot` on: from a log that records them as chosen, or else the one that the analysis keeps. */
async function nextEntries(
  logs: SurvivorLogs,
  survivors: readonly Survivor[],
  analysis: LogAnalysis,
  slot: Slot,
): Promise<readonly SlotEntry[]> {
  const survivor = survivorWithChosen(survivors, slot);
  if (survivor !== undefined) return logs.read(survivor, slot, survivor.chosenThrough);
  const entry = analysis.slots[slot - analysis.knownThrough - 1]?.entry;
  if (!entry) throw damaged(`slot ${slot} is not in any readable log`);
  return [entry];
}

/** The logs of the private copies. Each is opened when it is first read. */
class SurvivorLogs {
  private readonly open = new Map<Survivor, OrderedLogStore>();

  async read(survivor: Survivor, from: Slot, through: Slot): Promise<readonly SlotEntry[]> {
    const log = this.open.get(survivor) ?? (await openSurvivorLog(new FileDisk(survivor.copy)));
    this.open.set(survivor, log);
    const entries = await asPromise<SlotEntry[]>((done) => log.read(from, through, PAGE_BYTES_MAX, done));
    if (entries.length === 0) throw damaged(`slot ${from} is missing from the log of ${survivor.directory}`);
    return entries;
  }

  async close(): Promise<void> {
    for (const log of this.open.values()) await closeStore(log);
  }
}

/** When the last batch of commands at or below `through` was proposed; null if none is found. */
async function lastWallMs(
  logs: SurvivorLogs,
  survivors: readonly Survivor[],
  through: Slot,
): Promise<number | null> {
  const survivor = survivorWithChosen(survivors, through);
  if (survivor === undefined) return null;
  let from = Math.max(survivor.truncatedThrough + 1, through - TIMESTAMP_SEARCH_SLOTS + 1);
  let wallMs: number | null = null;
  while (from <= through) {
    const entries = await logs.read(survivor, from, through);
    for (const { value } of entries) if (value.type === 'batch') wallMs = wallMsOf(value.bytes);
    from += entries.length;
  }
  return wallMs;
}

/**
 * Reads a batch's timestamp without decoding its commands, because a bug in decoding them may be why the replicas
 * failed. Returns 0 if the bytes are not a valid batch.
 */
function wallMsOf(bytes: Uint8Array): number {
  try {
    return decodeBatch(bytes).wallMs;
  } catch (error) {
    if (error instanceof KvdError) return 0;
    throw error;
  }
}
