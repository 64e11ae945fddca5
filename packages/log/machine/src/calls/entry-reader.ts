/**
 * Reads the commands that apply() has received, for entries(). The batches come from the log, and the command index says
 * which of their commands were applied. A reader holds at most one page of the log in memory, and retains nothing on disk.
 */
import { type LogHandle, UnrepairedError } from '@kvd/log-core';
import type { Slot } from '@kvd/paxos';
import { checkOptionNames, KvdError, messageOf, onAbort, withCause } from '@kvd/protocol';
import { decodeValue } from '@kvd/protocol/machine';
import type { EntriesOptions, LogEntry, UncertainLogEntry } from '../api.js';
import type { CommandContext } from '../machine.js';
import { foreignPositionError, type IndexJumps } from '../metadata/index-jumps.js';
import { type AppliedSlot, lackingIn, withOutcomesFrom } from '../command-index/index-records.js';
import type { MachineState } from '../state/machine-state.js';
import type { OutcomeAgreement } from '../peers/outcome-agreement.js';
import { OutcomeTable } from '../outcomes/outcome-runs.js';
import { appliedCommandsOf } from '../state/offline-applier.js';
import type { EncodedCommand } from '../wire.js';
import { checkCallOptions, checkFlag } from './call.js';
import { readSlots } from '../requests.js';
import type { Reader } from './reader.js';
import { Waiters } from '../waiting.js';

/** A reader waits this long for a connected peer that may know an outcome. */
const LOOK_UP_MS = 5_000;

/** Waits for a condition, and throws once the iteration must end. */
type WaitFor = (isDone: () => boolean) => Promise<void>;

/** One iteration of entries() or events(). */
export interface Reading {
  /** The first command that is wanted. */
  readonly firstIndex: number;
  /** Throws once the iteration must end. */
  readonly check: () => void;
  readonly waitFor: WaitFor;
}

export class EntryReader {
  /** The service checks them in the main loop, and closes them at its end. */
  readonly waiters = new Waiters();
  private ticks = 0;
  /** Replaced when the state diverges, which ends the readers that have begun before. */
  private epoch: { failure: KvdError | null } = { failure: null };

  constructor(
    private readonly log: LogHandle,
    private readonly state: Pick<MachineState, 'commands' | 'machineIndex' | 'metadata' | 'outcomes'>,
    private readonly indexRepairer: { isPendingBefore(slot: Slot): boolean },
    private readonly agreement: Pick<OutcomeAgreement, 'lookUp'>,
    private readonly reader: Pick<Reader, 'read'>,
  ) {}

  /** Checks the options and the position of a reader. @throws KvdError */
  async begin(name: string, options: EntriesOptions<boolean>, checkOpen: () => void): Promise<Reading> {
    const { state, epoch } = this;
    checkReaderOptions(checkOptionNames(name, options, ['from', 'follow', 'unknownOutcomes', 'signal']));
    const { from, follow = true, signal } = options;
    if (signal !== undefined) checkCallOptions(name, { signal });
    const check = (): void => {
      checkOpen();
      if (epoch.failure !== null) throw epoch.failure;
      if (signal?.aborted === true) checkCallOptions(name, { signal });
    };
    const waitFor: WaitFor = async (isDone) => {
      check();
      if (isDone()) return;
      const unwatch = signal && onAbort(signal, () => this.waiters.check());
      await this.waiters.next(() => isDone() || epoch.failure !== null || signal?.aborted === true);
      unwatch?.();
      check();
    };
    check();
    if (from === undefined) await waitFor(() => !this.isBeginningPending);
    else await this.refuseForeignPosition(from, follow, signal, waitFor);
    const { jumps } = state.metadata;
    const firstIndex = from === undefined ? jumps.begin(state.commands.firstIndex) : jumps.resume(from);
    return { firstIndex, check, waitFor };
  }

