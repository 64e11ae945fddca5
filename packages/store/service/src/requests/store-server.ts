/**
 * Serves requests from the key-value state, once they have reached the right replica: checks permissions and clocks,
 * prefetches ranges, has the log propose commands, and reads. A witness has no such server.
 */
import {
  type Response,
  type CommandResult,
  type ErasuresRequest,
  type JobsRequest,
  KvdError,
  type PurgeProgress,
  type Refusal,
  type RequiredPermission,
  type TokenId,
  erasuresVisibleTo,
  newKeyPermission,
  queuePrefix,
  requiredPermissionsOfRequest,
} from '@kvd/store-protocol';
import type { LogHandle } from '@kvd/log-core';
import type { Slot } from '@kvd/paxos';
import type { ClockReading, KvStateMachine } from '../ports.js';
import { ConcurrencyLimiter } from '../flow-control/concurrency-limiter.js';
import { ExpiryBarrier } from '../expiry/expiry-barrier.js';
import type { FairScheduler } from '../flow-control/fair-scheduler.js';
import type { HostClock } from '../api.js';
import { JobLongPoll } from './job-long-poll.js';
import type { KvRequest } from './kv-request.js';
import { LeaderClock } from '../expiry/leader-clock.js';
import { StateReader } from './state-reader.js';
import { WorkerPresence } from './worker-presence.js';
import { commandWithToken, operationsOf } from './client-commands.js';
import { erasuresPage } from '../erasure/erasures-page.js';

export interface StoreServerDependencies {
  readonly log: LogHandle;
  readonly state: KvStateMachine;
  readonly scheduler: FairScheduler;
  readonly endOfTurn: (task: () => void) => void;
  /** Sends a command to the leader on this replica's own behalf. */
  readonly sendInternal: (command: Uint8Array, done: (response: Response) => void) => void;
  /** On the leader: how far each member has purged its files. */
  readonly purgeProgress: () => readonly PurgeProgress[];
  /** On the leader: expires the keys that are due. */
  readonly expireNow: () => void;
}

export class StoreServer {
  readonly leaderClock: LeaderClock;
  readonly expiryBarrier: ExpiryBarrier;
  readonly reader: StateReader;
  readonly presence: WorkerPresence;
  private readonly jobLongPoll: JobLongPoll;
  /** Commands that read many keys of the state are prefetched one at a time. */
  private readonly prefetches = new ConcurrencyLimiter(1);
  private readonly log: LogHandle;
  private readonly state: KvStateMachine;
  private isClockManual = false;

  constructor(private readonly deps: StoreServerDependencies) {
    const { log, state } = deps;
    this.log = log;
    this.state = state;
    this.leaderClock = new LeaderClock({
      state,
      leadership: log.leadership,
      isOnlyVoter: () => this.isOnlyVoter,
    });
    this.expiryBarrier = new ExpiryBarrier({
      state,
      clock: this.leaderClock,
      expireNow: deps.expireNow,
      pumpSoon: () => this.log.loop.drainAtEndOfTurn(),
      serve: this.serve,
    });
    this.reader = new StateReader(
      state,
      {
        isReadable: (slot) => log.serving.readRefusal === null && state.appliedThrough >= slot,
        retry: (pending, reason) => log.requests.retry(pending, reason),
        onFailure: (error) => log.state.onReadFailure(error),
        expiry: this.expiryBarrier,
      },
      deps.scheduler,
    );
    this.jobLongPoll = new JobLongPoll(state, (pending) => this.readStale(pending));
    this.presence = new WorkerPresence(state, deps.sendInternal);
  }

  /** Handles a mutation or a linearizable read as the leader. */
  handleAsLeader(pending: KvRequest): void {
    const { request } = pending;
    // A write is authorized again when it is applied. Any other request needs an up-to-date state for that.
    if (request.type !== 'mutate') this.log.requests.confirm(pending);
    // A write that looks forbidden is checked again on an up-to-date state, rather than proposed: unauthorized clients
    // must not be able to fill the log.
    else if (this.refusalOf(pending) !== null) this.log.requests.confirm(pending);
    else if (!this.leaderClock.canJudge(request.command)) this.log.requests.confirm(pending);
    else if (this.mayPrefetchInFlight(request.command)) this.proposeAndPrefetch(pending, request.command);
    else this.prefetch(pending, request.command, () => this.log.requests.confirm(pending));
  }

  /**
   * True if the command only compares ranges, as that of a lock does, and the quorum is so far away that the ranges can
   * be read while the votes are on their way. A deletion may be far larger, and is always checked first.
   */
  private mayPrefetchInFlight(command: Uint8Array): boolean {
    return (
      this.log.cluster.isQuorumDistant &&
      this.state.readsRanges(command) &&
      !operationsOf(command).some(({ type }) => type === 'delete-range')
    );
  }

  private proposeAndPrefetch(pending: KvRequest, command: Uint8Array): void {
    this.enqueue(pending, command);
    // Apply decides the result, so a refusal or a failure to read is of no interest here.
    this.deps.endOfTurn(() =>
      this.prefetches.run(pending, (release) => {
        try {
          this.state.prefetch(pending.loggedCommand ?? command, release);
        } catch {
          release();
        }
      }),
    );
  }

  private enqueue(pending: KvRequest, command: Uint8Array): void {
    const clockProblem = this.leaderClock.admit(command);
    if (clockProblem !== null) return pending.fail('KVD_UNAVAILABLE', clockProblem);
    const logged = this.commandToLog(pending, command);
    if (logged !== null) this.log.requests.propose(pending, logged);
  }

