/** The components that work on an application's machine, and the hooks that drive them while it is in use. */
import type { Divergence, LogHandle } from '@kvd/log-core';
import type { Identity } from '@kvd/paxos';
import { IDEMPOTENCY_TTL_MS, KvdError, supports } from '@kvd/protocol';
import { EntryReader } from './calls/entry-reader.js';
import { EventReader } from './calls/event-reader.js';
import { OutcomeFinder } from './calls/outcome-finder.js';
import { Reader } from './calls/reader.js';
import type { SentGroups } from './calls/sent-groups.js';
import { Submitter } from './calls/submitter.js';
import { ClientSubmitter } from './clients/client-submitter.js';
import { DivergenceReports } from './peers/divergence-reports.js';
import { EventPublisher } from './event-publisher.js';
import { AWAITS_UPGRADE } from './events/outbox.js';
import type { LogClock } from './log-clock.js';
import type { StateObserver } from './ports.js';
import { ArchiveRecords } from './recovery/archive-records.js';
import { Backups } from './recovery/backups.js';
import { isCaughtUp, proposeHere, sendRequest } from './requests.js';
import { SnapshotHandOver } from './snapshot-hand-over.js';
import { FileScrubber } from './snapshots/file-scrubber.js';
import { IndexRepairer } from './peers/index-repairer.js';
import { Founding } from './peers/founding.js';
import type { MachineState } from './state/machine-state.js';
import { OutcomeAgreement } from './peers/outcome-agreement.js';
import { TimerScheduler } from './timer-scheduler.js';
import { VersionManager } from './version-manager.js';
import type { Message } from './wire.js';

/** A replica that diverges again within this time of its repair stops. */
const PROBATION_MS = 10 * 60_000;
/** Commands wait while the leader has more events to publish. */
const OUTBOX_BYTES_MAX = 32 * 1024 * 1024;

export interface MachineServiceDependencies {
  readonly log: LogHandle;
  readonly state: MachineState;
  readonly sent: SentGroups;
  readonly clock: LogClock;
  readonly whyNotReady: () => string;
  readonly observer: () => StateObserver | null;
  readonly onUnrepairedIndex: (message: string | null) => void;
  /** Stops the replica. */
  readonly fail: (error: KvdError) => void;
}

export const CHECK_THE_PROGRAM =
  'Check that all replicas run the same program, that apply() is deterministic, and that changed rules have a new version';

export function placeOf({ index, agreedIndex }: Divergence): string {
  return index <= agreedIndex + 1 ? `at index ${index}` : `between index ${agreedIndex} and index ${index}`;
}

export class MachineService {
  readonly submitter: Submitter;
  readonly clients: ClientSubmitter;
  readonly reader: Reader;
  readonly entries: EntryReader;
  readonly events: EventReader;
  readonly backups: Backups;
  readonly agreement: OutcomeAgreement;
  readonly archive: ArchiveRecords;
  readonly founding: Founding;
  private readonly publisher: EventPublisher;
  readonly scrubber: FileScrubber;
  readonly indexRepairer: IndexRepairer;
  readonly versions: VersionManager;
  private readonly handOver: SnapshotHandOver;
  /** Null unless the machine has nextTimer(). */
  private readonly timers: TimerScheduler | null;
  private readonly finder: OutcomeFinder;
  private readonly divergenceReports: DivergenceReports;
  private isProposingRetention = false;
  /** What the observer was last told. */
  private reported = { index: 0, migratedVersion: 0, wasRestored: false };
  /** When the machine was last repaired after a divergence, by the steady clock. */
  private repairedAtMs: number | 'repairing' = Number.NEGATIVE_INFINITY;
  private journalFlush: 'idle' | 'written' | 'wanted-again' = 'idle';

