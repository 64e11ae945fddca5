/**
 * Checks what the log promises to an application: every replica gets the same commands at the same indexes, each once
 * and in the order of submission; callers learn the true outcome; reads are linearizable; snapshots arrive unchanged.
 */
import { isDeepStrictEqual } from 'node:util';
import { type CommandContext, decodeValue, encodeValue } from '@kvd/machine';
import { MESSAGE_TEXT_BYTES_MAX } from '@kvd/protocol';
import { safety } from '../checkers/violation.js';
import type { Restore } from './contract.js';
import { show } from './fields.js';
import { type Outcome, type Reference, showOutcome } from './reference.js';

/** What goes through the log. The number tells equal commands apart, and the application's machine does not see it. */
export type NumberedCommand = readonly [number: number, command: unknown, atMs?: number];

/** The number of a timer's command, which no caller has submitted. */
export const TIMER = -2;

export interface TrackedCommand {
  readonly number: number;
  readonly bytes: Uint8Array;
  /** The process of each call of submit(). */
  readonly submitters: string[];
  /** The calls that were told that nothing was done. */
  refusals: number;
  index: number | null;
}

/** A retry gets only the beginning of a long message. */
function asStored(outcome: Outcome): unknown {
  return outcome.type === 'rejected'
    ? outcome.message.toWellFormed().slice(0, MESSAGE_TEXT_BYTES_MAX / 4)
    : outcome;
}

export class CommandChecker {
  /** The highest index that a caller has seen. A read that begins now must see it too. */
  observedIndex = 0;
  readonly restores: Restore[] = [];
  /** The command to which a fault has given a wrong outcome. That replica's callers and readers may get it. */
  wrongOutcome: { readonly who: string; readonly index: number } | null = null;
  private readonly commands: TrackedCommand[] = [];
  /** The number of the last command that was applied, for each submitting process. */
  private readonly lastNumbers = new Map<string, number>();
  private readonly snapshots: { readonly index: number; readonly bytes: Buffer }[] = [];
  private initialState: number | null = null;

  constructor(private readonly reference: Reference) {}

  get appliedVersion(): number {
    return this.reference.commands.at(-1)?.context.version ?? 0;
  }

  mayBeWrong(who: string, index: number): boolean {
    return this.wrongOutcome?.who === who && this.wrongOutcome.index === index;
  }

  /** Commands must be tracked in the order of their first submission. */
  track(bytes: Uint8Array): TrackedCommand {
    const command = { number: this.commands.length, bytes, submitters: [], refusals: 0, index: null };
    this.commands.push(command);
    return command;
  }

  checkInitialState(who: string, initialState: number): void {
    this.initialState ??= initialState;
    if (initialState !== this.initialState)
      throw safety('S12', `${who} applies a command to another initial state than the others`);
  }

  onApply(who: string, [number, value, atMs = 0]: NumberedCommand, context: CommandContext): void {
    const { reference } = this;
    const { index } = context;
    if (number === TIMER) return this.onTimer(who, value, atMs, context);
    const command = this.commands[number];
    if (command === undefined || !isDeepStrictEqual(value, decodeValue(command.bytes)))
      throw safety('command', `${who} got ${show(value)} at index ${index}, which nobody submitted`);
    if (index === reference.commands.length + 1) this.onFirstApply(who, command, context);
    if (command.index !== index || !isDeepStrictEqual(context, reference.at(index).context))
      throw safety('agreement', `${who} got command ${number} with ${show(context)}, unlike another replica`);
  }

  private onTimer(who: string, value: unknown, atMs: number, context: CommandContext): void {
    const { reference } = this;
    const { index, timeMs } = context;
    if (timeMs < atMs)
      throw safety('timer', `${who} got a timer's command ${atMs - timeMs} ms early, at index ${index}`);
    if (index === reference.commands.length + 1) this.append(who, encodeValue(value), context);
    const expected = reference.at(index);
    if (!isDeepStrictEqual([value, context], [decodeValue(expected.bytes), expected.context]))
      throw safety('agreement', `${who} got a timer's command with ${show(context)}, unlike another replica`);
  }

  private append(who: string, bytes: Uint8Array, context: CommandContext): void {
    const previous = this.reference.commands.at(-1)?.context ?? context;
    if (context.timeMs < previous.timeMs || context.version < previous.version)
      throw safety('monotonic', `${who} got ${show(context)} after ${show(previous)}`);
    this.reference.append(bytes, context, who);
  }

  private onFirstApply(who: string, command: TrackedCommand, context: CommandContext): void {
    const { number, submitters } = command;
    if (command.index !== null)
      throw safety(
        'exactly-once',
        `${who} applied the command of index ${command.index} again at index ${context.index}`,
      );
    command.index = context.index;
    this.checkRefusals(command);
    const [submitter, ...retries] = submitters;
    if (submitter !== undefined && retries.length === 0) {
      if (number < (this.lastNumbers.get(submitter) ?? 0))
        throw safety(
          'order',
          `the command of index ${context.index} was overtaken by a later one of ${submitter}`,
        );
      this.lastNumbers.set(submitter, number);
    }
    this.append(who, command.bytes, context);
  }

  /** `outcome` is null if the caller was told only that the command was applied. */
  onAcknowledged(who: string, { number, index }: TrackedCommand, outcome: Outcome | null): void {
    if (index === null)
      throw safety('exactly-once', `${who} acknowledged command ${number}, which was not applied`);
    const expected = this.reference.at(index).outcome;
    if (
      outcome !== null &&
      !this.mayBeWrong(who, index) &&
      !isDeepStrictEqual(asStored(outcome), asStored(expected))
    )
      throw safety(
        'answers',
        `${who} answered ${showOutcome(outcome)} for index ${index}, not ${showOutcome(expected)}`,
      );
    this.observedIndex = Math.max(this.observedIndex, index);
  }

  onRefused(command: TrackedCommand): void {
    command.refusals += 1;
    this.checkRefusals(command);
  }

  private checkRefusals({ index, refusals, submitters }: TrackedCommand): void {
    if (index !== null && refusals === submitters.length)
      throw safety(
        'refused',
        `the command of index ${index} was applied, but its caller was told that nothing was done`,
      );
  }

  /** `requiredIndex` is `observedIndex` at the beginning of the read. */
  onRead(who: string, index: number, requiredIndex: number): void {
    if (!this.reference.isCurrent(index, requiredIndex))
      throw safety(
        'linearizability',
        `a read at ${who} saw index ${index}, after a caller had seen index ${requiredIndex}`,
      );
    this.observedIndex = Math.max(this.observedIndex, index);
  }

  onSnapshot(index: number, bytes: Buffer): void {
    this.snapshots.push({ index, bytes });
  }

  onRestore(who: string, restore: Restore, bytes: Buffer): void {
    const { to } = restore;
    this.restores.push(restore);
    if (
      !this.snapshots.some(
        (each) => each.index <= to && this.reference.isCurrent(each.index, to) && each.bytes.equals(bytes),
      )
    )
      throw safety('S10', `${who} restores bytes that are no replica's snapshot of index ${to}`);
  }
}
