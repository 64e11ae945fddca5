/**
 * If a bug makes the state machine throw on a chosen command, every replica is stuck at that slot, which holds a batch
 * of commands. Disaster recovery then uses this file to replay the log while skipping such commands (APPLY-FAILURES,
 * "Skipping a command"). All failing commands are found in one replay, so that the recovery plan can list them. A new
 * cluster is created only if the operator has asked to skip each one.
 *
 * A failed slot may leave the state half changed in memory. So the state is reloaded from its last flush to disk, and
 * the caller replays up to that slot again. There the state is flushed, and the slot is retried with more and more of
 * its parts skipped, until it applies. A part is one command of the batch, or the batch's step of the cluster clock.
 */
import type { SlotEntry, Slot, Value } from '@kvd/paxos';
import {
  type Command,
  decodeCommand,
  encodeCommand,
  type JsonFields,
  NO_TOKEN,
  peekCommand,
  splitToken,
} from '@kvd/store-protocol';
import { ApplyError, type ApplyFailure, decodeBatch, encodeBatch } from '@kvd/log-core';
import { asPromise } from '@kvd/storage';
import { applyOffline, describeLoggedCommand, flushOffline, type KvState } from '@kvd/state';
import { RecoverError } from './recover-error.js';

/**
 * A number is the index of a command in its batch. `clock` is the batch's step of the cluster clock: the replicated
 * clock by which leases and sessions expire.
 */
export type SlotPart = number | 'clock';

/** What the operator asks to skip. `failing` stands for everything that fails in this replay. */
export type SkipRequest = { readonly slot: Slot; readonly part: SlotPart } | 'failing';

export interface SkippedCommand {
  readonly slot: Slot;
  readonly part: SlotPart;
  /** Its type, keys and author. Null for the clock. */
  readonly command: JsonFields | null;
  /** What it threw in this replay. Null if it was skipped on request, without being tried. */
  readonly failure: ApplyFailure | null;
  /** False if it failed and the operator has not asked to skip it. */
  readonly isRequested: boolean;
  /** The revision before its slot. */
  readonly afterRevision: number;
}

const NO_COMMAND = new Uint8Array(0);

export class CommandSkipper {
  /** The parts to skip in each slot, with their failures. */
  private readonly parts = new Map<Slot, Map<SlotPart, ApplyFailure | null>>();
  private readonly skippedBySlot = new Map<Slot, readonly SkippedCommand[]>();
  /** The slot that failed, and is examined when the replay reaches it again; 0 if none. */
  private failedSlot: Slot = 0;

  constructor(private readonly requests: readonly SkipRequest[]) {
    for (const request of requests)
      if (request !== 'failing') this.partsOf(request.slot).set(request.part, null);
  }

  /** What was skipped, in the order of the log. */
  get skipped(): readonly SkippedCommand[] {
    return [...this.skippedBySlot.values()].flat();
  }

  /** Tells the state machine which commands are being skipped (KvStateOptions.isSkipped). */
  readonly isSkipped = (slot: Slot, index: number): boolean => this.parts.get(slot)?.has(index) ?? false;

  /**
   * Applies the next entry. Returns false if it failed: the state is then back at its last flush, and the caller
   * replays from there.
   * @throws RecoverError apply-failed: no skip helps; bad-skip: the slot has no such command
   */
  async apply(state: KvState, entry: SlotEntry): Promise<boolean> {
    const afterRevision = state.revision;
    this.checkRequests(entry);
    if (entry.slot === this.failedSlot) await this.skipUntilItApplies(state, entry);
    else if ((await this.attempt(state, entry)) !== null) {
      this.failedSlot = entry.slot;
      return false;
    }
    this.record(state, entry, afterRevision);
    return true;
  }

  /** @throws RecoverError bad-skip: a requested slot has not been replayed */
  checkAllReached(baseSlot: Slot, lastSlot: Slot): void {
    const slot = [...this.parts.keys()].find((each) => !this.skippedBySlot.has(each));
    if (slot === undefined) return;
    const reason =
      slot <= baseSlot
        ? `the recovery starts from a state at slot ${baseSlot}, which has applied it already; recover without this --skip`
        : `the logs can be replayed only through slot ${lastSlot}`;
    throw new RecoverError('bad-skip', `cannot skip commands in slot ${slot}: ${reason}`);
  }

  private async skipUntilItApplies(state: KvState, entry: SlotEntry): Promise<void> {
    // From now on, a reload goes back to just before this slot.
    await flushOffline(state);
    for (;;) {
      const error = await this.attempt(state, entry);
      if (error === null) return;
      const part = error.failure.index ?? (await this.bisect(state, entry));
      const parts = this.partsOf(entry.slot);
      if (entry.value.type !== 'batch' || parts.has(part))
        throw new RecoverError(
          'apply-failed',
          `${error.message} (${error.failure.details?.message}), and no --skip avoids that. Keep the directories and report the bug: a fixed release can start from them`,
        );
      parts.set(part, error.failure);
    }
  }