  constructor(private readonly deps: MachineServiceDependencies) {
    const { log, state, sent, clock, whyNotReady } = deps;
    this.finder = new OutcomeFinder(log, state);
    this.submitter = new Submitter(log, state, sent, this.finder, whyNotReady);
    this.clients = new ClientSubmitter(log, state, this.submitter, whyNotReady);
    this.reader = new Reader(log, state, state.ports.steadyMs, whyNotReady);
    this.indexRepairer = new IndexRepairer(log, state, deps.onUnrepairedIndex);
    this.agreement = new OutcomeAgreement(log, state);
    this.archive = new ArchiveRecords(log, state, this.agreement);
    this.entries = new EntryReader(log, state, this.indexRepairer, this.agreement, this.reader);
    this.events = new EventReader(log, state, this.entries);
    this.publisher = new EventPublisher(log, state, this);
    this.backups = new Backups(log, state, this.reader, state.ports.steadyMs);
    this.scrubber = new FileScrubber(state);
    this.versions = new VersionManager(log, state);
    this.divergenceReports = new DivergenceReports(log);
    this.handOver = new SnapshotHandOver(log, state);
    this.founding = new Founding(log, state);
    this.timers = state.driver.hasTimers ? new TimerScheduler(log, state, clock, this) : null;
  }

  /** Different for each leadership. 0 unless this replica leads, and its state has all that earlier leaders have committed. */
  get leaderTerm(): number {
    const { log, state } = this.deps;
    return state.isUsable && log.trust.mayServe ? log.leadership.term : 0;
  }

  /** True if the leader must not propose the application's commands now. */
  get holdsCommands(): boolean {
    return (
      this.versions.holdsCommands ||
      this.deps.state.driver.outbox.bytes > OUTBOX_BYTES_MAX ||
      (this.deps.state.metadata.head.index === 0 && (this.founding.holdsCommands || this.lacksBase))
    );
  }

  /** Without a peer, only the initial snapshot could rebuild a machine's own storage if its first command is cut short (E5). */
  private get lacksBase(): boolean {
    const { state, log } = this.deps;
    return state.driver.hasOwnStorage && state.initial.isWriting && log.cluster.members.length === 1;
  }

  /** Readers of entries are left out, because they wait for as long as the log is open. */
  get hasPendingCalls(): boolean {
    return this.submitter.pendingCommands > 0 || this.reader.pendingReads > 0 || this.clients.hasPendingCalls;
  }

  /** True if the application waits for each slot, so that a follower applies it at once. */
  get awaitsSlots(): boolean {
    return (
      this.hasPendingCalls || this.entries.waiters.all.length > 0 || this.deps.observer()?.isActive() === true
    );
  }

  /** Why a newer version of the machine is not in effect yet, or ''. */
  get pendingUpgrade(): string {
    const { log, state } = this.deps;
    const { bytes } = state.driver.outbox;
    if (bytes === 0 || supports(log.cluster.version, 'events')) return this.versions.pendingUpgrade;
    return `${bytes > OUTBOX_BYTES_MAX ? 'commands wait, because ' : ''}${AWAITS_UPGRADE}`;
  }

  /**
   * For a replica that closes: returns whether the outcomes and the hash() of the commands so far are agreed, or cannot be agreed
   * soon. Only then are they final in the directory.
   */
  beginSettling(): () => boolean {
    const { log, state } = this.deps;
    const { appliedThrough: slot, index } = state;
    const needsHash = (): boolean =>
      state.driver.hasHash &&
      state.agreedHash.last.index < index &&
      isCaughtUp(log) &&
      this.agreement.hasMajority;
    if (needsHash() && !log.leadership.isLeading && supports(log.cluster.version, 'requested-comparisons'))
      log.peers.send<Message>(log.leadership.leader, { type: 'comparison-request', slot });
    return () => (!needsHash() || log.state.hasCompared(slot)) && this.agreement.isSettled(index);
  }

