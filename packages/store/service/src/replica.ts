/**
 * One kvd replica: the key-value service on the replicated log. This class plugs the service's components into the log
 * (service.ts in @kvd/log-core), and implements the methods that the host calls (api.ts).
 *
 * Like the log, it has no clock, timer, randomness or promise of its own. Callbacks are not bound once, because the
 * simulator injects bugs by replacing methods.
 */
import {
  type Request,
  type Refusal,
  type RequiredPermission,
  type Revision,
  type TokenId,
  type WatchRequest,
  errorResponse,
  NO_TOKEN,
  wireIdOf,
} from '@kvd/store-protocol';
import type { ClusterId, Identity, ReplicaId, Slot } from '@kvd/paxos';
import {
  type ForwardedRequest,
  type LogHandle,
  type LogService,
  type PaxosRole,
  ReplicatedLog,
  STOPPING_REFUSAL,
  Tracer,
  type TransportHandler,
  WITNESS_REFUSAL,
  rethrowAsInternalError,
} from '@kvd/log-core';
import { FairScheduler } from './flow-control/fair-scheduler.js';
import { logSchedulerOf } from './flow-control/log-scheduler.js';
import type {
  HostClock,
  ReplicaApi,
  ReplicaOptions,
  ReplicaPorts,
  ReplicaStatus,
  ReplySink,
  WatchSink,
} from './api.js';
import { InternalRequests } from './requests/internal-requests.js';
import type { KvRequest } from './requests/kv-request.js';
import { OPERATOR_HINTS } from './operator-hints.js';
import { type PeerMessage, kvPeerCodec } from './peer-protocol.js';
import { ReplicaPurger } from './erasure/replica-purger.js';
import { RequestServer } from './requests/request-server.js';
import { Store } from './store.js';
import type { StoreServer } from './requests/store-server.js';
import { describeHistory } from './leadership/retention.js';
import { refusalOfCommand } from './requests/client-commands.js';

export class Replica implements ReplicaApi, TransportHandler {
  /** For the host. */
  readonly log: ReplicatedLog;
  private readonly handle: LogHandle;
  readonly requests: RequestServer;
  readonly internalRequests: InternalRequests;
  readonly purger: ReplicaPurger;
  /** Null on a witness, which only forwards requests and purges its log. */
  readonly store: Store | null;
  private readonly scheduler: FairScheduler;
  logNeededFrom = (): Slot => Number.POSITIVE_INFINITY;
  activeArchiveNeedsFrom = (): Slot => Number.POSITIVE_INFINITY;
  /** How often this process has found its state to differ from those of other replicas. */
  divergences = 0;
  // The arguments of the current tick.
  private agreedMs = 0;
  private hostClock: HostClock | undefined;

  constructor(
    readonly options: ReplicaOptions,
    readonly ports: ReplicaPorts,
  ) {
    const state = 'revision' in ports.state ? ports.state : null;
    this.scheduler = new FairScheduler(options.tickMs, () => ports.recorder?.nowMs() ?? 0);
    this.log = new ReplicatedLog(options, ports, this.createService());
    this.handle = this.log.handle;
    const { handle: log, scheduler } = this;
    const tracer = new Tracer(ports.trace, log.identity.replicaId);
    this.requests = new RequestServer({
      log,
      state,
      scheduler,
      readStale: (pending) => this.serverFor(pending)?.readStale(pending),
    });
    this.internalRequests = new InternalRequests({ requests: this.requests });
    this.purger = new ReplicaPurger({
      log,
      ports,
      state,
      tracer,
      activeArchiveNeedsFrom: () => this.activeArchiveNeedsFrom(),
    });
    const { internalRequests, purger } = this;
    this.store =
      state && new Store({ log, state, options, ports, tracer, scheduler, internalRequests, purger });
  }

