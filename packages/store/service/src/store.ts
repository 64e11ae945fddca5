/**
 * The components that work on the key-value state: its request server, watches, and the leader's background work. A
 * witness has none of them.
 */
import { isBelowMinimum } from '@kvd/store-protocol';
import type { LogHandle } from '@kvd/log-core';
import type { Trace } from './log-events.js';
import type { KvStateMachine } from './ports.js';
import type { FairScheduler } from './flow-control/fair-scheduler.js';
import type { HostClock, ReplicaOptions, ReplicaPorts } from './api.js';
import type { InternalRequests } from './requests/internal-requests.js';
import { JournalTrimmer } from './leadership/journal-trimmer.js';
import { KeyExpirer } from './expiry/key-expirer.js';
import { LeaderMaintenance } from './leadership/leader-maintenance.js';
import { LeaderQueueTimers } from './leadership/queue-timers.js';
import { PurgeCoordinator } from './erasure/purge-coordinator.js';
import type { ReplicaPurger } from './erasure/replica-purger.js';
import { StoreServer } from './requests/store-server.js';
import { WatchAuthorizer } from './watches/watch-authorizer.js';
import { WatchHub } from './watches/watch-hub.js';

/** Without a leader, watches stay open for at least this long, and for at least this many election timeouts. */
const LEADERLESS_MS_MIN = 10_000;
const LEADERLESS_ELECTIONS = 5;
/** Answered long polls are dropped, and failed reports on workers are repeated, once in this many ticks. */
const SWEEP_TICKS = 5;

export interface StoreDependencies {
  readonly log: LogHandle;
  readonly state: KvStateMachine;
  readonly options: ReplicaOptions;
  readonly ports: ReplicaPorts;
  readonly tracer: Trace;
  readonly scheduler: FairScheduler;
  readonly internalRequests: InternalRequests;
  readonly purger: ReplicaPurger;
}

export class Store {
  readonly state: KvStateMachine;
  readonly server: StoreServer;
  readonly watches: WatchHub;
  readonly watchAuthorizer: WatchAuthorizer;
  readonly purgeCoordinator: PurgeCoordinator;
  private readonly log: LogHandle;
  private readonly maintenance: LeaderMaintenance;
  private readonly journalTrimmer: JournalTrimmer;
  private readonly queueTimers: LeaderQueueTimers;
  private readonly keyExpirer: KeyExpirer;
  private ticks = 0;

  constructor({
    log,
    state,
    options,
    ports,
    tracer,
    scheduler,
    internalRequests,
    purger,
  }: StoreDependencies) {
    const { tickMs, electionTimeoutMs } = options;
    const { propose } = internalRequests;
    const onReadFailure = (error: Error): void => log.state.onReadFailure(error);
    this.log = log;
    this.state = state;
    this.server = new StoreServer({
      log,
      state,
      scheduler,
      endOfTurn: (task) => ports.endOfTurn(task),
      sendInternal: (command, done) => internalRequests.send(command, done),
      expireNow: () => this.keyExpirer.startRound(),
      purgeProgress: () => this.purgeCoordinator.progress,
    });
    const leaderlessMs = Math.max(LEADERLESS_MS_MIN, LEADERLESS_ELECTIONS * electionTimeoutMs);
    this.watches = new WatchHub(state, tracer, {
      tickMs,
      leaderlessMs,
      requestCurrentRevision: (callback) => internalRequests.requestCurrentRevision(leaderlessMs, callback),
      onStateFailure: onReadFailure,
    });
    this.watchAuthorizer = new WatchAuthorizer(state, this.watches, tracer, tickMs);
    this.maintenance = new LeaderMaintenance(state, tickMs, propose, options.history);
    this.journalTrimmer = new JournalTrimmer(state, tickMs, propose);
    this.keyExpirer = new KeyExpirer({
      state,
      tickMs,
      clock: this.server.leaderClock,
      hasWaitingReads: () => this.server.expiryBarrier.hasWaitingReads,
      isLeading: () => log.loop.phase !== 'stopped' && log.leadership.isEstablished,
      propose,
      drain: () => log.loop.drain(),
      onReadFailure,
    });
    // Without a cron evaluator from the host, cron schedules never fire.
    this.queueTimers = new LeaderQueueTimers(
      state,
      ports.nextTime ?? (() => ({ kind: 'never' })),
      propose,
      tracer,
      onReadFailure,
    );
    this.purgeCoordinator = new PurgeCoordinator({
      log,
      state,
      ownPurger: purger,
      propose,
    });
  }

  /**
   * Does nothing unless this replica leads, knows everything that older ballots have chosen, and is confirmed (S12), and
   * the cluster has the minimum version.
   */
  tickAsLeader(agreedMs: number): void {
    const { leadership, trust, cluster } = this.log;
    if (!leadership.isEstablished || !trust.isConfirmed || isBelowMinimum(cluster.version)) return;
    const clusterMs = leadership.clusterMs();
    this.maintenance.tick(clusterMs);
    this.journalTrimmer.tick(clusterMs);
    this.keyExpirer.tick();
    this.queueTimers.tick({ clusterMs, wallMs: agreedMs });
  }

  tick(wallMs: number): void {
    this.ticks += 1;
    this.purgeCoordinator.tick();
    if (this.ticks % SWEEP_TICKS === 0) this.server.sweep();
    this.watches.tick(this.log.leadership.leader !== 0);
    this.watchAuthorizer.tick(wallMs);
  }

  resumeQueuedWork(): void {
    this.server.pump();
    this.purgeCoordinator.proposeNoops();
  }

  publishChanges(): void {
    // The request for the current revision may have been sent in this pass, so watches opened later cannot share it.
    this.watches.sealStarts();
    // Precedes the events, so that a watch that lost its permission receives nothing that was written afterward.
    this.watchAuthorizer.onApplied();
    this.watches.onRevisions();
  }

  onStateDistrusted(reason: string): void {
    this.server.retryWaitingReads('the state of this replica is not trusted');
    // The clients can resume their watches on a replica whose state is correct.
    this.watches.endAll('KVD_STATE_DIVERGED', reason);
  }

  /** See Replica.runTimers(). */
  runTimers(clock: HostClock): boolean {
    const { log } = this;
    const wallMs = clock.peekMs();
    this.server.setAgreedTime(wallMs, clock);
    if (!log.leadership.isEstablished) return false;
    this.keyExpirer.startRound();
    this.queueTimers.tick({ clusterMs: log.leadership.clusterMs(), wallMs });
    const isBusy = this.keyExpirer.isBusy || this.queueTimers.isBusy;
    log.loop.drain();
    return isBusy;
  }
}