  /** The first slot after `afterSlot` that can be read, and has this command or a later one. @throws KvdError */
  async readableSlotFrom(from: number, afterSlot: Slot, { waitFor }: Reading): Promise<Slot | null> {
    const { commands } = this.state;
    for (let index = from; ;) {
      index = this.state.metadata.jumps.begin(index);
      if (index > commands.lastIndex) return null;
      try {
        const slots = (await this.readBatches(index, true, waitFor)).map(([applied]) => applied);
        const found = slots.find(({ slot }) => slot > afterSlot);
        if (found !== undefined) return found.slot;
        index = Math.max(index, commands.firstIndex, (slots.at(-1)?.lastIndex ?? 0) + 1);
      } catch (error) {
        if (!(error instanceof KvdError) || error.nextIndex === undefined) throw error;
        index = error.nextIndex;
      }
    }
  }

  /** @param checkOpen throws once the log is closed */
  async *entries(options: EntriesOptions<boolean>, checkOpen: () => void): AsyncGenerator<UncertainLogEntry> {
    const { state } = this;
    const { commands, machineIndex } = state;
    commands.readers += 1;
    using _reader = { [Symbol.dispose]: () => void (commands.readers -= 1) };
    const { firstIndex, check, waitFor } = await this.begin('entries()', options, checkOpen);
    const { from, follow = true, unknownOutcomes = false } = options;
    const lastIndex = follow ? Number.POSITIVE_INFINITY : machineIndex;
    let mustBeginAtFirst = from === undefined;
    const afterJump = (index: number): number =>
      mustBeginAtFirst ? state.metadata.jumps.begin(index) : state.metadata.jumps.resume(index);
    let next = firstIndex;
    /** The peers have been asked for the outcomes before this index. */
    let askedTo = 0;
    while (next <= lastIndex) {
      // A replica that has just joined learns of a jump with its first snapshot.
      await waitFor(
        () =>
          (!mustBeginAtFirst && state.metadata.jumps.isLost(next)) ||
          (next <= commands.lastIndex && (!follow || this.log.trust.isConfirmed)),
      );
      check();
      next = afterJump(next);
      const batches = await this.readBatches(next, mustBeginAtFirst, waitFor).finally(check);
      if (mustBeginAtFirst && batches.length === 0) next = commands.firstIndex;
      else mustBeginAtFirst = false;
      const lacking = batches
        .flatMap(([slot]) => lackingIn(slot))
        .filter(({ end }) => end > Math.max(next, askedTo));
      if (lacking[0] !== undefined && lacking[0].first <= next) {
        askedTo = lacking.at(-1)?.end ?? next;
        let isAnswered = false;
        void this.agreement.lookUp(lacking, LOOK_UP_MS).then(() => {
          isAnswered = true;
          this.waiters.check();
        });
        await waitFor(() => isAnswered);
        continue;
      }
      const end = lacking[0]?.first ?? Number.POSITIVE_INFINITY;
      for (const [slot, batch] of batches) {
        if (next >= end) break;
        for (const entry of entriesOf(slot, batch, next, new OutcomeTable(slot.outcomes))) {
          if (entry.index >= end) break;
          yield unknownOutcomes
            ? entry
            : withKnownOutcome(entry, 'neither this replica nor a connected one has its outcome');
          next = entry.index + 1;
          if (next > lastIndex) return;
          check();
        }
      }
    }
  }

  tick(): void {
    this.ticks += 1;
  }

  /** What the readers have delivered may not be the lineage of the other replicas. */
  onDiverged(reason: string): void {
    this.epoch.failure = new KvdError('KVD_STATE_DIVERGED', `${reason}; read at another replica`);
    this.waiters.check();
  }

  onRepaired(): void {
    if (this.epoch.failure !== null) this.epoch = { failure: null };
  }

  /**
   * A position beyond this replica's last command is either one that it has yet to reach, or one of a lost cluster whose clock
   * was ahead (index-jumps.ts). A linearizable read tells which. Without a quorum, only a reader that follows the log keeps trying.
   * @throws KvdError KVD_COMPACTED
   */
  private async refuseForeignPosition(
    from: number,
    follow: boolean,
    signal: AbortSignal | undefined,
    waitFor: WaitFor,
  ): Promise<void> {
    const { state } = this;
    const isAhead = (): boolean => from > state.metadata.nextIndex;
    const isRestored = (): boolean => state.metadata.jumps.all.length > 0;
    while (isAhead()) {
      if (!follow && !isRestored()) return;
      await waitFor(() => isRestored() || !isAhead());
      if (!isAhead()) return;
      this.log.loop.drainAtEndOfTurn();
      const isForeign = await this.reader.read(isAhead, signal && { signal }).catch((error: unknown) => {
        if (error instanceof KvdError && error.code === 'KVD_TIMEOUT') return false;
        throw error;
      });
      if (isForeign === true)
        throw foreignPositionError(from, 'it was restored or recovered, and has no such command');
      if (!follow) return;
    }
  }