  resumeQueuedWork(): void {
    const { log, state } = this.deps;
    state.commands.trim(log.slots.deletingThrough, log.slots.durableChosenThrough);
    const { hasDecidedAlone } = this.agreement;
    if (hasDecidedAlone) this.agreement.decideAlone();
    // No peer has the only voter's outcomes, and a machine with its own storage computes none again. Others write on each tick.
    if (hasDecidedAlone || state.driver.hasOwnStorage) this.flushJournal();
    if (state.driver.outbox.pending.length > 0) this.publisher.pump();
    this.submitter.pump();
    this.clients.pump();
    this.reader.pump();
    this.entries.waiters.check();
    this.timers?.pump();
    this.reportApplied();
  }

  onTick(): void {
    this.deps.state.guard.onMembers(this.deps.log.cluster.members);
    this.agreement.tick();
    this.flushJournal();
    this.versions.tick();
    this.timers?.tick();
    this.submitter.tick();
    this.clients.tick();
    this.reader.tick();
    this.backups.ticks.check();
    this.finder.tick(this.deps.state.ports.steadyMs());
    this.indexRepairer.tick();
    this.entries.tick();
    this.publisher.tick();
    this.archive.tick();
    this.proposeIdRetention();
    this.requestReadIndex();
    this.founding.tick();
    this.deps.state.schedule.isPostponed = this.handOver.tick();
    const { divergence } = this.deps.log.trust;
    if (this.divergenceReports.tick(divergence !== null) && divergence !== null)
      this.stopWithoutMajority(divergence);
  }

  onStateReplaced(): void {
    this.reported.wasRestored = true;
    if (this.repairedAtMs === 'repairing') this.repairedAtMs = this.deps.state.ports.steadyMs();
    this.submitter.onStateReplaced();
    this.entries.onRepaired();
  }

  /** The log replaces a state that differs from the majority's. Without a majority, only the operator can choose one. */
  onDiverged(divergence: Divergence): void {
    const { log, state } = this.deps;
    const { isSplit, isLogIntact } = divergence;
    if (isSplit) return this.stopWithoutMajority(divergence);
    const where = placeOf(divergence);
    const reason = `this replica has diverged from the majority ${where}`;
    const stop = (message: string): void =>
      this.deps.fail(Object.assign(new KvdError('KVD_STATE_DIVERGED', message), { index: divergence.index }));
    if (log.cluster.members.filter(({ role }) => role !== 'witness').length === 1)
      return stop(
        `the machine's storage contradicts the recorded outcome ${where}, and no peer can repair it. Empty that storage, so that it is rebuilt from the log, and run the program that has the original rules`,
      );
    if (isLogIntact === true) {
      if (this.repairedAtMs !== 'repairing' && state.ports.steadyMs() - this.repairedAtMs < PROBATION_MS)
        return stop(
          `${reason}, and was repaired less than ${PROBATION_MS / 60_000} minutes ago. ${CHECK_THE_PROGRAM}`,
        );
      this.repairedAtMs = 'repairing';
    }
    this.entries.onDiverged(reason);
    this.backups.fail(new KvdError('KVD_STATE_DIVERGED', `${reason}; back up another replica`));
  }

  private stopWithoutMajority(divergence: Divergence): void {
    const causes = this.deps.state.driver.hasHash
      ? "Either apply() or a migration is not deterministic, or the machine's method hash() returns different values for equal states. Correct that"
      : 'Make apply() and the migrations deterministic';
    const advice = `${causes}, and open the replicas again. If they still differ, keep copies of all directories, and continue from the replica that you trust with recoverLog()`;
    const message = `the replicas have diverged ${placeOf(divergence)}, and no state has a majority. ${advice}`;
    this.deps.fail(new KvdError('KVD_STATE_DIVERGED', message));
  }

  /** Ends all calls that still wait. */
  close(reason: string, cause: Error | undefined): void {
    this.agreement.close();
    for (const { calls } of [this.submitter, this.reader, this.finder])
      for (const call of calls) call.giveUp('KVD_CLOSED', reason, cause);
    this.entries.waiters.close();
    this.clients.close(reason);
    this.backups.close(new KvdError('KVD_CLOSED', `${reason}; the backup is incomplete`));
    void this.scrubber.close();
  }