  /**
   * The command together with its token, or null if it is too large for that, in which case the request has been
   * failed.
   */
  private commandToLog(pending: KvRequest, command: Uint8Array): Uint8Array | null {
    try {
      return commandWithToken(command, pending.token);
    } catch (error) {
      if (!(error instanceof KvdError)) throw error;
      pending.fail(error.code, error.message);
      return null;
    }
  }

  readStale(pending: KvRequest): void {
    const refusal = this.log.serving.readRefusal;
    if (refusal === null) this.serve(pending, this.state.appliedThrough);
    else pending.fail(refusal.code, refusal.message);
  }

  /** Serves a request once the state has applied `slot`, which makes it recent enough for the request. */
  readonly serve = (pending: KvRequest, slot: Slot): void => {
    if (pending.answered) return;
    const { request } = pending;
    try {
      const refusal = this.refusalOf(pending);
      if (refusal !== null) pending.fail(refusal.code, refusal.message);
      else if (request.type === 'mutate')
        this.prefetch(pending, request.command, (result) => pending.reply({ type: 'result', result }));
      else if (request.type === 'members') this.log.cluster.handleMembersRequest(pending, request);
      else if (request.type === 'jobs') this.serveJobs(pending, request);
      else if (request.type === 'cluster-version')
        pending.reply({
          type: 'cluster-version',
          version: this.log.cluster.version,
          nowMs: Math.floor(this.leaderClock.batchMs),
          isClockManual: this.isClockManual,
        });
      else if (request.type === 'erasures') this.serveErasures(pending, request);
      else if (request.type === 'erased-keys') pending.reply(this.state.erasures.check(request));
      else this.reader.read(pending, request, slot, this.now);
    } catch (error) {
      this.reader.fail(pending, error as Error);
    }
  };

  private serveErasures(pending: KvRequest, request: ErasuresRequest): void {
    const page = erasuresPage(this.state.erasures, request, this.deps.purgeProgress());
    const visible = erasuresVisibleTo(page, (permissions) => this.isAllowed(pending.token, permissions));
    pending.reply({ type: 'erasures', page: visible });
  }

  /** Serves a long poll on a job queue. A worker's poll also shows that the worker is connected to this replica. */
  private serveJobs(pending: KvRequest, request: JobsRequest): void {
    if (request.of === 'worker' && !pending.forwarded && this.mayTakeJobs(pending.token, request.queue))
      this.presence.onPoll(request, pending.sink);
    this.jobLongPoll.poll(pending, request);
  }

  /** A token that may only read a queue must not be able to mark its workers as offline. */
  private mayTakeJobs(token: TokenId, queue: string): boolean {
    return this.isAllowed(token, [newKeyPermission(queuePrefix(queue))]);
  }

  private isAllowed(token: TokenId, permissions: readonly RequiredPermission[]): boolean {
    return (
      !this.state.authState.enabled ||
      this.state.refusalOf(() => permissions, token, this.log.requests.wallMs) === null
    );
  }

  private get isOnlyVoter(): boolean {
    const voters = this.log.cluster.members.filter(({ role }) => role !== 'learner');
    return voters.length === 1 && voters[0]?.replicaId === this.log.identity.replicaId;
  }

  private get now(): ClockReading {
    return {
      clusterMs: this.log.leadership.clusterMs(),
      wallMs: this.leaderClock.batchMs,
      isManual: this.isClockManual,
    };
  }

  /** Permission check as of the last applied slot: why the request is forbidden, or null if it is allowed. */
  private refusalOf({ request, token }: KvRequest): Refusal | null {
    // The state machine checks this too. Checking first makes every read cheaper.
    if (!this.state.authState.enabled) return null;
    return this.state.refusalOf(() => requiredPermissionsOfRequest(request), token, this.log.requests.wallMs);
  }

  /**
   * Proposes a write. If it deletes or compares a range, the keys are loaded first, because all other requests wait
   * while the command is applied. If the range is too large, `onRefused` is called instead.
   *
   * Rule: a write may be proposed without a read round, but is rejected only after one.
   * Why safe: apply decides the result of a proposed write, whatever was prefetched. A rejection here does not go
   *   through the log, so it is a read, and must be based on an up-to-date state (rule S7).
   */
  private prefetch(
    pending: KvRequest,
    command: Uint8Array,
    onRefused: (refusal: CommandResult) => void,
  ): void {
    if (!this.state.readsRanges(command)) return this.proposeOrRetry(pending, command);
    const logged = this.commandToLog(pending, command);
    if (logged === null) return;
    this.prefetches.run(pending, (release) => {
      try {
        this.state.prefetch(logged, (refusal) => {
          release();
          if (pending.answered) return;
          if (refusal !== null) onRefused(refusal);
          else this.proposeOrRetry(pending, command);
          this.log.loop.drain();
        });
      } catch (error) {
        release();
        this.reader.fail(pending, error as Error);
      }
    });
  }

  private proposeOrRetry(pending: KvRequest, command: Uint8Array): void {
    if (this.log.leadership.isLeading) this.enqueue(pending, command);
    else this.log.requests.retry(pending, 'no longer the leader');
  }

  setAgreedTime(agreedMs: number, clock?: HostClock): void {
    this.isClockManual = clock?.isManual === true;
    this.leaderClock.tick(agreedMs, clock);
  }

  /** Serves the requests that have waited for a change of the state. */
  pump(): void {
    if (this.log.leadership.isLeading) this.expiryBarrier.pump();
    else if (this.expiryBarrier.hasWaitingReads) this.retryWaitingReads('no longer the leader');
    this.jobLongPoll.onApplied();
  }

  retryWaitingReads(reason: string): void {
    for (const pending of this.expiryBarrier.takeWaiting()) this.log.requests.retry(pending, reason);
  }

  sweep(): void {
    this.jobLongPoll.sweep();
    this.presence.sweep();
  }
}