  private createService(): LogService {
    return {
      codec: kvPeerCodec,
      hints: OPERATOR_HINTS,
      onPeerMessage: (from, message: PeerMessage) => this.onPurgeMessage(from, message),
      onForwarded: (from, forward: ForwardedRequest<Request>, sink) =>
        this.requests.onForwarded(from, forward, sink),
      handleAsLeader: (pending: KvRequest) => this.serverFor(pending)?.handleAsLeader(pending),
      serve: (pending: KvRequest, slot) => this.serverFor(pending)?.serve(pending, slot),
      batchTimeMs: () => {
        const clock = this.store?.server.leaderClock;
        return clock?.mayPropose === true ? clock.batchMs : null;
      },
      onTick: (wallMs) => this.onTick(wallMs),
      publishChanges: () => this.store?.publishChanges(),
      // Any read's search on the disk may show that no key is due.
      needsEveryPass: () => this.store?.server.expiryBarrier.hasWaitingReads === true,
      resumeQueuedWork: () => {
        this.requests.staleReads.pump();
        this.store?.resumeQueuedWork();
      },
      slotUrgency: () => {
        if (this.store !== null && this.store.watches.size > 0) return 'apply';
        return this.requests.staleReads.wantsChosenNotice ? 'learn' : 'none';
      },
      onApplied: (entry) => {
        this.recordApplied(entry.slot);
        this.store?.server.reader.onApplied(entry.slot);
      },
      onStateReplaced: () => this.store?.watches.onStateReplaced(),
      onStateDistrusted: (reason, divergence) => {
        if (divergence !== undefined) this.divergences += 1;
        this.store?.onStateDistrusted(reason);
      },
      retainFrom: () => this.logNeededFrom(),
      truncateThrough: () => this.purger.truncateThrough,
      intercept: (pending: KvRequest) => this.requests.intercept(pending),
      mayForward: () => this.requests.mayForward,
      senderIdOf: ({ token }: KvRequest) => (token === NO_TOKEN ? undefined : wireIdOf(token)),
      senderNameOf: ({ token }: KvRequest) => this.requests.nameOf(token),
      scheduler: logSchedulerOf(this.scheduler),
      createInstaller: () => this.ports.state.createInstaller(this.purger.purgedRevision),
      onSnapshotRefused: (snapshot) => this.purger.onSnapshotRefused(snapshot),
    };
  }

  private onTick(wallMs: number): void {
    const { store } = this;
    store?.tickAsLeader(this.agreedMs);
    this.purger.tick();
    store?.server.setAgreedTime(this.agreedMs, this.hostClock);
    this.requests.tick();
    store?.tick(wallMs);
  }

  private recordApplied(slot: Slot): void {
    const { recorder } = this.ports;
    if (recorder === undefined) return;
    const revision = this.store?.state.revision ?? 0;
    recorder.markApplied(slot, revision);
    if (!recorder.isRecording) return;
    const step = { type: 'applied', slot, revision } as const;
    recorder.step(step);
  }

  /** On a witness, fails the request and returns null. */
  private serverFor(pending: KvRequest): StoreServer | null {
    if (this.store !== null) return this.store.server;
    pending.fail(WITNESS_REFUSAL.code, WITNESS_REFUSAL.message);
    return null;
  }

  private onPurgeMessage(from: Identity, message: PeerMessage): void {
    if (message.type === 'purge') {
      this.purger.onTarget(from.replicaId, message);
      this.handle.peers.send(from.replicaId, this.purger.status);
    } else if (message.type === 'purge-status') this.store?.purgeCoordinator.onStatus(from, message);
    else if (message.type === 'catch-up-progress') this.purger.laggingPeers.onProgress(from, message);
  }

  tick(wallMs: number, agreedMs = wallMs, clock?: HostClock): void {
    this.agreedMs = agreedMs;
    this.hostClock = clock;
    this.log.tick(wallMs);
  }

  /**
   * For a manual clock: adopts its time, and runs the wall-clock timers without waiting for a tick. Returns true while
   * they have work in progress.
   */
  runTimers(clock: HostClock): boolean {
    return this.handle.loop.phase !== 'stopped' && this.store !== null && this.store.runTimers(clock);
  }

  request(sink: ReplySink, requestId: number, request: Request): void {
    this.handle.loop.wake();
    const refusal = this.handle.loop.phase === 'running' ? refusalOfCommand(request) : STOPPING_REFUSAL;
    if (refusal !== null) {
      sink.reply(requestId, errorResponse(refusal.code, refusal.message));
      return;
    }
    // `false`: the request comes from a client, and was not forwarded by a peer.
    const pending = rethrowAsInternalError(() => this.requests.request(sink, requestId, request, false));
    if (request.type === 'mutate' && pending !== null) this.store?.watches.onMutation(pending);
    this.handle.loop.drainAtEndOfTurn();
  }

