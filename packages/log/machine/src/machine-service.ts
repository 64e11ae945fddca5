/** The components that work on an application's machine, and the hooks that drive them. A witness has none. */
import type { LogHandle } from '@kvd/log-core';
import type { Identity } from '@kvd/paxos';
import { IDEMPOTENCY_TTL_MS, supports } from '@kvd/protocol/base';
import type { Call } from './calls/call.js';
import { EntryReader } from './calls/entry-reader.js';
import { OutcomeFinder } from './calls/outcome-finder.js';
import { Reader } from './calls/reader.js';
import type { SentGroups } from './calls/sent-groups.js';
import { Submitter } from './calls/submitter.js';
import { LeaderTerm } from './leader-term.js';
import type { LogClock } from './log-clock.js';
import type { MachineOptions, MachinePorts } from './ports.js';
import { Backups } from './recovery/backups.js';
import { proposeHere, sendRequest } from './requests.js';
import { FileScrubber } from './state/file-scrubber.js';
import type { MachineState } from './state/machine-state.js';
import { TimerScheduler } from './timer-scheduler.js';
import { VersionManager } from './version-manager.js';
import type { Message } from './wire.js';

export class MachineService {
  readonly submitter: Submitter;
  readonly reader: Reader;
  readonly entries: EntryReader;
  readonly backups: Backups;
  readonly scrubber: FileScrubber;
  readonly versions: VersionManager;
  readonly leaderTerm: LeaderTerm;
  /** Null unless the machine has nextTimer(). */
  readonly timers: TimerScheduler | null;
  private readonly finder: OutcomeFinder;
  private isProposingRetention = false;

  constructor(
    private readonly log: LogHandle,
    private readonly state: MachineState,
    sent: SentGroups,
    private readonly options: MachineOptions,
    private readonly ports: MachinePorts,
    clock: LogClock,
    whyNotReady: () => string,
  ) {
    const leaderTerm = new LeaderTerm(log, state);
    this.leaderTerm = leaderTerm;
    this.finder = new OutcomeFinder(log, state);
    this.submitter = new Submitter(log, state, sent, ports, this.finder, whyNotReady);
    this.reader = new Reader(log, state, ports.steadyMs, whyNotReady);
    this.entries = new EntryReader(log, state);
    this.backups = new Backups(log, state, this.reader, ports.steadyMs);
    this.scrubber = new FileScrubber(state);
    this.versions = new VersionManager(log, state);
    this.timers = state.driver.hasTimers
      ? new TimerScheduler({ log, state, ports, clock, leaderTerm })
      : null;
  }

  /** Readers of entries are left out, because they wait for as long as the log is open. */
  get hasPendingCalls(): boolean {
    return this.submitter.pendingCommands > 0 || this.reader.pendingReads > 0;
  }

  get calls(): readonly Call<unknown>[] {
    return [...this.submitter.calls, ...this.reader.calls, ...this.finder.calls, ...this.entries.calls];
  }

  pump(): void {
    const { slots } = this.log;
    this.state.commands.trim(slots.truncatingThrough, slots.durableChosenThrough);
    this.submitter.pump();
    this.reader.pump();
    this.entries.pump();
    this.timers?.pump();
  }

  tick(): void {
    const nowMs = this.ports.steadyMs();
    this.versions.tick();
    this.submitter.tick();
    this.reader.tick();
    this.backups.tick();
    this.finder.tick(nowMs);
    this.entries.tick(nowMs);
    this.proposeIdRetention();
    this.requestReadIndex();
  }

  onPeerMessage(from: Identity, message: Message): void {
    if (message.type === 'version-report') this.versions.onReport(from, message);
    else if (message.type === 'outcome-query') this.finder.onQuery(from.replicaId, message);
    else if (message.type === 'outcome-reply') this.finder.onReply(from.replicaId, message);
  }

  /** The retention of ids decides what is applied, so the leader's option takes effect through the log. */
  private proposeIdRetention(): void {
    const { idRetentionMs: retentionMs = IDEMPOTENCY_TTL_MS } = this.options;
    if (retentionMs === this.state.metadata.ids.retentionMs || this.isProposingRetention) return;
    if (this.leaderTerm.current === 0 || !supports(this.log.cluster.version, 'id-retention')) return;
    this.isProposingRetention = true;
    proposeHere(this.log, { type: 'set-id-retention', retentionMs }, () => {
      this.isProposingRetention = false;
    });
  }

  /** replay-guard.ts says why. The response waits for this replica's state until its timeout, so that is short. */
  private requestReadIndex(): void {
    const { log } = this;
    const { guard } = this.state;
    if (guard.readIndex !== 'wanted' || log.leadership.leader === 0) return;
    guard.readIndex = 'requested';
    sendRequest(log, { type: 'read-index', timeoutMs: 2 * log.options.electionTimeoutMs }, (response) => {
      guard.readIndex = response.type === 'read-index' ? response.slot : 'wanted';
    });
  }
}