  /** True while commands before `firstIndex` may yet be indexed. */
  private get isBeginningPending(): boolean {
    return this.indexRepairer.isPendingBefore(this.state.commands.firstIndexedSlot);
  }

  /**
   * The batch with this command, and perhaps later ones. None if the state was replaced meanwhile, if the batch or its index
   * was damaged and should be read again now, or if `maySkip` is set and the command was truncated.
   * @throws KvdError
   */
  private async readBatches(
    index: number,
    maySkip: boolean,
    waitFor: WaitFor,
  ): Promise<readonly (readonly [AppliedSlot, Uint8Array])[]> {
    const { commands } = this.state;
    const { slots: log } = this.log;
    const retryAfter = (isDone: () => boolean): Promise<[]> => waitFor(isDone).then(() => []);
    const isRetained = async (): Promise<boolean> => {
      commands.trim(log.deletingThrough, log.durableChosenThrough);
      // If that fails, so does the read.
      await commands.settle().catch(() => undefined);
      if (index < commands.firstIndex)
        await waitFor(() => index >= commands.firstIndex || !this.isBeginningPending);
      if (index < commands.firstIndex && !maySkip)
        throw compactedError(index, commands.firstIndex, this.state.metadata.jumps);
      return index >= commands.firstIndex;
    };
    if (!(await isRetained()) || index > commands.lastIndex) return [];
    const { generation } = commands;
    let slots: readonly AppliedSlot[] = [];
    const { durableChosenThrough } = log;
    let cause: unknown;
    try {
      slots = await commands.slotsFrom(index);
      const isIndexed = slots[0] !== undefined && slots[0].firstIndex <= index;
      // Like a caller of submit(), a reader gets this machine's outcome without waiting for the others.
      const { agreed, votes } = this.state.outcomes;
      slots = slots.map((applied) => withOutcomesFrom(withOutcomesFrom(applied, agreed), votes));
      const batches = isIndexed ? await this.batchesOf(slots.map(({ slot }) => slot)) : [];
      if (batches.length > 0) return batches.map((batch, at) => [slots[at] as AppliedSlot, batch]);
    } catch (error) {
      cause = error;
    }
    if (!(await isRetained())) return [];
    if (cause !== undefined && !(cause instanceof UnrepairedError)) throw unreadable(index, cause);
    if (generation !== commands.generation) return [];
    const [first] = slots;
    if (first === undefined || first.firstIndex > index) {
      const isPending = (): boolean =>
        this.indexRepairer.isPendingBefore(first?.slot ?? Number.POSITIVE_INFINITY);
      // The index also changes outside the main loop, as when a snapshot writes a file, so the reader looks again on each tick.
      const { ticks } = this;
      if (isPending()) return retryAfter(() => this.ticks > ticks);
      throw await this.holeAt(
        index,
        "a peer's snapshot has skipped it at this replica, or its index is lost",
      );
    }
    if (cause === undefined && first.slot > durableChosenThrough) {
      // The slot was applied before this reader began, so there is no copy of its batch.
      log.persistChosenThrough();
      this.log.loop.drainAtEndOfTurn();
      return retryAfter(() => log.durableChosenThrough >= first.slot || generation !== commands.generation);
    }
    if (log.holeThrough(first.slot) !== null)
      throw await this.holeAt(index, cause === undefined ? 'this replica has no copy' : messageOf(cause));
    if (cause === undefined) throw unreadable(index, new Error('the log lacks its slot'));
    return retryAfter(() => !log.awaitsRepair(first.slot));
  }