  dropRequests(sink: ReplySink, requestId?: number): void {
    if (requestId === undefined) this.store?.server.presence.onClosed(sink);
    this.handle.requests.dropRequests(sink, requestId);
  }

  refusalOf(requiredPermissions: readonly RequiredPermission[], token: TokenId): Refusal | null {
    return this.store?.state.refusalOf(() => requiredPermissions, token, this.handle.requests.wallMs) ?? null;
  }

  chargeRateLimit(token: TokenId): string | null {
    return this.requests.rateLimiter.charge(token);
  }

  watch(sink: WatchSink, watchId: number, request: WatchRequest): void {
    const { store } = this;
    const { loop, serving } = this.handle;
    loop.wake();
    const refusal =
      loop.phase !== 'running'
        ? STOPPING_REFUSAL
        : (serving.readRefusal ?? store?.watchAuthorizer.refusalOf(sink, request));
    if (refusal) sink.notify(watchId, { type: 'ended', ...refusal, resumeRevision: request.fromRevision });
    else {
      rethrowAsInternalError(() => store?.watches.open(sink, watchId, request));
      loop.drainAtEndOfTurn();
    }
  }

  unwatch(sink: WatchSink, watchId: number): void {
    this.store?.watches.close(sink, watchId);
  }

  dropWatches(sink: WatchSink): void {
    this.store?.watches.dropWatches(sink);
  }

  deliveredThrough(sink: WatchSink): Revision | null {
    return this.store === null ? 0 : this.store.watches.deliveredThrough(sink);
  }

  status(): ReplicaStatus {
    const { store, requests } = this;
    const { members, ...status } = this.log.status();
    // The auth tokens that cause the most load, by name.
    const busiest = this.scheduler.busiest((token) => requests.nameOf(token));
    return {
      ...status,
      revision: store?.state.revision ?? 0,
      needsToken: requests.isAuthEnabled,
      ...(busiest.length > 0 && { busiest }),
      watches: store?.watches.size ?? 0,
      compactRevision: store?.state.compactRevision ?? 0,
      history: describeHistory(store?.state ?? null, this.options.history),
      members,
    };
  }

  onPeerConnected(
    from: Identity,
    address: string,
    clusterId: ClusterId,
    supportedVersion: number,
    holdsUpgrade = false,
  ): void {
    this.store?.purgeCoordinator.onConnected(from);
    this.log.onPeerConnected(from, address, clusterId, supportedVersion, holdsUpgrade);
  }

  memberAddresses(): string[] {
    return this.log.memberAddresses();
  }

  stop(done: () => void): void {
    this.store?.watches.endAll(STOPPING_REFUSAL.code, STOPPING_REFUSAL.message);
    this.log.stop(() => {
      this.store?.watches.stop();
      done();
    });
  }

  // The rest concerns only the log.

  /** True once the state after this slot has been compared with those of the other replicas (S12). */
  hasCompared(slot: Slot): boolean {
    return this.handle.state.hasCompared(slot);
  }

  get isIdle(): boolean {
    return this.log.isIdle;
  }

  get slowMs(): number {
    return this.log.slowMs;
  }

  set slowMs(value: number) {
    this.log.slowMs = value;
  }

  get isDiskFull(): boolean {
    return this.log.isDiskFull;
  }

  set isDiskFull(value: boolean) {
    this.log.isDiskFull = value;
  }

  start(): void {
    this.log.start();
  }

  onPeerFrame(from: Identity, bytes: Uint8Array): number {
    return this.log.onPeerFrame(from, bytes);
  }

  onPeerDisconnected(from: Identity): void {
    this.log.onPeerDisconnected(from);
  }

  onDuplicateGone(from: Identity): void {
    this.log.onDuplicateGone(from);
  }

  isLeading(): boolean {
    return this.log.isLeading();
  }

  campaign(): void {
    this.log.campaign();
  }

  killRole(role: PaxosRole): void {
    this.log.killRole(role);
  }

  restoreRole(role: PaxosRole): void {
    this.log.restoreRole(role);
  }

  recoverLog(done: (error: Error | null) => void): void {
    this.log.recoverLog(done);
  }

  sendToHost(to: ReplicaId, topic: string, body: Uint8Array): boolean {
    return this.log.sendToHost(to, topic, body);
  }
}
