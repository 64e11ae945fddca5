/**
 * Applies the entries of a slot to the metadata and the machine: deduplicates commands, numbers them, and changes the
 * version. Which commands get which index follows from the log alone, never from what the machine returns.
 */
import { addConfiguration, type Batch, compareLeaders, decodeBatch, trimConfigurations } from '@kvd/log-core';
import { clusterVersionOf, type Slot, type Value } from '@kvd/paxos';
import { decodeAs } from '@kvd/protocol';
import { decodeOutcome, decodeValue, encodeOutcome, MISSING, type Outcome } from '@kvd/protocol/machine';
import {
  type ClientGroup,
  type EncodedCommand,
  type Entry,
  entryCodec,
  migrationsIn,
  type Group,
} from '../wire.js';
import type { ApplyJournal, IdOutcome } from '../outcomes/apply-journal.js';
import type { CommandIndex } from '../command-index/command-index.js';
import { fingerprintOf, type IdRecord, isSameCommand } from '../deduplication/id-table.js';
import type { MachineDriver } from '../driver/machine-driver.js';
import { SESSION_IDLE_MS } from '../deduplication/sessions.js';
import type { EventsEntry, RecentEvents } from '../events/published-events.js';
import type { InitialSnapshot } from '../snapshots/initial-snapshot.js';
import type { Metadata } from '../metadata/metadata.js';
import type { MachineOptions } from '../ports.js';
import type { OutcomeLedger } from '../outcomes/outcome-ledger.js';
import { type OutcomeRun, OVERHEAD_BYTES } from '../outcomes/outcome-runs.js';

/** A slot's record must fit into a message. Further commands are recorded as rejected, but without their Rejection. */
const REJECTION_BYTES_PER_SLOT = 512 * 1024;
/** The clock is read after the first, second and fourth command of a slot or a pause, and then after this many. */
const COMMANDS_PER_CLOCK_READING = 8;
/** What an entry of events counts toward the retention besides its bytes, because it may have a slot of its own. */
const EVENTS_OVERHEAD_BYTES = 512;
const NO_OUTCOMES: readonly OutcomeRun[] = [];

/** Receives the outcome of the command at this position of a group, before the next command is applied. */
export type OutcomeListener = (position: number, outcome: Outcome) => void;

/** The callers of this process. */
export interface Callers {
  /** Returns null unless this process waits for the group. */
  listenerOf(group: Group): OutcomeListener | null;
  /** Runs a transaction of the machine, and withholds the outcomes from the callers unless that returns. */
  holdingOutcomes(transaction: () => void): void;
}

/** A running replica passes its MachineState. For a closed log, no caller waits and nothing is written, so most parts are absent. */
export interface SlotApplierDependencies {
  readonly metadata: Metadata;
  readonly driver: MachineDriver;
  readonly options?: Pick<MachineOptions, 'sessionIdleMs'>;
  readonly commands?: Pick<CommandIndex, 'add'>;
  readonly outcomes?: Pick<OutcomeLedger, 'record' | 'recordMissing' | 'flush'>;
  /** Where the outcomes are of commands that the machine has, but the metadata does not. */
  readonly journal?: Pick<ApplyJournal, 'appendIdOutcomes' | 'recovered'>;
  readonly earlier?: readonly Pick<Metadata, 'clients' | 'ids'>[];
  readonly callers?: Callers;
  readonly initial?: Pick<InitialSnapshot, 'capture' | 'onFounders'>;
  readonly recentEvents?: Pick<RecentEvents, 'add'>;
  shouldYield?(): boolean;
  /** Called after each command of a replica or a client, also if the machine did not get it. */
  readonly onOutcome?: (command: EncodedCommand, outcome: Outcome) => void;
  /** The most commands between two calls of shouldYield(). A replay that must stop at an index gives 1. */
  readonly commandsPerCheck?: number;
  /** For a replay that leaves commands out: returns the outcome of one that the machine must not get, and otherwise null. */
  readonly withhold?: (index: number) => Outcome | null;
}

/** Why the applying of a batch is interrupted. A pause also ends a transaction. */
type Interruption = 'pause' | 'begin-transaction' | 'end-transaction';

export class SlotApplier {
  /** What the command index needs to know of the current slot: how many commands it had so far and which were applied. */
  private position = 0;
  private skipped: number[] = [];
  /** Includes the events since the last slot with commands. */
  private appliedBytes = 0;
  private rejectionBytes = 0;
  private rejectedCommands = 0;
  /** The outcomes that the ledger does not have yet. They begin at `unrecorded`. */
  private unrecorded = 0;
  private rejected: number[] = [];
  private rejections: OutcomeRun['rejections'][number][] = [];
  /** The outcomes that the journal does not have yet. */
  private idOutcomes: IdOutcome[] = [];
  private isInTransaction = false;
  /** The index of the next command. Only the first of a group can follow a jump. */
  private nextIndex = 0;
  /** The commands since the slot began or paused, and the number at which shouldYield() is asked next. */
  private sliceCommands = 0;
  private askAtCommands = 1;