  /**
   * For a failure that names no command: finds the shortest prefix of the batch that fails, and blames its last
   * command. If even the empty prefix fails, the clock step is to blame.
   */
  private async bisect(state: KvState, entry: SlotEntry): Promise<SlotPart> {
    let longestPassing = -1;
    let shortestFailing = commandsOf(entry.value).length;
    while (shortestFailing - longestPassing > 1) {
      const prefixLength = Math.floor((longestPassing + shortestFailing) / 2);
      if ((await this.attempt(state, entry, prefixLength)) !== null) shortestFailing = prefixLength;
      else {
        longestPassing = prefixLength;
        await reload(state);
      }
    }
    return shortestFailing === 0 ? 'clock' : shortestFailing - 1;
  }

  /** Applies the first `prefixLength` commands, except skipped ones. On failure, reloads and returns the error. */
  private async attempt(
    state: KvState,
    { slot, value }: SlotEntry,
    prefixLength = Number.POSITIVE_INFINITY,
  ): Promise<ApplyError | null> {
    const parts = this.parts.get(slot);
    const isOmitted = (part: SlotPart): boolean =>
      (parts?.has(part) ?? false) || (part !== 'clock' && part >= prefixLength);
    const isUnchanged = parts === undefined && prefixLength === Number.POSITIVE_INFINITY;
    try {
      await applyOffline(state, { slot, value: isUnchanged ? value : withoutSkipped(value, isOmitted) });
      return null;
    } catch (error) {
      if (!(error instanceof ApplyError)) throw error;
      await reload(state);
      return error;
    }
  }

  /** @throws RecoverError bad-skip: a part that is to be skipped does not exist in this entry */
  private checkRequests({ slot, value }: SlotEntry): void {
    for (const part of this.parts.get(slot)?.keys() ?? []) {
      const { length: commandCount } = commandsOf(value);
      if (commandCount > 0 && (part === 'clock' || part < commandCount)) continue;
      const available = commandCount === 0 ? 'no commands' : `only the commands 0 to ${commandCount - 1}`;
      throw new RecoverError('bad-skip', `${slot}:${part} cannot be skipped: slot ${slot} has ${available}`);
    }
  }

  /** Adds the parts that were skipped in this entry to `skipped`. */
  private record(state: KvState, { slot, value }: SlotEntry, afterRevision: number): void {
    const parts = this.parts.get(slot);
    if (parts === undefined) return;
    const commands = commandsOf(value);
    const skipped = [...parts].map(([part, failure]) => ({
      slot,
      part,
      command: part === 'clock' ? null : describeLoggedCommand(commands[part] ?? NO_COMMAND, state.authState),
      failure,
      isRequested: failure === null || this.requests.includes('failing'),
      afterRevision,
    }));
    const positionOf = ({ part }: SkippedCommand): number => (part === 'clock' ? -1 : part);
    this.skippedBySlot.set(
      slot,
      skipped.sort((a, b) => positionOf(a) - positionOf(b)),
    );
  }

  private partsOf(slot: Slot): Map<SlotPart, ApplyFailure | null> {
    const parts = this.parts.get(slot) ?? new Map();
    this.parts.set(slot, parts);
    return parts;
  }
}

function reload(state: KvState): Promise<void> {
  return asPromise<void>((done) => state.reload(done));
}

function commandsOf(value: Value): readonly Uint8Array[] {
  return value.type === 'batch' ? decodeBatch(value.bytes).commands : [];
}

/**
 * The batch with each skipped command replaced by a command that blocks its retries (`fenceFor()`). Replacing instead
 * of removing means that all other commands keep their positions.
 */
function withoutSkipped(value: Value, isOmitted: (part: SlotPart) => boolean): Value {
  if (value.type !== 'batch') return value;
  const batch = decodeBatch(value.bytes);
  const commands = batch.commands.map((command, index) => (isOmitted(index) ? fenceFor(command) : command));
  // The cluster clock never goes back, so 0 leaves it as it is.
  const clusterMs = isOmitted('clock') ? 0 : batch.clusterMs;
  return { type: 'batch', bytes: encodeBatch({ ...batch, clusterMs, commands }) };
}

/**
 * Returns the replacement for a skipped command: an outcome query, with which a client normally asks whether its write
 * was applied. As a side effect, the query prevents any retry of that write from being applied. The query carries the
 * command's auth token, in an envelope of type `asked`.
 */
function fenceFor(logged: Uint8Array): Uint8Array {
  const { token, command } = splitToken(logged);
  const request = outcomeRequestFor(command);
  if (request === null) return NO_COMMAND;
  const fence = encodeCommand(request);
  return token === NO_TOKEN ? fence : encodeCommand({ type: 'asked', token, command: fence });
}

/**
 * The outcome query for a command, identified by its idempotency key (a `keyed` command) or by its session and sequence
 * number. Null if it has neither. Only the command's header is decoded, because decoding the rest may fail.
 */
function outcomeRequestFor(command: Uint8Array): Command | null {
  try {
    const { type, session, sequence } = peekCommand(command);
    const keyed = type === 'keyed' ? decodeCommand(command) : null;
    if (keyed?.type === 'keyed') return { type: 'keyed-outcome', idempotencyKey: keyed.idempotencyKey };
    return session > 0 && sequence > 0 ? { type: 'outcome', session, sequence } : null;
  } catch {
    return null;
  }
}