  /** The error for a command in a hole, with the first command after the hole. (L16) */
  private async holeAt(index: number, reason: string): Promise<KvdError> {
    const { commands } = this.state;
    let nextIndex = index + 1;
    while (nextIndex <= commands.lastIndex) {
      const { lastIndex } = commands;
      const slots = await commands
        .slotsFrom(nextIndex)
        .catch((cause: unknown) => Promise.reject(unreadable(index, cause)));
      const readable = slots.find(({ slot }) => this.log.slots.holeThrough(slot) === null);
      if (readable !== undefined) return holeError(index, reason, Math.max(nextIndex, readable.firstIndex));
      nextIndex = (slots.at(-1)?.lastIndex ?? lastIndex) + 1;
    }
    return holeError(index, reason, nextIndex);
  }

  /** The batches of the first few slots. Above its chosenThrough, the log on disk may have values that have lost. */
  private async batchesOf(slots: readonly Slot[]): Promise<readonly Uint8Array[]> {
    const { recentBatches } = this.state.commands;
    const stored = slots.filter((slot) => slot <= this.log.slots.durableChosenThrough);
    const [first] = stored;
    if (first === undefined) {
      const copies = slots.map((slot) => recentBatches.get(slot));
      const end = copies.indexOf(undefined);
      return (end < 0 ? copies : copies.slice(0, end)) as Uint8Array[];
    }
    const wanted = new Set(stored);
    const entries = await readSlots(this.log.slots, first, stored.at(-1) ?? first);
    return entries.flatMap(({ slot, value }) =>
      wanted.has(slot) && value.type === 'batch' ? value.bytes : [],
    );
  }
}

export function compactedError(index: number, firstIndex: number, jumps: IndexJumps): KvdError {
  const message = `command ${index} is no longer in this replica's log, which begins at index ${firstIndex}; the option retainBytes keeps more${jumps.all.length > 0 ? ', except what precedes a restore' : ''}`;
  return new KvdError('KVD_COMPACTED', message);
}

export const unreadableFrom = (index: number, reason: string): KvdError =>
  new KvdError('KVD_STORAGE', `command ${index} cannot be read: ${reason}`);

export const unreadable = (index: number, cause: unknown): KvdError =>
  withCause(unreadableFrom(index, messageOf(cause)), cause);

export const holeError = (index: number, reason: string, nextIndex: number): KvdError =>
  Object.assign(unreadableFrom(index, `${reason}; continue from index ${nextIndex}`), { nextIndex });

/** Checks the options that all readers of commands have. @throws KvdError KVD_BAD_REQUEST */
export function checkReaderOptions({ from, follow, unknownOutcomes }: EntriesOptions<boolean>): void {
  if (from !== undefined && (!Number.isSafeInteger(from) || from < 1))
    throw new KvdError('KVD_BAD_REQUEST', 'from must be the index of a command, an integer of at least 1');
  checkFlag('follow', follow);
  checkFlag('unknownOutcomes', unknownOutcomes);
}

/** @throws KvdError KVD_OUTCOME_UNKNOWN */
export function withKnownOutcome(entry: UncertainLogEntry, reason: string): LogEntry {
  const { index, rejected } = entry;
  if (rejected !== undefined) return entry as LogEntry;
  const message = `it is not known whether the command at index ${index} was rejected: ${reason}; read at another replica, or pass unknownOutcomes: true to get such entries without the field rejected`;
  throw Object.assign(new KvdError('KVD_OUTCOME_UNKNOWN', message), { index });
}

/** The commands of a slot, from the index `from` on. @throws KvdError KVD_STORAGE */
export function* entriesOf(
  applied: AppliedSlot,
  batch: Uint8Array,
  from: number,
  outcomes: Pick<OutcomeTable, 'get'>,
): Generator<UncertainLogEntry> {
  const { firstIndex, timeMs, version } = applied;
  for (const [offset, command] of appliedCommandsOf(applied, batch).entries()) {
    const index = firstIndex + offset;
    if (index >= from) yield entryOf({ index, timeMs, version }, command, outcomes.get(index)?.isRejected);
  }
}

export function entryOf(
  { index, timeMs, version }: CommandContext,
  { id, bytes }: EncodedCommand,
  rejected: boolean | undefined,
): UncertainLogEntry {
  const entry: { -readonly [Name in keyof UncertainLogEntry]: UncertainLogEntry[Name] } = {
    index,
    timeMs,
    version,
    command: decodeValue(bytes),
  };
  if (id !== '') entry.id = id;
  if (rejected !== undefined) entry.rejected = rejected;
  return entry;
}
