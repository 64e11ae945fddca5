/**
 * One replica of an application's state machine. This class plugs the machine into the replicated log (service.ts in
 * @kvd/log-core), takes the application's calls, and has the order of startup and shutdown.
 */
import type { Readable } from 'node:stream';
import {
  type ForwardedRequest,
  type LogHandle,
  type LogService,
  type ReplicaListeners,
  ReplicatedLog,
  type StateMachine,
} from '@kvd/log-core';
import type { Slot } from '@kvd/paxos';
import {
  type ErrorResponse,
  IDEMPOTENCY_TTL_MS,
  KvdError,
  type MembersRequest,
  type MembersResponse,
  messageOf,
  withCause,
} from '@kvd/protocol';
import { decodeEvents, type EncodedEvents } from '@kvd/protocol/machine';
import type {
  AddMemberOptions,
  BackupOptions,
  CallOptions,
  CommandEvents,
  EntriesOptions,
  EventsOptions,
  LeaderTask,
  MachineStatus,
  ReadContext,
  SubmitOptions,
  UncertainLogEntry,
} from './api.js';
import { checkCallOptions } from './calls/call.js';
import { LeaderTasks } from './calls/leader-tasks.js';
import { MemberChanges } from './calls/member-changes.js';
import { StopNotices } from './calls/stop-notices.js';
import { SentGroups } from './calls/sent-groups.js';
import type { RemoteClient, Respond, SessionRequest } from './clients/client-submitter.js';
import { LogClock } from './log-clock.js';
import type { Machine } from './machine.js';
import { CHECK_THE_PROGRAM, MachineService, placeOf } from './machine-service.js';
import type { MachineOptions, MachinePorts, StateObserver } from './ports.js';
import { checkRecovered } from './recovery-check.js';
import { isCaughtUp, MachineRequest, sendRequest } from './requests.js';
import { checkMachine, MachineError } from './driver/machine-driver.js';
import { MachineState } from './state/machine-state.js';
import { newSessionId } from './deduplication/sessions.js';
import { machinePeerCodec, type Message, type Request } from './wire.js';
import { Waiters } from './waiting.js';

/** How long stop() waits for pending calls. */
const STOP_GRACE_MS = 1_000;
/** How long stop() waits for a snapshot without which the next start could not rebuild the state. */
const SAVE_STATE_MS_MAX = 60_000;
/** The log that is kept for lagging replicas. */
const RETENTION_BYTES = 64 * 1024 * 1024;

const storageError = (problem: string, cause: unknown): KvdError =>
  withCause(new KvdError('KVD_STORAGE', `${problem}: ${messageOf(cause)}`), cause);

export class MachineReplica<Command = unknown, Result = unknown> {
  /** For the host. */
  readonly log: ReplicatedLog;
  private readonly handle: LogHandle;
  readonly clock: LogClock;
  /** Null on a witness, and once the machine has failed or the replica is stopping, so that it is never called again. */
  service: MachineService | null;
  observer: StateObserver | null = null;
  private readonly leaderTasks: LeaderTasks;
  private readonly stopNotices: StopNotices;
  private readonly memberChanges: MemberChanges;
  private readonly unrepaired: Record<'log' | 'index', string | null> = { log: null, index: null };
  private hasStarted = false;
  private failure: KvdError | null = null;
  private stopping: { readonly reason: Error | undefined; readonly done: Promise<void> } | null = null;
  /** What start() and stop() wait for. The conditions are checked whenever the main loop resumes the service. A failure ends the waits. */
  private readonly waiters = new Waiters();

  /** Loads the latest snapshot. It fails as soon as `signal` fires. */
  static async open<Command, Result>(
    machine: Machine<Command, Result>,
    options: MachineOptions,
    ports: MachinePorts,
    signal?: AbortSignal,
  ): Promise<MachineReplica<Command, Result>> {
    checkMachine(machine);
    const sent = new SentGroups(newSessionId(ports.random));
    if (ports.witnessState !== undefined)
      return new MachineReplica(null, sent, ports.witnessState, options, ports);
    const state = new MachineState(
      machine,
      options,
      ports,
      sent,
      () => replica.handle.slots,
      async (index) => replica.service?.agreement.settle(index),
      (error) => replica.fail(error),
    );
    const cancel = (): void => {
      void state.close();
      state.driver.abandoned.abort();
    };
    signal?.addEventListener('abort', cancel);
    try {
      signal?.throwIfAborted();
      await state.open();
      // Without the log that it came from, nothing shows that the machine's state is a part of the cluster's lineage.
      if (options.hasLostLog === true && state.driver.index > 0) await state.driver.discard();
    } catch (error) {
      const isAboutMachine =
        error instanceof MachineError || (error instanceof KvdError && error.code === 'KVD_BAD_REQUEST');
      throw isAboutMachine ? error : storageError('the snapshot cannot be read', error);
    } finally {
      signal?.removeEventListener('abort', cancel);
    }
    const replica: MachineReplica<Command, Result> = new MachineReplica(state, sent, state, options, ports);
    return replica;
  }

