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
import type { CommandIndex } from './command-index.js';
import { fingerprintOf, type IdRecord, type IdTable } from './id-table.js';
import type { MachineDriver } from './machine-driver.js';
import type { Metadata } from './metadata.js';
import type { OutcomeJournal } from './outcome-journal.js';

/** Receives the outcome of the command at this position of a group, before the next command is applied. */
export type OutcomeListener = (position: number, outcome: Outcome) => void;

export interface SlotApplierDependencies {
  readonly metadata: Metadata;
  readonly driver: MachineDriver;
  readonly commands: Pick<CommandIndex, 'add'>;
  readonly sessionIdleMs: number;
  /** Where the outcomes are of commands that the machine has, but the metadata does not. */
  readonly journal: Pick<OutcomeJournal, 'append' | 'recovered'>;
  readonly earlierIds: IdTable[];
  /** Returns null unless this process waits for the group. */
  readonly listenerOf: (group: Group) => OutcomeListener | null;
  /** Called where a version has taken effect, after its migration. */
  readonly onVersion?: (version: number) => void;
  readonly shouldYield: () => boolean;
}

export class SlotApplier {
  /** How many ids the current slot has added. */
  addedIds = 0;
  /** What the command index needs to know of the current slot: how many commands it had so far, and which were applied. */
  private position = 0;
  private skipped: number[] = [];
  private appliedBytes = 0;

  constructor(private readonly deps: SlotApplierDependencies) {}

  /** Pauses between commands when it has run for long. Returns, for each entry, whether it has taken effect. */
  *apply(slot: Slot, value: Value): Generator<void, readonly boolean[]> {
    const { metadata, commands, sessionIdleMs } = this.deps;
    const { head, ids, sessions } = metadata;
    const firstIndex = head.index + 1;
    this.position = 0;
    this.skipped = [];
    this.appliedBytes = 0;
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
    if (value.type === 'configuration')
      head.configurations = addConfiguration(head.configurations, slot, value.configuration);
    head.configurations = trimConfigurations(head.configurations, slot);
    head.slot = slot;
    metadata.extendHistory(slot, value);
    const { index: lastIndex, timeMs, version } = head;
    if (value.type === 'batch' && lastIndex >= firstIndex)
      commands.add(
        { slot, firstIndex, lastIndex, timeMs, version, skipped: this.skipped },
        this.appliedBytes,
        value.bytes,
      );
    return results;
  }

  /** Returns the position at which to continue after a pause, or null at the end. */
  private applyCommands({ commands }: Group, from: number, listener: OutcomeListener | null): number | null {
    for (let position = from; position < commands.length; position += 1) {
      const command = commands[position] as EncodedCommand;
      const outcome = command.id === '' ? this.execute(command) : this.executeOnce(command);
      this.position += 1;
      listener?.(position, outcome);
      if (this.deps.shouldYield()) return position + 1;
    }
    return null;
  }

  private execute({ bytes }: EncodedCommand): Outcome {
    const {
      driver,
      metadata: { head },
    } = this.deps;
    const { timeMs, version } = head;
    const index = head.index + 1;
    const outcome =
      index <= driver.index ? MISSING : driver.apply(decodeValue(bytes), { index, timeMs, version });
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
    if (isNew && driver.hasOwnStorage) journal.append(head.index, outcome);
    return isNew ? executed : decodeOutcome(outcome);
  }

  private recoverOutcome(id: string): Uint8Array {
    const {
      journal,
      earlierIds,
      metadata: { head },
    } = this.deps;
    const record = earlierIds.map((ids) => ids.get(id)).find((each) => each?.index === head.index);
    return record?.outcome ?? journal.recovered.get(head.index) ?? encodeOutcome(MISSING);
  }

  /** version-manager.ts has the rule for versions. The first needs no preparation, because no command precedes it. */
  private changeSettings(entry: Exclude<Entry, Group>, slot: Slot): boolean {
    const { head, ids } = this.deps.metadata;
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

export function outcomeOfRetry({ id, bytes }: EncodedCommand, earlier: IdRecord): Outcome {
  if (earlier.fingerprint === fingerprintOf(bytes)) return decodeOutcome(earlier.outcome);
  const message = `the id '${id}' was used for a different command, at index ${earlier.index}; nothing was done`;
  return { type: 'failed', code: 'KVD_IDEMPOTENCY_CONFLICT', message };
}
