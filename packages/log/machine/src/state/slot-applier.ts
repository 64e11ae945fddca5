/**
 * Applies the entries of a slot to the metadata and the machine: deduplicates commands, numbers them, and changes the
 * version. Which commands get which index follows from the log alone, never from what the machine returns.
 */
import { addConfiguration, compareLeaders, decodeBatch, trimConfigurations } from '@kvd/log-core';
import { clusterVersionOf, type Slot, type Value } from '@kvd/paxos';
import { decodeAs } from '@kvd/protocol';
import { decodeOutcome, encodeOutcome, MISSING, type Outcome } from '../outcome.js';
import { decodeValue } from '../values.js';
import { type EncodedCommand, type Entry, entryCodec, type Group } from '../wire.js';
import type { ApplyJournal } from './apply-journal.js';
import type { CommandIndex } from './command-index.js';
import { fingerprintOf, type IdRecord, type IdTable } from './id-table.js';
import type { MachineDriver } from './machine-driver.js';
import type { Metadata } from './metadata.js';
import { ACCEPTED, type OutcomeRun, type RecordedOutcome, RunBuilder } from './outcome-runs.js';

/** Receives the outcome of the command at this position of a group, before the next command is applied. */
export type OutcomeListener = (position: number, outcome: Outcome) => void;

export interface SlotApplierDependencies {
  readonly metadata: Metadata;
  readonly driver: MachineDriver;
  readonly commands: Pick<CommandIndex, 'add'>;
  readonly sessionIdleMs: number;
  /** Where the outcomes are of commands that the machine has, but the metadata does not. */
  readonly journal: Pick<ApplyJournal, 'appendIdOutcome' | 'appendRuns' | 'recovered'>;
  readonly earlierIds: IdTable[];
  /** Returns null unless this process waits for the group. */
  readonly listenerOf: (group: Group) => OutcomeListener | null;
  /** Called where a version has taken effect, after its migration. */
  readonly onVersion?: (version: number) => void;
  readonly shouldYield: () => boolean;
  /** For a replay that leaves commands out: returns the outcome of one that the machine must not get, and otherwise null. */
  readonly withhold?: (index: number) => Outcome | null;
}

export class SlotApplier {
  /** How many ids the current slot has added. */
  addedIds = 0;
  /** What the command index needs to know of the current slot: how many commands it had so far, which were applied, and with what outcome. */
  private position = 0;
  private skipped: number[] = [];
  private appliedBytes = 0;
  private outcomes: OutcomeRun[] = [];
  /** The outcomes that the journal does not have yet. */
  private runs = new RunBuilder();

  constructor(private readonly deps: SlotApplierDependencies) {}

  /** Pauses between commands when it has run for long. Returns, for each entry, whether it has taken effect. */
  *apply(slot: Slot, value: Value): Generator<void, readonly boolean[]> {
    const { metadata, commands, sessionIdleMs } = this.deps;
    const { head, ids, sessions } = metadata;
    const firstIndex = metadata.nextIndex;
    this.position = 0;
    this.skipped = [];
    this.appliedBytes = 0;
    this.outcomes = [];
    this.runs = new RunBuilder();
    this.addedIds = 0;
    const results: boolean[] = [];
    const batch = value.type === 'batch' ? decodeBatch(value.bytes) : null;
    // The batch of a superseded leader has no effect (S6).
    if (batch !== null && compareLeaders(batch.ballot, head.leader) >= 0) {
      head.leader = batch.ballot;
      head.clusterMs = Math.max(head.clusterMs, batch.clusterMs);
      head.timeMs = Math.max(head.timeMs, batch.wallMs);
      ids.expire(head.clusterMs);
      for (const bytes of batch.commands) {
        const entry = decodeAs(entryCodec, bytes, 'entry');
        if (!('commands' in entry)) {
          results.push(this.changeSettings(entry, slot));
          continue;
        }
        const admission = sessions.admit(entry, head.clusterMs, sessionIdleMs);
        results.push(admission !== 'early');
        if (admission !== 'new') {
          for (let count = entry.commands.length; count > 0; count -= 1) this.skipped.push(this.position++);
          continue;
        }
        const listener = this.deps.listenerOf(entry);
        for (
          let next = this.applyCommands(entry, 0, listener);
          next !== null;
          next = this.applyCommands(entry, next, listener)
        )
          yield;
      }
    }
    this.journalOutcomes();
    if (value.type === 'configuration')
      head.configurations = addConfiguration(head.configurations, slot, value.configuration);
    head.configurations = trimConfigurations(head.configurations, slot);
    head.slot = slot;
    metadata.extendHistory(slot, value);
    const { index: lastIndex, timeMs, version } = head;
    if (value.type === 'batch' && lastIndex >= firstIndex)
      commands.add(
        { slot, firstIndex, lastIndex, timeMs, version, skipped: this.skipped, outcomes: this.outcomes },
        this.appliedBytes,
        value.bytes,
      );
    return results;
  }

