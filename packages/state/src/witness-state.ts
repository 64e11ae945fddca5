/**
 * The state machine of a witness: a member that votes in Paxos and keeps a log, but stores no keys (MEMBERSHIP,
 * "Witnesses"). Applying a slot only advances `appliedThrough` and tracks the membership (the configurations). The rest
 * of the `StateMachine` interface is stubbed: reads fail with KVD_UNAVAILABLE, and there is never any work to do.
 *
 * The witness must never report more progress than its log has. A replica whose state is ahead of its log
 * deletes the log entries in between, and a witness could delete entries that no other replica has.
 */
import type { ConfigurationAt, Slot, Value } from '@kvd/paxos';
import {
  type CommandResult,
  KvdError,
  type LeaseId,
  type RevisionAt,
  type RevisionAtRequest,
} from '@kvd/protocol';
import {
  decodeBatch,
  type Done,
  type ClockReading,
  NO_LEADER,
  type DueQueueWork,
  type ErasureState,
  type AuthState,
  type SnapshotInstaller,
  type SnapshotReader,
  type StateMachine,
  type AppliedRevision,
} from '@kvd/replica';
import { damaged, type DurableProgress, StoreError } from '@kvd/storage';
import { errorResult } from './apply/batches.js';
import { addConfiguration, trimConfigurations } from './apply/configurations.js';

/** What a witness needs from its log. */
interface WitnessLog {
  /** What the log has on disk: the slot through which all values are chosen, and the configurations. */
  readonly durable: DurableProgress;
  /** Calls `task` later, but never after the process died. */
  defer(task: () => void): void;
}

const NO_STATE = 'a witness keeps no state';
const NO_RESULT = errorResult('KVD_UNAVAILABLE', NO_STATE);

export class WitnessState implements StateMachine {
  readonly revision = 0;
  readonly clusterMs = 0;
  readonly leader = NO_LEADER;
  readonly stateHash = '';
  readonly dirtyKeys = 0;
  /** A witness has no permission data, so the daemon queries the leader. */
  readonly authState: AuthState = {
    enabled: false,
    version: 0,
    changeCount: 0,
    rateOf: () => 0,
    rateBytesOf: () => 0,
    nameOf: () => '',
    nextExpiryMs: null,
    takeAuditEvents: () => [],
  };
  readonly hasExpiredResults = false;
  readonly erasures: ErasureState = {
    lastId: 0,
    completedThrough: 0,
    scrubbedThrough: 0,
    list: () => [],
    check: () => {
      throw new Error('a witness has no erasure table');
    },
  };
  readonly hasLeases = false;
  readonly hasExpiringKeys = false;
  readonly hasQueues = false;
  readonly expiryClockMs = 0;
  readonly dirtyBytes = 0;
  readonly compactRevision = 0;
  readonly retention = { keepRevisions: 0, keepMs: 0 };
  readonly isRetentionSizeLimited = false;
  readonly marks = { user: [], system: [] };
  appliedThrough: Slot;
  /** Configurations that were applied and may not be on disk yet. */
  private recent: ConfigurationAt[] = [];
  /** The number of reloads. An install that began before the last reload is invalid. */
  private epoch = 0;

  constructor(private readonly log: WitnessLog) {
    this.appliedThrough = log.durable.chosenThrough;
  }

  /** A witness has nothing to flush. A slot is durable when the log has it on disk. */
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

  /** True means that nothing has to be read from disk before `apply()`. */
  prepare(): boolean {
    return true;
  }

  readsRanges(): boolean {
    return false;
  }

  prefetch(_command: Uint8Array, done: (noStateError: null) => void): void {
    done(null);
  }

  apply(slot: Slot, value: Value): readonly CommandResult[] {
    // Safety rule S6 of PROTOCOL.md: slots are applied in order, without gaps, once.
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

  takeRevisions(): readonly AppliedRevision[] {
    return [];
  }

  watchRevisions(): void {}

  compactRevisionOf(): 0 {
    return 0;
  }

  dueLeases(): readonly LeaseId[] {
    return [];
  }

  isExpiryDecided(): boolean {
    return true;
  }

  mayHaveExpiredKeys(): boolean {
    return false;
  }

  readonly get: StateMachine['get'] = reject;
  readonly jobs: StateMachine['jobs'] = reject;
  readonly queues: StateMachine['queues'] = reject;
  readonly authReport: StateMachine['authReport'] = reject;
  readonly leases: StateMachine['leases'] = reject;

  private readonly rejectLater = <T>(_request: unknown, done: Done<T>): void => {
    this.log.defer(() => done(noStateError(), undefined as T));
  };

  readonly getAt: StateMachine['getAt'] = this.rejectLater;
  readonly scan: StateMachine['scan'] = this.rejectLater;
  readonly history: StateMachine['history'] = this.rejectLater;
  readonly historyBack: StateMachine['historyBack'] = this.rejectLater;
  readonly journals: StateMachine['journals'] = this.rejectLater;
  readonly journal: StateMachine['journal'] = this.rejectLater;

  expiredKeys(nowMs: number, _max: number, done: Done<readonly Uint8Array[]>): void {
    this.rejectLater(nowMs, done);
  }

  takeJobChanges(): null {
    return null;
  }

  presenceOf(): 'absent' {
    return 'absent';
  }

  unreportedStartOf(): null {
    return null;
  }

  dueQueueWork(): DueQueueWork {
    return { queues: [], schedules: [] };
  }

  revisionAt(request: RevisionAtRequest, _now: ClockReading, done: Done<RevisionAt>): void {
    this.rejectLater(request, done);
  }

  /** A witness serves no reads from its state, so there is nothing to deny. */
  refusalOf(): null {
    return null;
  }

  expiredJournalEntries(): readonly [] {
    return [];
  }

  /** The first half of a flush, of which `writeFrozen()` is the second. Returns the last slot that the flush covers. */
  freeze(): Slot {
    return this.appliedThrough;
  }

  /** Writes nothing: the replica calls this only when the log has everything on disk. */
  writeFrozen(done: Done<void>): void {
    this.log.defer(() => done(null, undefined));
  }

  openSnapshot(done: Done<SnapshotReader>): void {
    this.rejectLater(null, done);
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
    if (epoch !== this.epoch)
      return new StoreError('closed', 'the state was reloaded during the installation');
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
    if (records.length > 0) this.failure ??= damaged('a snapshot for a witness has no records');
    const { failure } = this;
    this.log.defer(() => done(failure, undefined));
  }

  finish(slot: Slot, done: Done<void>): void {
    this.log.defer(() => done(this.failure ?? this.skipTo(slot, this.epoch), undefined));
  }

  abort(): void {
    this.failure ??= damaged('the installation has ended');
  }
}

/** One result per command, as apply() must return. No client requests them from a witness. */
function resultsOf(bytes: Uint8Array): readonly CommandResult[] {
  try {
    return decodeBatch(bytes).commands.map(() => NO_RESULT);
  } catch (error) {
    if (error instanceof KvdError) return [];
    throw error;
  }
}

function noStateError(): KvdError {
  return new KvdError('KVD_UNAVAILABLE', NO_STATE);
}

function reject(): never {
  throw noStateError();
}