  private constructor(
    readonly state: MachineState | null,
    sent: SentGroups,
    port: StateMachine,
    options: MachineOptions,
    private readonly ports: MachinePorts,
  ) {
    this.log = new ReplicatedLog(
      {
        retentionBytes: RETENTION_BYTES,
        ...options,
        witness: state === null,
        snapshotIntervalMs: Number.POSITIVE_INFINITY,
      },
      { ...ports, state: port, listeners: this.createListeners() },
      this.createService(),
    );
    this.handle = this.log.handle;
    const whyNotReady = (): string => this.log.status().whyNotReady ?? '';
    this.stopNotices = new StopNotices(this.log);
    this.memberChanges = new MemberChanges(this.handle, ports.steadyMs, this.stopNotices, whyNotReady);
    this.clock = new LogClock(this.log, ports, () => state?.metadata.head.timeMs ?? 0);
    this.service =
      state &&
      new MachineService({
        log: this.handle,
        state,
        sent,
        clock: this.clock,
        whyNotReady,
        observer: () => this.observer,
        onUnrepairedIndex: (message) => this.onUnrepaired('index', message),
        fail: (error) => this.fail(error),
      });
    this.leaderTasks = new LeaderTasks(ports, () => this.service?.leaderTerm ?? 0);
  }

  private createListeners(): ReplicaListeners {
    const { listeners } = this.ports;
    return {
      ...listeners,
      onFailure: (failure) => {
        if (failure.kind === 'removed') this.memberChanges.onRemoved();
        if (!this.hasStarted && 'error' in failure && this.handle.trust.divergence === null)
          this.fail(storageError('the log cannot be replayed', failure.error));
        listeners?.onFailure?.(failure);
      },
      onHostMessage: (from, topic, body) => {
        this.clock.onHostMessage(from, topic, body);
        this.stopNotices.onHostMessage(from, topic, body);
        listeners?.onHostMessage?.(from, topic, body);
      },
      onUnrepairedDamage: (message) => this.onUnrepaired('log', message),
      onInternalError: (error) => this.fail(withCause(new KvdError('KVD_INTERNAL', messageOf(error)), error)),
    };
  }

  private onUnrepaired(part: 'log' | 'index', message: string | null): void {
    const { unrepaired } = this;
    unrepaired[part] = message;
    this.ports.listeners?.onUnrepairedDamage?.(message ?? unrepaired.log ?? unrepaired.index);
  }

