/**
 * The state machine of a witness: a member that votes in Paxos and keeps a log, but stores no state (MEMBERSHIP,
 * "Witnesses"). Applying a slot only advances `appliedThrough` and tracks the membership (the configurations).
 *
 * The witness must never report more progress than its log has. A replica whose state is ahead of its log
 * deletes the log entries in between, and a witness could delete entries that no other replica has.
 */
import type { ConfigurationAt, Slot, Value } from '@kvd/paxos';
import { KvdError } from '@kvd/protocol';
import { decodeBatch, NO_LEADER } from '../wire/batch.js';
import type { Done, SnapshotInstaller, SnapshotReader, StateMachine } from '../ports.js';
import { addConfiguration, trimConfigurations } from './configurations.js';

/** What a witness needs from its log. */
interface WitnessLog {
  /** What the log has on disk: the slot through which all values are chosen, and the configurations. */
  readonly durable: { readonly chosenThrough: Slot; readonly configurations: readonly ConfigurationAt[] };
  /** Calls `task` later, but never after the process died. */
  defer(task: () => void): void;
}

export class WitnessState implements StateMachine {
  readonly clusterMs = 0;
  readonly leader = NO_LEADER;
  readonly stateHash = '';
  appliedThrough: Slot;
  /** Configurations that were applied and may not be on disk yet. */
  private recent: ConfigurationAt[] = [];
  /** The number of reloads. An install that began before the last reload is invalid. */
  private epoch = 0;

  constructor(private readonly log: WitnessLog) {
    this.appliedThrough = log.durable.chosenThrough;
  }

  /** A witness has no changes to write. A slot is durable when the log has it on disk. */
  get durableThrough(): Slot {
    return Math.min(this.appliedThrough, this.log.durable.chosenThrough);
  }

  /** The configurations in the log, and those applied since its last write. */
  get configurations(): readonly ConfigurationAt[] {
    const { appliedThrough } = this;
    let list = this.log.durable.configurations.filter(({ slot }) => slot <= appliedThrough);
    const known = list.at(-1)?.slot ?? 0;
    for (const { slot, configuration } of this.recent)
      if (slot > known) list = [...addConfiguration(list, slot, configuration)];
    return trimConfigurations(list, appliedThrough);
  }

  apply(slot: Slot, value: Value): readonly null[] {
    // Safety rule S6 of PROTOCOL.md: slots are applied consecutively, and once.
    if (slot !== this.appliedThrough + 1)
      throw new Error(`S6: slot ${slot} applied after ${this.appliedThrough}`);
    this.appliedThrough = slot;
    if (value.type === 'configuration') {
      const { chosenThrough } = this.log.durable;
      const { configuration } = value;
      this.recent = this.recent.filter((earlier) => earlier.slot > chosenThrough);
      this.recent.push({ slot, configuration });
    }
    return value.type === 'batch' ? resultsOf(value.bytes) : [];
  }

  /** Returns the last slot that the snapshot covers. */
  captureSnapshot(): Slot {
    return this.appliedThrough;
  }

  /** Writes nothing: the replica calls this only when the log has everything on disk. */
  persistSnapshot(done: Done<void>): void {
    this.log.defer(() => done(null, undefined));
  }

  openSnapshot(done: Done<SnapshotReader>): void {
    this.log.defer(() =>
      done(new KvdError('KVD_UNAVAILABLE', 'a witness keeps no state'), undefined as never),
    );
  }

  createInstaller(): SnapshotInstaller {
    return new SkipInstaller(this.log, this.epoch, (slot, epoch) => this.skipTo(slot, epoch));
  }

  reload(done: Done<void>): void {
    this.log.defer(() => {
      this.epoch += 1;
      this.recent = [];
      this.appliedThrough = this.log.durable.chosenThrough;
      done(null, undefined);
    });
  }

  close(done: Done<void>): void {
    this.log.defer(() => done(null, undefined));
  }

  private skipTo(slot: Slot, epoch: number): Error | null {
    if (epoch !== this.epoch) return new Error('the state was reloaded during the installation');
    this.recent = [];
    this.appliedThrough = slot;
    return null;
  }
}

/**
 * Lets a witness catch up when the slots that it needs were truncated. It accepts a snapshot without records, and skips
 * all slots up to and including the snapshot's. Rule W2 of MEMBERSHIP.md: a witness skips only slots that the voters
 * with data hold.
 */
class SkipInstaller implements SnapshotInstaller {
  private failure: Error | null = null;

  constructor(
    private readonly log: WitnessLog,
    private readonly epoch: number,
    private readonly skipTo: (slot: Slot, epoch: number) => Error | null,
  ) {}

  write(records: Uint8Array, done: Done<void>): void {
    if (records.length > 0) this.failure ??= new Error('a snapshot for a witness has no records');
    const { failure } = this;
    this.log.defer(() => done(failure, undefined));
  }

  finish(slot: Slot, done: Done<void>): void {
    this.log.defer(() => done(this.failure ?? this.skipTo(slot, this.epoch), undefined));
  }

  abort(): void {
    this.failure ??= new Error('the installation has ended');
  }
}

/** One result per command, as apply() must return. No client requests them from a witness. */
function resultsOf(bytes: Uint8Array): readonly null[] {
  try {
    return decodeBatch(bytes).commands.map(() => null);
  } catch (error) {
    if (error instanceof KvdError) return [];
    throw error;
  }
}