  constructor(private readonly deps: SlotApplierDependencies) {}

  /** Pauses between commands when it has run for long. Returns, for each entry, whether it has taken effect. */
  *apply(slot: Slot, value: Value): Generator<void, readonly boolean[]> {
    const { metadata, commands } = this.deps;
    const { head } = metadata;
    const firstIndex = metadata.nextIndex;
    this.position = 0;
    this.beginSlice();
    this.skipped = [];
    this.rejectionBytes = 0;
    this.rejectedCommands = 0;
    const results: boolean[] = [];
    const batch = value.type === 'batch' ? decodeBatch(value.bytes) : null;
    // The batch of a superseded leader has no effect (S6).
    if (batch !== null && compareLeaders(batch.ballot, head.leader) >= 0) {
      const steps = this.applyBatch(slot, batch, results);
      for (const step of steps)
        if ((step === 'begin-transaction' ? this.runTransaction(steps) : step) === 'pause') yield;
    }
    if (value.type === 'configuration')
      head.configurations = addConfiguration(head.configurations, slot, value.configuration);
    head.configurations = trimConfigurations(head.configurations, slot);
    head.slot = slot;
    metadata.extendChain(slot, value);
    const { index: lastIndex, timeMs, version } = head;
    if (value.type === 'batch' && lastIndex >= firstIndex) {
      commands?.add(
        { slot, firstIndex, lastIndex, timeMs, version, skipped: this.skipped, outcomes: NO_OUTCOMES },
        this.appliedBytes,
        this.rejectionBytes + this.rejectedCommands * OVERHEAD_BYTES,
        value.bytes,
      );
      this.appliedBytes = 0;
    }
    return results;
  }

  private *applyBatch(slot: Slot, batch: Batch, results: boolean[]): Generator<Interruption, undefined> {
    const { metadata, options } = this.deps;
    const sessionIdleMs = options?.sessionIdleMs ?? SESSION_IDLE_MS;
    const { head, ids, sessions } = metadata;
    head.leader = batch.ballot;
    head.clusterMs = Math.max(head.clusterMs, batch.clusterMs);
    head.timeMs = Math.max(head.timeMs, batch.wallMs);
    ids.expire(head.clusterMs);
    metadata.clients.expire(head.clusterMs, sessionIdleMs);
    for (const bytes of batch.commands) {
      const entry = decodeAs(entryCodec, bytes, 'entry');
      if (entry.type === 'events') {
        results.push(this.publish(entry));
        continue;
      }
      if (!('commands' in entry)) {
        // A change of version may call migrations and snapshot().
        if (this.isInTransaction) yield 'end-transaction';
        while (entry.type === 'initial-state' && metadata.isFounding) {
          if (this.deps.initial?.onFounders(entry.founders) === false) yield 'pause';
          else metadata.isFounding = false;
        }
        results.push(this.changeSettings(entry, slot));
        continue;
      }
      if (entry.type === 'client-group') {
        results.push(yield* this.applyClientGroup(entry));
        continue;
      }
      const admission = sessions.admit(entry, head.clusterMs, sessionIdleMs);
      results.push(admission !== 'early');
      if (admission !== 'new') {
        for (let count = entry.commands.length; count > 0; count -= 1) this.skipped.push(this.position++);
        continue;
      }
      const start = this.position;
      const listener = this.deps.callers?.listenerOf(entry) ?? null;
      for (let step; (step = this.applyCommands(entry, start, listener)) !== null;) yield step;
    }
    if (this.isInTransaction) yield 'end-transaction';
  }

  /** Applies the calls that the session has not passed yet, and keeps their outcomes there. Returns false if it must apply none. */
  private *applyClientGroup(group: ClientGroup): Generator<Interruption, boolean> {
    const { head, clients } = this.deps.metadata;
    const start = this.position;
    const session = clients.admit(group, head.clusterMs);
    for (const sequence of group.sequences)
      if (session === null || sequence <= session.last) this.skipped.push(this.position++);
    if (session === null) return false;
    const listener: OutcomeListener = (position, outcome) =>
      clients.addResult(
        session,
        group.sequences[position] as number,
        this.encodeForClient(group, position, outcome),
      );
    for (let step; (step = this.applyCommands(group, start, listener)) !== null;) yield step;
    clients.finish(session, group);
    return true;
  }