  onPeerMessage(from: Identity, message: Message): void {
    if (message.type === 'version-report' || message.type === 'program-report')
      this.versions.onReport(from, message);
    else if (message.type === 'founding-query') this.founding.onQuery(from.replicaId);
    else if (message.type === 'founding-reply') this.founding.onReply(from.replicaId, message);
    else if (message.type === 'initial-snapshot-query')
      this.deps.log.peers.send<Message>(from.replicaId, {
        type: 'initial-snapshot-block',
        offset: message.offset,
        block: new Uint8Array(0),
        isAgreed: false,
      });
    else if (message.type === 'outcome-query') this.finder.onQuery(from.replicaId, message);
    else if (message.type === 'outcome-reply') this.finder.onReply(from.replicaId, message);
    else if (message.type === 'result-query') this.clients.onQuery(from.replicaId, message);
    else if (message.type === 'result-reply') this.clients.onReply(from.replicaId, message);
    else if (message.type === 'index-query') this.indexRepairer.onQuery(from.replicaId, message);
    else if (message.type === 'index-reply') this.indexRepairer.onReply(from.replicaId, message);
    else if (message.type === 'divergence-report') this.divergenceReports.onReport(from);
    else if (message.type === 'comparison-request') this.deps.log.state.hasCompared(message.slot);
    else if (message.type === 'votes') this.agreement.onVotes(from, message);
    else if (message.type === 'votes-query') this.agreement.onQuery(from, message);
    else if (message.type === 'votes-reply') this.agreement.onReply(from, message);
  }

  /** Writes at once, and then not again before the end of this turn of the event loop. */
  private flushJournal(): void {
    const { state, log } = this.deps;
    if (this.journalFlush !== 'idle') this.journalFlush = 'wanted-again';
    else if (state.outcomes.flush(log.slots.durableChosenThrough)) {
      this.journalFlush = 'written';
      state.ports.endOfTurn(() => {
        const isWanted = this.journalFlush === 'wanted-again' && !state.queue.isClosed;
        this.journalFlush = 'idle';
        if (isWanted) this.flushJournal();
      });
    }
  }

  private reportApplied(): void {
    const { reported } = this;
    const { state } = this.deps;
    if (state.queue.isClosed || state.isRestoring) return;
    const { machineIndex: index } = state;
    const { migratedVersion } = state.driver;
    if (index === reported.index && migratedVersion === reported.migratedVersion && !reported.wasRestored)
      return;
    this.reported = { index, migratedVersion, wasRestored: false };
    const observer = this.deps.observer();
    if (observer?.isActive() === true) observer.onApplied(index);
  }

  /** The retention of ids decides what is applied, so the leader's option takes effect through the log. */
  private proposeIdRetention(): void {
    const { log, state } = this.deps;
    const { idRetentionMs: retentionMs = IDEMPOTENCY_TTL_MS } = state.options;
    if (retentionMs === state.metadata.ids.retentionMs || this.isProposingRetention) return;
    if (this.leaderTerm === 0) return;
    this.isProposingRetention = true;
    proposeHere(log, { type: 'set-id-retention', retentionMs }, () => {
      this.isProposingRetention = false;
    });
  }

  /** replay-guard.ts says why. The response waits for this replica's state until its timeout, so that is short. */
  private requestReadIndex(): void {
    const { log, state } = this.deps;
    const { guard } = state;
    if (guard.readIndex !== 'wanted' || log.leadership.leader === 0) return;
    guard.readIndex = 'requested';
    sendRequest(log, { type: 'read-index', timeoutMs: 2 * log.options.electionTimeoutMs }, (response) => {
      guard.readIndex = response.type === 'read-index' ? response.slot : 'wanted';
    });
  }
}