  private createService(): LogService {
    return {
      codec: machinePeerCodec,
      onForwarded: (_from, { forwardId, request }: ForwardedRequest<Request>, sink) => {
        const { requests } = this.handle;
        requests.add(new MachineRequest(sink, forwardId, request, true, requests.outstanding));
      },
      handleAsLeader: (pending: MachineRequest) => {
        const { request } = pending;
        if (request.type !== 'mutate') this.handle.requests.confirm(pending);
        else if (pending.changesSettings || this.service?.holdsCommands === false)
          this.handle.requests.propose(pending, request.command);
        else this.handle.requests.postpone(pending);
      },
      serve: (pending: MachineRequest, slot) => {
        if (pending.request.type === 'members')
          this.handle.cluster.handleMembersRequest(pending, pending.request);
        else pending.reply({ type: 'read-index', slot });
      },
      batchTimeMs: () => (this.clock.isReady ? this.clock.nowMs() : null),
      hints: {
        howToAdd: `call addMember(${this.ports.log.recovered.identity.replicaId}) at a member`,
        howToStart: () => 'open it with the option join',
        howToRecover:
          'close the log, and restore a backup with restoreLog(). replayLog() makes one of all that precedes the damage',
        readmitCommand: 'an operator to readmit it',
        siteOption: 'the option site',
        mayForce: false,
      },
      onTick: () => {
        this.clock.tick();
        this.stopNotices.tick();
        this.memberChanges.tick();
        this.service?.onTick();
      },
      resumeQueuedWork: () => {
        this.service?.resumeQueuedWork();
        this.leaderTasks.waiters.check();
        if (this.waiters.all.length > 0) this.waiters.check();
      },
      onApplied: (entry) => {
        this.service?.submitter.onApplied();
        this.ports.onApplied?.(entry);
      },
      onStateReplaced: () => this.service?.onStateReplaced(),
      onStateDistrusted: (_reason, divergence) => {
        if (divergence !== undefined) this.service?.onDiverged(divergence);
      },
      describeDivergence: (divergence) =>
        `the same commands have left it in another state than the majority ${placeOf(divergence)}. ${CHECK_THE_PROGRAM}`,
      whyNotReady: () =>
        this.state?.isFounded === false && this.handle.cluster.members.length > 1
          ? 'the founders have not agreed on the initial state yet, which takes a majority of those with a machine'
          : '',
      slotUrgency: () => (this.waiters.all.length > 0 || this.service?.awaitsSlots ? 'apply' : 'none'),
      retainFrom: () =>
        Math.min(
          this.state !== null && this.state.retainBytes > 0
            ? this.state.commands.slotOfLast(this.state.retainBytes)
            : Number.POSITIVE_INFINITY,
          this.ports.retainFrom?.() ?? Number.POSITIVE_INFINITY,
        ),
      mayFetchSnapshot: () => this.state?.guard.awaitsReadIndex !== true && !this.mayHoldOnlyCopy,
      onSnapshotWanted: () => {
        if (this.state !== null) this.state.schedule.isWanted = true;
      },
      scrub: (afterSlot, done) =>
        this.service === null ? done(true) : void this.service.scrubber.step(afterSlot).then(done),
      onPeerMessage: (from, message: Message) => this.service?.onPeerMessage(from, message),
    };
  }

  /** Only a leader shows that the cluster still has what it acknowledged. Until then, a restore might destroy that. */
  private get mayHoldOnlyCopy(): boolean {
    const { state, handle } = this;
    return state?.options.hasLostLog === true && state.isRestoring && handle.leadership.leader === 0;
  }

  /** Starts the log, and replays it. That needs neither ticks nor peers. If it fails, the host must call stop(). */
  async start(): Promise<void> {
    const { log, handle, state } = this;
    const { chosenThrough } = this.ports.log.recovered;
    log.start();
    // A state that has diverged is replaced, and not replayed.
    const needsReplay = (): boolean => handle.trust.divergence === null && !handle.serving.isStateBehindLog;
    await this.waiters.until(() => state === null || state.appliedThrough >= chosenThrough || !needsReplay());
    if (this.failure !== null) throw this.failure;
    if (state !== null && handle.trust.divergence === null) checkRecovered(handle, state);
    // A reader finds out if that has failed.
    await state?.commands.settle().catch(() => undefined);
    this.hasStarted = true;
  }

  // The application's calls