  /** As for a command with an id, the journal keeps the outcome if a start would not apply the command again. */
  private encodeForClient(group: ClientGroup, position: number, outcome: Outcome): Uint8Array {
    const { driver, journal, metadata, earlier } = this.deps;
    const { head } = metadata;
    const hasId = group.commands[position]?.id !== '';
    const encoded = encodeOutcome(outcome, clusterVersionOf(head.configurations[0]?.configuration));
    if (outcome.type === 'missing' && !hasId) {
      const sequence = group.sequences[position] as number;
      const kept = earlier?.map(({ clients }) => clients.get(group)?.resultOf(sequence)?.outcome);
      return kept?.find((bytes) => bytes?.length) ?? journal?.recovered.idOutcomes.get(head.index) ?? encoded;
    }
    if (driver.hasOwnStorage && !hasId) {
      this.idOutcomes.push({ index: head.index, outcome: encoded });
      if (!this.isInTransaction) this.journalIdOutcomes();
    }
    return encoded;
  }

  /**
   * Takes the next step inside aroundApply(), and returns what has ended it.
   *
   * Rule: the journal gets the outcomes before the machine commits them, and the callers only afterward.
   * Why: a crash after the commit then loses no result. If there is no commit, the commands are applied again, and their later
   *   outcomes are the ones that count.
   */
  private runTransaction(steps: Iterator<Interruption, undefined>): Interruption | undefined {
    const { driver, metadata, callers } = this.deps;
    const { index } = metadata.head;
    let next: Interruption | undefined;
    const applyCommands = (): void => {
      next = steps.next().value;
      this.journalIdOutcomes();
      if (driver.hasOwnStorage) this.deps.outcomes?.flush();
    };
    this.isInTransaction = true;
    try {
      if (callers === undefined) driver.inTransaction(metadata.nextIndex, applyCommands);
      else callers.holdingOutcomes(() => driver.inTransaction(metadata.nextIndex, applyCommands));
      return next;
    } catch (error) {
      metadata.head.index = index;
      throw error;
    } finally {
      this.isInTransaction = false;
    }
  }

  /** Continues with a group whose first command has the position `start` in the batch. Returns null at its end. */
  private applyCommands(
    { commands }: Group | ClientGroup,
    start: number,
    listener: OutcomeListener | null,
  ): Interruption | null {
    const needsTransaction = this.deps.driver.hasTransactions && !this.isInTransaction;
    this.nextIndex = this.deps.metadata.nextIndex;
    this.unrecorded = this.nextIndex;
    try {
      for (let position = this.position - start; position < commands.length; position += 1) {
        const command = commands[position] as EncodedCommand;
        if (needsTransaction && this.reachesMachine(command)) return 'begin-transaction';
        const outcome = command.id === '' ? this.execute(command) : this.executeOnce(command);
        if (command.id === '' && outcome.type !== 'returned') this.note(outcome, null);
        this.position += 1;
        listener?.(position, outcome);
        this.deps.onOutcome?.(command, outcome);
        if (++this.sliceCommands < this.askAtCommands) continue;
        this.askAtCommands += Math.min(
          this.sliceCommands,
          this.deps.commandsPerCheck ?? COMMANDS_PER_CLOCK_READING,
        );
        if (this.deps.shouldYield?.() !== true) continue;
        this.beginSlice();
        return 'pause';
      }
      return null;
    } finally {
      // If apply() has thrown, an earlier outcome that contradicts the log (O2) is the better explanation.
      this.recordBefore(this.deps.metadata.head.index + 1);
    }
  }

  private beginSlice(): void {
    this.sliceCommands = 0;
    this.askAtCommands = 1;
  }

  private reachesMachine({ id }: EncodedCommand): boolean {
    const { driver, metadata, withhold } = this.deps;
    const { nextIndex, ids } = metadata;
    return nextIndex > driver.index && (id === '' || ids.get(id) === null) && !withhold?.(nextIndex);
  }

  private journalIdOutcomes(): void {
    if (this.idOutcomes.length > 0) this.deps.journal?.appendIdOutcomes(this.idOutcomes);
    this.idOutcomes = [];
  }

  /**
   * Notes the outcome of the last command, unless that was accepted. `encoded` is what a retry of its id gets. A command whose
   * result could not be stored has failed for its caller, but was accepted.
   */
  private note(outcome: Outcome, encoded: Uint8Array | null): void {
    const { index } = this.deps.metadata.head;
    if (outcome.type === 'missing') {
      this.recordBefore(index);
      this.unrecorded = index + 1;
      this.deps.outcomes?.recordMissing(index);
    }
    if (outcome.type !== 'failed' || outcome.code !== 'KVD_REJECTED') return;
    const offset = index - this.unrecorded;
    this.rejected.push(offset);
    this.rejectedCommands += 1;
    if (encoded === null || this.rejectionBytes + encoded.length > REJECTION_BYTES_PER_SLOT) return;
    this.rejectionBytes += encoded.length;
    this.rejections.push({ offset, outcome: encoded });
  }