  /** Called at the end of a slot, and by the owner after a pause or a failure, before any caller learns an outcome. */
  journalOutcomes(): void {
    const runs = this.runs.take();
    this.deps.journal.appendRuns(runs);
    this.outcomes.push(...runs);
  }

  /** Returns the position at which to continue after a pause, or null at the end. */
  private applyCommands({ commands }: Group, from: number, listener: OutcomeListener | null): number | null {
    for (let position = from; position < commands.length; position += 1) {
      const command = commands[position] as EncodedCommand;
      const outcome = command.id === '' ? this.executeWithoutId(command) : this.executeOnce(command);
      this.position += 1;
      listener?.(position, outcome);
      if (this.deps.shouldYield()) return position + 1;
    }
    return null;
  }

  private executeWithoutId(command: EncodedCommand): Outcome {
    const outcome = this.execute(command);
    this.record(outcome, null);
    return outcome;
  }

  /** Notes the outcome of the last command. `encoded` is what a retry of its id gets. */
  private record(outcome: Outcome, encoded: Uint8Array | null): void {
    const { index } = this.deps.metadata.head;
    const recorded =
      outcome.type === 'missing'
        ? this.deps.journal.recovered.outcomes.get(index)
        : recordOf(outcome, encoded);
    if (recorded !== undefined) this.runs.add(index, recorded);
  }

  private execute({ bytes }: EncodedCommand): Outcome {
    const { driver, metadata } = this.deps;
    const { head, nextIndex: index } = metadata;
    const { timeMs, version } = head;
    const outcome =
      index <= driver.index
        ? MISSING
        : (this.deps.withhold?.(index) ?? driver.apply(decodeValue(bytes), { index, timeMs, version }));
    // A migration has no index of its own, so it counts as a change by the command that follows it.
    if (outcome.type !== 'failed' || driver.mayJustHaveMigrated(head)) head.changedIndex = index;
    head.index = index;
    head.preparedVersion = 0;
    this.appliedBytes += bytes.length;
    return outcome;
  }

  private executeOnce(command: EncodedCommand): Outcome {
    const {
      driver,
      journal,
      metadata: { head, ids },
    } = this.deps;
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
      fingerprint: fingerprintOf(command.bytes),
      outcome,
    });
    this.addedIds += 1;
    if (isNew && driver.hasOwnStorage) journal.appendIdOutcome(head.index, outcome);
    const result = isNew ? executed : decodeOutcome(outcome);
    this.record(result, outcome);
    return result;
  }

  private recoverOutcome(id: string): Uint8Array {
    const {
      journal,
      earlierIds,
      metadata: { head },
    } = this.deps;
    const record = earlierIds.map((ids) => ids.get(id)).find((each) => each?.index === head.index);
    return record?.outcome ?? journal.recovered.idOutcomes.get(head.index) ?? encodeOutcome(MISSING);
  }

  /** version-manager.ts has the rule for versions. The first needs no preparation, because no command precedes it. */
  private changeSettings(entry: Exclude<Entry, Group>, slot: Slot): boolean {
    const { head, ids, gaps } = this.deps.metadata;
    if (entry.type === 'skip-indexes') {
      gaps.add(head.index, entry.nextIndex);
      return true;
    }
    if (entry.type === 'set-id-retention') {
      ids.retentionMs = entry.retentionMs;
      ids.expire(head.clusterMs);
      return true;
    }
    if (entry.version <= head.version) return false;
    if (entry.type === 'prepare-version') {
      head.preparedVersion = entry.version;
      head.preparedSlot = slot;
      return true;
    }
    const isPrepared = head.preparedVersion === entry.version && head.preparedSlot === entry.preparedSlot;
    if (head.version > 0 && !isPrepared) return false;
    this.deps.driver.upgrade({ index: head.index, version: entry.version });
    head.version = entry.version;
    this.deps.onVersion?.(entry.version);
    return true;
  }
}

/** A command whose result could not be stored has failed for its caller, but was accepted. */
function recordOf(outcome: Outcome, encoded: Uint8Array | null): RecordedOutcome {
  const isRejected = outcome.type === 'failed' && outcome.code === 'KVD_REJECTED';
  return isRejected ? { isRejected, rejection: encoded } : ACCEPTED;
}

export function outcomeOfRetry({ id, bytes }: EncodedCommand, earlier: IdRecord): Outcome {
  if (earlier.fingerprint === fingerprintOf(bytes)) return decodeOutcome(earlier.outcome);
  const message = `the id '${id}' was used for a different command, at index ${earlier.index}; nothing was done`;
  return { type: 'failed', code: 'KVD_IDEMPOTENCY_CONFLICT', message };
}