  submit(command: Command, options?: SubmitOptions): Promise<Result> {
    try {
      return this.requireService().submitter.submit(command, options) as Promise<Result>;
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  read<T>(reader: (context: ReadContext) => T, options?: CallOptions): Promise<Awaited<T>> {
    return this.call(() => this.requireService().reader.read(reader, options) as Promise<Awaited<T>>);
  }

  async *entries(options: EntriesOptions<boolean> = {}): AsyncGenerator<UncertainLogEntry<Command>> {
    yield* this.requireService().entries.entries(options, () => this.checkOpen()) as AsyncGenerator<
      UncertainLogEntry<Command>
    >;
  }

  async *events(options: EventsOptions = {}): AsyncGenerator<CommandEvents> {
    for await (const commands of this.encodedEvents(options))
      for (const command of commands) {
        this.checkOpen();
        if (options.signal?.aborted === true) checkCallOptions('events()', { signal: options.signal });
        yield decodeEvents(command);
      }
  }

  /** Yields the commands that are at hand together. Readers share their bytes. */
  async *encodedEvents(options: EventsOptions): AsyncGenerator<readonly EncodedEvents[]> {
    yield* this.requireService().events.read(options, () => this.checkOpen());
  }

  /** Takes a request of a remote client. @throws KvdError, in which case `respond` is not called */
  serveClient(client: RemoteClient, request: SessionRequest, respond: Respond): void {
    this.handle.loop.drainAtEndOfTurn();
    this.requireService().clients.serve(client, request, respond);
  }

  /** True if a remote client should send its calls here. */
  get servesClients(): boolean {
    return this.stopping === null && this.service !== null && isCaughtUp(this.handle);
  }

  /** @throws KvdError */
  whileLeader(task: LeaderTask): () => void {
    this.checkOpen();
    return this.leaderTasks.add(task);
  }

  backup(options?: BackupOptions): Promise<Readable> {
    return this.call(() => this.requireService().backups.begin(options));
  }

  addMember(replicaId: number, options?: AddMemberOptions): Promise<void> {
    return this.call(() => this.memberChanges.add(replicaId, options));
  }

  removeMember(replicaId: number, options?: CallOptions): Promise<void> {
    return this.call(() =>
      this.memberChanges.begin('removeMember()', { type: 'remove', replicaId }, options),
    );
  }

  transferLeadership(replicaId: number, options?: CallOptions): Promise<void> {
    return this.call(() =>
      this.memberChanges.begin('transferLeadership()', { type: 'move-leader', replicaId }, options),
    );
  }

  /**
   * Why this replica's log may not be archived now, or null.
   *
   * Rule: only a lineage that the other replicas have confirmed is archived (S12).
   * Why: a replica that was restored from another cluster's files has chosen slots that are not this cluster's.
   */
  get whyNotArchivable(): string | null {
    const { trust } = this.handle;
    if (this.state === null) return 'a witness keeps no state';
    if (this.service === null) return 'this replica is stopping';
    if (!trust.mayShareLog) return "the other replicas have not confirmed this replica's history";
    return trust.refusal?.message ?? null;
  }

  /** The last slot that is applied, and whose record no peer is being asked for (recordsOf()). 0 on a witness, and once the log is closed. */
  get recordedThrough(): Slot {
    return Math.min(this.state?.appliedThrough ?? 0, this.service?.indexRepairer.settledThrough ?? 0);
  }

  /**
   * The encoded record of each of these slots that has commands and is indexed. An archive keeps it beside the slot, because it
   * says which commands were rejected. @throws if the disk fails
   */
  async recordsOf(fromSlot: Slot, throughSlot: Slot): Promise<ReadonlyMap<Slot, Uint8Array>> {
    return this.service?.archive.read(fromSlot, throughSlot) ?? new Map();
  }

  /** Sends one membership request of any kind. */
  requestMembers(request: MembersRequest, done: (response: MembersResponse | ErrorResponse) => void): void {
    sendRequest(this.handle, request, (response) => done(response as MembersResponse | ErrorResponse));
    this.handle.loop.drainAtEndOfTurn();
  }

  /** Never runs the main loop at once, so the state does not change in the middle of the application's code. */
  private call<T>(begin: () => Promise<T>): Promise<T> {
    try {
      this.checkOpen();
      this.handle.loop.drainAtEndOfTurn();
      return begin();
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  private checkOpen(): void {
    if (this.stopping !== null || this.failure !== null)
      throw withCause(new KvdError('KVD_CLOSED', `${this.whyClosed}; nothing was done`), this.closeReason);
  }

  private requireService(): MachineService {
    if (this.service !== null && this.stopping === null) return this.service;
    this.checkOpen();
    throw new KvdError(
      'KVD_BAD_REQUEST',
      'a witness keeps no state; submit, read and back up at another replica',
    );
  }

  get isLeader(): boolean {
    return this.stopping === null && this.failure === null && this.handle.leadership.isLeading;
  }

  status(): MachineStatus {
    const status = this.log.status();
    const { id, clusterId, role, reason, leader, ready, catchingUp = '', members } = status;
    const { service } = this;
    return {
      id,
      clusterId,
      role,
      reason:
        this.closeReason?.message ??
        status.whyNotReady ??
        (reason || catchingUp || (service?.pendingUpgrade ?? '')),
      leader,
      ready: ready && catchingUp === '' && this.failure === null,
      index: this.state?.index ?? 0,
      firstIndex: (this.state?.metadata.jumps.positionAt(this.state.commands.firstIndex - 1) ?? 0) + 1,
      snapshotIndex: this.state?.snapshots.latest?.head.index ?? 0,
      snapshotError: this.state?.writer.error ?? '',
      version: this.state?.version ?? 0,
      idRetentionMs: this.state?.metadata.ids.retentionMs ?? IDEMPOTENCY_TTL_MS,
      pendingCommands: service?.submitter.pendingCommands ?? 0,
      members: members.map((member) => ({
        id: member.id,
        address: member.address,
        role: member.role,
        connected: member.connected,
        version: member.connected && service !== null ? service.versions.newestOf(member) : null,
        lagCommands: this.ports.lagOf?.(member.id) ?? null,
      })),
    };
  }

  // Shutdown

  /**
   * The host keeps ticking until it resolves. The machine is not called afterward. `onStateSaved` is called once no
   * snapshot is needed any more, so that one which is running may be abandoned.
   */
  stop(reason?: Error, onStateSaved: () => void = () => undefined): Promise<void> {
    if (this.stopping === null && reason !== undefined) this.stopNotices.send(reason);
    this.stopping ??= { reason, done: this.shutDown(reason === undefined && this.hasStarted, onStateSaved) };
    return this.stopping.done;
  }

  private async shutDown(isGraceful: boolean, onStateSaved: () => void): Promise<void> {
    const { log, ports } = this;
    const { loop, leadership, slots } = this.handle;
    this.leaderTasks.waiters.close();
    if (isGraceful && this.state !== null) await this.saveStateIfNeeded(this.state);
    onStateSaved();
    const waitBriefly = (isDone: () => boolean): Promise<void> => {
      const deadlineMs = ports.steadyMs() + STOP_GRACE_MS;
      loop.drainAtEndOfTurn();
      return this.waiters.until(() => !isGraceful || isDone() || ports.steadyMs() >= deadlineMs);
    };
    // A follower learns only later that a command is committed. Its directory could not show that command, nor its outcome.
    const { acceptedThrough } = slots;
    const isUpToDate = (): boolean =>
      this.state === null || this.state.appliedThrough >= acceptedThrough || !isCaughtUp(this.handle);
    await waitBriefly(() => (!this.service?.hasPendingCalls && isUpToDate()) || leadership.leader === 0);
    if (isGraceful) slots.announceChosenThrough();
    if (isGraceful && this.service !== null) await waitBriefly(this.service.beginSettling());
    this.releaseMachine();
    if (isGraceful) slots.announceChosenThrough();
    // The next start recovers all that was applied, even without a quorum.
    const { chosenThrough } = slots;
    if (isGraceful) slots.persistChosenThrough();
    await waitBriefly(() => slots.durableChosenThrough >= chosenThrough || slots.hasFailed);
    await new Promise<void>((resolve) => log.stop(resolve, 'fail-requests'));
    await this.state?.close();
  }

  /** If the snapshot is lost, or a command after it is damaged, the state in memory may be the only copy. */
  private async saveStateIfNeeded(state: MachineState): Promise<void> {
    const { loop, slots, serving, trust, state: logState } = this.handle;
    await state.snapshots.checkExists();
    const isNeeded = (): boolean =>
      (state.snapshots.isLost || slots.damagedThrough > state.durableThrough) &&
      state.appliedThrough > state.durableThrough &&
      state.mayCapture &&
      !serving.isStateBehindLog &&
      trust.refusal === null &&
      !slots.hasFailed;
    if (!isNeeded()) return;
    const deadlineMs = this.ports.steadyMs() + SAVE_STATE_MS_MAX;
    state.schedule.tryNow();
    loop.drainAtEndOfTurn();
    await this.waiters.until(() => {
      if (!isNeeded() || state.schedule.hasFailed || this.ports.steadyMs() >= deadlineMs) return true;
      // A snapshot that was already being written may end before the damage.
      if (!logState.isTakingSnapshot) state.schedule.tryNow();
      return false;
    });
  }

  private fail(error: KvdError): void {
    if (this.failure !== null) return;
    this.failure = error;
    this.releaseMachine();
    this.waiters.close();
    if (this.hasStarted) this.ports.onMachineFailure(error);
  }

  /** From now on, nothing is applied, read or captured: after a failure, the machine may be half changed. */
  private releaseMachine(): void {
    const { whyClosed, closeReason } = this;
    for (const call of this.memberChanges.calls) call.giveUp('KVD_CLOSED', whyClosed, closeReason);
    this.service?.close(whyClosed, closeReason);
    this.service = null;
    this.leaderTasks.waiters.close();
    this.handle.state.stopApplying();
    void this.state?.close();
  }

  private get closeReason(): Error | undefined {
    return this.failure ?? this.stopping?.reason;
  }

  private get whyClosed(): string {
    return this.closeReason === undefined
      ? 'the log is closed'
      : `the replica has stopped (${this.closeReason.message})`;
  }
}