  private recordBefore(end: number): void {
    const { unrecorded: firstIndex, rejected, rejections } = this;
    if (end <= firstIndex) return;
    this.unrecorded = end;
    this.rejected = [];
    this.rejections = [];
    this.deps.outcomes?.record({ firstIndex, count: end - firstIndex, rejected, rejections });
  }

  private execute({ bytes }: EncodedCommand): Outcome {
    const { driver, metadata } = this.deps;
    const { head } = metadata;
    const index = this.nextIndex++;
    const { timeMs, version } = head;
    const { emit } = driver.outbox;
    const outcome =
      index <= driver.index
        ? MISSING
        : (this.deps.withhold?.(index) ?? driver.apply(decodeValue(bytes), { index, timeMs, version, emit }));
    // A migration has no index of its own, so it counts as a change by the command that follows it.
    if (outcome.type !== 'failed' || driver.mayJustHaveMigrated(head)) head.changedIndex = index;
    head.index = index;
    head.preparedVersion = 0;
    this.appliedBytes += bytes.length;
    return outcome;
  }

  private executeOnce(command: EncodedCommand): Outcome {
    const { head, ids } = this.deps.metadata;
    const earlier = ids.get(command.id);
    if (earlier !== null) {
      this.skipped.push(this.position);
      return outcomeOfRetry(command, earlier);
    }
    const executed = this.execute(command);
    const isNew = executed.type !== 'missing';
    const clusterVersion = clusterVersionOf(head.configurations[0]?.configuration);
    const outcome = isNew ? encodeOutcome(executed, clusterVersion) : this.recoverOutcome(command.id);
    ids.add(command.id, {
      index: head.index,
      appliedMs: head.clusterMs,
      fingerprint: fingerprintOf(command.bytes, clusterVersion),
      outcome,
    });
    if (isNew && this.deps.driver.hasOwnStorage) {
      this.idOutcomes.push({ index: head.index, outcome });
      if (!this.isInTransaction) this.journalIdOutcomes();
    }
    const result = isNew ? executed : decodeOutcome(outcome);
    if (result.type !== 'returned') this.note(result, outcome);
    return result;
  }

  private recoverOutcome(id: string): Uint8Array {
    const { journal, earlier, metadata } = this.deps;
    const { head } = metadata;
    const record = earlier?.map(({ ids }) => ids.get(id)).find((each) => each?.index === head.index);
    return record?.outcome ?? journal?.recovered.idOutcomes.get(head.index) ?? encodeOutcome(MISSING);
  }

  private publish(entry: EventsEntry): true {
    const { metadata, driver } = this.deps;
    metadata.publishedIndex = Math.max(metadata.publishedIndex, entry.lastIndex);
    driver.outbox.dropThrough(metadata.publishedIndex);
    this.appliedBytes += entry.chunk.length + EVENTS_OVERHEAD_BYTES;
    this.deps.recentEvents?.add(entry);
    return true;
  }

  private changeSettings(entry: Exclude<Entry, Group | ClientGroup | EventsEntry>, slot: Slot): boolean {
    const { head, ids, jumps, clients } = this.deps.metadata;
    if ('version' in entry) return this.changeVersion(entry, slot);
    if (entry.type === 'open-client') return clients.open(entry.key, entry.owner, head.clusterMs);
    if (entry.type === 'close-client') clients.close(entry);
    else if (entry.type === 'skip-indexes') jumps.add(head.index, entry.nextIndex);
    else if (entry.type === 'set-id-retention') {
      ids.retentionMs = entry.retentionMs;
      ids.expire(head.clusterMs);
    }
    return true;
  }

  /** version-manager.ts has the rule for versions. The first needs no preparation, because no command precedes it. */
  private changeVersion(entry: Extract<Entry, { version: number }>, slot: Slot): boolean {
    const { head } = this.deps.metadata;
    if (entry.version <= head.version) return false;
    if (entry.type === 'prepare-version') {
      head.preparedVersion = entry.version;
      head.preparedSlot = slot;
      return true;
    }
    const isPrepared = head.preparedVersion === entry.version && head.preparedSlot === entry.preparedSlot;
    if (head.version > 0 && !isPrepared) return false;
    const position = { index: head.index, version: entry.version };
    this.deps.driver.migrate(head.version, position, migrationsIn(entry));
    if (head.version === 0) this.deps.metadata.beginFounding(slot);
    head.version = entry.version;
    void this.deps.initial?.capture(entry.version);
    return true;
  }
}

export function outcomeOfRetry({ id, bytes }: EncodedCommand, earlier: IdRecord): Outcome {
  if (isSameCommand(earlier, bytes)) return decodeOutcome(earlier.outcome);
  const message = `the id '${id}' was used for a different command, at index ${earlier.index} (the order of fields counts); nothing was done`;
  return { type: 'failed', code: 'KVD_IDEMPOTENCY_CONFLICT', message };
}
