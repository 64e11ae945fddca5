/**
 * One simulated machine of the cluster: its disk, its clock, and its process, which runs the production log
 * on the production stores. Starts, stops, kills and pauses the process, and restarts it after it exits, as a
 * supervisor would. A subclass supplies the service that runs on the log.
 *
 * `world` is the rest of the simulation. `world.plan` holds the run's settings. `world.protocol` and
 * `world.rollbacks` are invariant checkers, which this class informs of what the process does. `world.overrides` are
 * patches with which a test plants a deliberate bug. `world.guard()` turns an exception into a failed run.
 * `world.awaitAsyncWork()` makes the simulator let pending promises run before its next event.
 */
import type { Identity, ReplicaId } from '@kvd/paxos';
import { CLUSTER_VERSION, CLUSTER_VERSION_MIN } from '@kvd/store-protocol';
import type { LogOptions, LogPorts, ReplicatedLog, StateMachine, TransportHandler } from '@kvd/log-core';
import type { ReplicaPorts } from '@kvd/store-service';
import type { LogDirectory, LogDirectoryOptions } from '@kvd/log-directory';
import { DirectoryError, type Schedule } from '@kvd/storage';
import type { MemoryProcessPorts } from '@kvd/data-directory';
import { checkWakeUps } from '../checkers/missed-wake-ups.js';
import { checkSentFrame } from '../checkers/sent-frames.js';
import { safety } from '../checkers/violation.js';
import { Dialer } from '../network/dialer.js';
import type { NetworkNode } from '../network/network-node.js';
import { writeWithoutWal } from '../bugs/wal-bugs.js';
import type { OverrideContext } from '../overrides.js';
import type { CrashTrigger, WritesAtCrash } from '../plan/plan.js';
import { wallClockMsAt } from '../run/clock.js';
import { describeFrame } from '../run/describe.js';
import { EVENT_KIND } from '../run/event-log.js';
import { Random } from '../run/random.js';
import { DiskLoss } from './disk-loss.js';
import { VirtualDisk } from './disk.js';
import { addressOf } from './founding.js';
import { Inbox } from './inbox.js';
import { observeLog, type StorageProcess } from './observed-storage.js';
import type { Urgency } from '../network/network.js';
import { batchesReplication, coreFactory, replicaOptions, startsOldRelease } from './replica-options.js';
import { SimStorageGuard } from './storage-guard.js';
import type { LogContext } from './machine-context.js';

const RESTART_MS = 400;
/** A process that has not finished a graceful stop after this long is killed. */
const STOP_TIMEOUT_MS = 2000;
/** A process's steady clock starts at an arbitrary reading below this. */
const STEADY_ORIGIN_MS_MAX = 1_000_000_000;
/** The probability that a directory verification is aborted for a reason unrelated to the disk. */
const VERIFICATION_ABORT_PROBABILITY = 0.1;
/** A value for the boolean parameter of recordDiskLoss(). */
const UNDETECTABLE = true;

export type HostPhase = 'down' | 'opening' | 'up';

/** What a starting process opens its directory with. */
export interface DirectoryAccess {
  readonly options: LogDirectoryOptions & { readonly newIncarnation: () => string };
  /** A schedule is the function through which a store submits its reads and writes to the simulated disk. */
  readonly schedule: Schedule;
  readonly stateSchedule: Schedule;
  readonly ports: MemoryProcessPorts;
}

/** The inputs of a running service. */
export interface RunningService {
  readonly log: ReplicatedLog;
  readonly handler: TransportHandler;
  tick(wallMs: number): void;
  stop(done: () => void): void;
}

export abstract class LogHost<Context extends LogContext = LogContext> implements NetworkNode {
  address: string;
  readonly disk: VirtualDisk;
  phase: HostPhase = 'down';
  /** The replica id and the incarnation (the id of the data directory). Null until the first start. */
  identity: Identity | null = null;
  state: StateMachine | null = null;
  private service: RunningService | null = null;
  /**
   * Incremented whenever a process starts or ends. Callbacks capture it, and do nothing if it has changed, because
   * their process is gone.
   */
  processNumber = 0;
  /**
   * True if this machine should run a replica: it is an initial member, or a spare that was started in order to join.
   */
  isInstalled: boolean;
  /** True if the replica was notified of its removal from the cluster, and has stopped. */
  isRemoved = false;
  /** The error of the machine's wall clock, which clock-jump faults change. */
  wallOffsetMs = 0;
  /** The rate of its clock. At 2, it ticks twice as often. */
  clockRate = 1;
  /** Number of faults that keep the machine down. */
  downFaults = 0;
  protected readonly random: Random;
  /** The random stream that decides the outcome of directory verifications. */
  private readonly verificationRandom: Random;
  /** Delivers events to the process, and queues them while it is paused. */
  private readonly inbox = new Inbox((event) => this.runEvent(event));
  private crashTrigger: { ioKind: CrashTrigger['ioKind']; count: number; fire: () => void } | null = null;
  /**
   * True if the process died in the middle of an event. Whatever it does for the rest of that event has no external
   * effect.
   */
  protected isDying = false;
  /** The number of asynchronous operations in progress, such as opening the data directory. */
  private asyncWorkCount = 0;
  clusterId = '';
  /** The highest cluster version (feature level) that the simulated release supports (WIRE.md). */
  supportedVersion = CLUSTER_VERSION;
  /** The cluster version in force, as last reported by the replica. Peers that do not support it are refused. */
  private clusterVersion = 0;
  /** The set of peers to which the process opens connections. */
  private readonly dialer: Dialer;
  /** True if it joins an existing cluster instead of bootstrapping one. */
  private isJoining: boolean;
  private candidateAddresses: readonly string[] = [];
  /** Tracks whether this machine's disk counts as lost. */
  private readonly loss = new DiskLoss();
  private readonly onWrite = (): void => this.advanceCrashTrigger('write');

  constructor(
    readonly id: ReplicaId,
    protected readonly world: Context,
    /** The machine's number. It differs from the replica id when two machines have the same replica id. */
    readonly number: number = id,
  ) {
    this.address = addressOf(number);
    this.isInstalled = id <= world.plan.replicas && number === id;
    this.isJoining = id > world.plan.replicas;
    this.dialer = new Dialer(() => world.machines);
    this.random = world.random.fork(`host ${number}`);
    this.verificationRandom = new Random(world.plan.seed, `checks ${number}`);
    this.disk = new VirtualDisk(world.clock, this.random.fork('disk'), world.plan, (run) => {
      if (this.asyncWorkCount > 0) world.awaitAsyncWork();
      this.deliver(run);
    });
    this.clockRate = world.plan.clockRates[id - 1] ?? 1;
  }

  /** Opens the data directory and starts the service. It ends with a call of onUp() or onStartRefused(). */
  protected abstract launch(access: DirectoryAccess): void;

  /** Null unless the process is up. */
  get log(): ReplicatedLog | null {
    return this.service?.log ?? null;
  }

  get isWitness(): boolean {
    return this.world.plan.witnesses.includes(this.id);
  }

  get holdsUpgrade(): boolean {
    return this.world.plan.holdsUpgrade === true && this.supportedVersion === CLUSTER_VERSION;
  }

  siteDelayMs(other: NetworkNode): number {
    const { sites } = this.world.plan;
    if (sites === undefined) return 0;
    const { placement, roundTripsMs } = sites;
    return (roundTripsMs[placement[this.id - 1] ?? 0]?.[placement[other.id - 1] ?? 0] ?? 0) / 2;
  }

  dials(other: NetworkNode): boolean {
    return this.dialer.dials(other);
  }

  // The disk

  /** Starts the machine with the current contents of its disk. */
  install(): void {
    this.isInstalled = true;
    this.isRemoved = false;
    this.start();
  }

  /** Wipes the disk, so that the replica rejoins with an empty one. */
  replaceDisk(): void {
    this.crash();
    this.disk.wipe();
    this.enableJoinMode();
    this.recordDiskLoss(UNDETECTABLE);
  }

  /**
   * Changes the address on which the next process listens. `candidateAddresses` lists the addresses at which replicas
   * may now be found.
   */
  move(address: string, candidateAddresses: readonly string[]): void {
    this.address = address;
    this.candidateAddresses = candidateAddresses;
  }

  /** Makes all later processes start in join mode. */
  enableJoinMode(): void {
    this.isJoining = true;
  }

  /**
   * Records that a fault destroyed or damaged the disk, without changing the disk itself. If `isUndetectable` is true,
   * no startup check can detect the loss.
   */
  recordDiskLoss(isUndetectable: boolean): void {
    const { processNumber, identity, world } = this;
    if (identity === null) return;
    this.loss.record(
      identity,
      processNumber,
      world.protocol.directories.recordOf(identity).chosenThrough,
      isUndetectable,
    );
  }

  get isDiskLost(): boolean {
    this.clearLossIfRepaired();
    return this.loss.affects(this.identity);
  }

  get isUp(): boolean {
    return this.phase === 'up';
  }

  // The process

  start(): void {
    if (this.phase !== 'down' || this.downFaults > 0 || !this.isInstalled || this.isRemoved) return;
    const { world, id } = this;
    this.processNumber += 1;
    this.supportedVersion = startsOldRelease(world.plan, id, world.clock.nowMs)
      ? CLUSTER_VERSION_MIN
      : CLUSTER_VERSION;
    this.phase = 'opening';
    this.isDying = false;
    world.eventLog.mark(EVENT_KIND.start, id, this.processNumber);
    world.eventLog.trace(id, () => 'starts');
    this.launch(this.createDirectoryAccess());
  }

  private createDirectoryAccess(): DirectoryAccess {
    const { world, id, processNumber } = this;
    const schedule = this.disk.newSchedule(this.onWrite);
    const stateSchedule = world.plan.hasSeparateWriteQueues
      ? this.disk.stateSchedule(this.onWrite)
      : schedule;
    // The list of initial members, with which the replica bootstraps the cluster.
    const initialCluster = this.isJoining ? '' : world.initialMembers.list;
    const options = {
      replicaId: id,
      initialCluster,
      witness: this.isWitness,
      newIncarnation: () => this.random.identifier(),
    };
    const ports: MemoryProcessPorts = {
      after: (delayMs, task) =>
        world.clock.after(delayMs, () => {
          if (processNumber !== this.processNumber) return;
          world.awaitAsyncWork();
          this.deliver(task);
        }),
      shouldKillCheck: () => this.verificationRandom.chance(VERIFICATION_ABORT_PROBABILITY),
    };
    return { options, schedule, stateSchedule, ports };
  }

  /** Waits for an asynchronous step of the startup, and then continues, unless the process has ended meanwhile. */
  protected afterStartupStep<T>(step: Promise<T>, next: (result: T) => void): void {
    const { world, processNumber } = this;
    this.asyncWorkCount += 1;
    world.awaitAsyncWork();
    step.then(
      (result) => {
        if (processNumber !== this.processNumber) return;
        this.asyncWorkCount -= 1;
        world.guard(() => next(result));
      },
      (error: unknown) => {
        if (processNumber !== this.processNumber) return;
        this.asyncWorkCount -= 1;
        world.guard(() => this.onStartRefused(error));
      },
    );
  }

  /**
   * Kills the process at once. `writes` says which writes in flight still reach the disk. With `ackFileLags`, the file
   * that records the last acknowledged log write reverts to an older version, as in a power failure.
   */
  crash(writes: WritesAtCrash = 'lost', ackFileLags = false): void {
    if (this.phase === 'down') return;
    this.isDying = true;
    const persisted = this.disk.crash(writes, ackFileLags);
    this.world.eventLog.trace(
      this.id,
      () => `crashes; ${persisted} of the writes in flight reached the disk`,
    );
    this.onProcessEnded();
  }

  /** Stops the process gracefully, as SIGTERM does: it transfers leadership, flushes and exits. */
  stop(): void {
    const { service, processNumber } = this;
    if (service === null || this.inbox.isPaused) {
      this.crash();
      return;
    }
    const killIfRunning = (): void => {
      if (processNumber === this.processNumber && this.phase === 'up') this.crash();
    };
    this.world.clock.after(STOP_TIMEOUT_MS, killIfRunning);
    service.stop(() => this.world.clock.after(0, killIfRunning));
  }

  pause(): void {
    if (this.phase !== 'down') this.inbox.isPaused = true;
  }

  resume(): void {
    const { processNumber, inbox } = this;
    if (!inbox.isPaused) return;
    if (this.asyncWorkCount > 0) this.world.awaitAsyncWork();
    inbox.resume(() => processNumber === this.processNumber);
  }

  /** Schedules a crash for the process's `trigger.count`th send or write from now. `fire` performs the crash. */
  armCrashTrigger(trigger: CrashTrigger, fire: () => void): void {
    if (this.phase !== 'down') this.crashTrigger = { ...trigger, fire };
  }

  /** A trigger that has fired between two events stays armed, because the process already sends nothing. */
  disarmCrashTrigger(): void {
    if (!this.isDying) this.crashTrigger = null;
  }

  /** Makes the state diverge from the other replicas', if the service can repair that. */
  diverge(): void {}

  // Events delivered to the process

  deliver(run: () => void): void {
    if (this.phase !== 'down') this.inbox.deliver(run);
  }

  onFrame(from: Identity, bytes: Uint8Array): void {
    const { service, world } = this;
    if (service === null) return;
    world.eventLog.recording?.onArrival(this.number, bytes);
    world.eventLog.trace(
      this.id,
      () => `receives from ${from.replicaId}: ${describeFrame(world.codec, bytes)}`,
    );
    world.rollbacks.onFrame(this, from, bytes);
    service.handler.onPeerFrame(from, bytes);
  }

  onConnected(from: Identity, address: string): void {
    const other = this.world.machines.find(({ identity }) => identity?.incarnation === from.incarnation);
    this.service?.handler.onPeerConnected(
      from,
      address,
      other?.clusterId ?? '',
      other?.supportedVersion ?? CLUSTER_VERSION,
      other?.holdsUpgrade,
    );
  }

  onDisconnected(from: Identity): void {
    this.service?.handler.onPeerDisconnected(from);
  }

  accepts(other: NetworkNode): boolean {
    const isSameCluster =
      other.clusterId === '' || this.clusterId === '' || other.clusterId === this.clusterId;
    return this.isUp && isSameCluster && other.supportedVersion >= this.clusterVersion;
  }

  /** Runs one event of the process, then kills the process if its crash trigger fired during the event. */
  private runEvent(task: () => void): void {
    const { processNumber } = this;
    this.world.guard(task);
    if (this.isDying && processNumber === this.processNumber && this.phase !== 'down')
      this.crashTrigger?.fire();
  }

  private advanceCrashTrigger(ioKind: CrashTrigger['ioKind']): void {
    const { crashTrigger: trigger } = this;
    if (trigger === null || trigger.ioKind !== ioKind || this.isDying) return;
    trigger.count -= 1;
    if (trigger.count <= 0) this.isDying = true;
  }

  /** Takes the identity of the opened directory. */
  protected adopt(opened: LogDirectory): void {
    this.identity = opened.identity;
    this.clusterId = opened.clusterId;
    if (opened.isNew) this.disk.onFormatted();
    this.checkOpenedDirectory(opened);
  }

  /** Returns what a log on this directory is created with, with the invariant checkers and overrides attached. */
  protected prepareLog(opened: LogDirectory): {
    readonly options: LogOptions;
    readonly ports: Omit<LogPorts, 'state'> & Pick<ReplicaPorts, 'recorder'>;
  } {
    const { world } = this;
    const { overrides } = world;
    const options = this.createLogOptions(opened);
    this.dialer.set(options.initialMembers ?? options.seedPeers ?? []);
    observeLog(opened.log, opened.identity, this.storageProcess(), world);
    if (overrides.skipsBackgroundWork === true) writeWithoutWal(opened.log);
    overrides.log?.(opened.log, this.overrideContext());
    return { options, ports: this.createLogPorts(opened, this.createStorageGuard(opened)) };
  }

  /** Connects a service that has started to the network and the timer. */
  protected onUp(opened: LogDirectory, service: RunningService): void {
    const { world, id } = this;
    this.phase = 'up';
    this.service = service;
    checkWakeUps(service.log, world.clock, (violation) =>
      world.guard(() => {
        if (!this.isDying) throw violation;
      }),
    );
    world.eventLog.trace(
      id,
      () =>
        `is up: ${opened.isNew ? 'a new directory' : 'its existing directory'}, incarnation ${opened.identity.incarnation.slice(0, 8)}`,
    );
    world.network.onNodeUp(this);
    this.scheduleTick(this.processNumber, this.random.between(0, world.plan.tickMs));
  }

  /** Fails the run if an intact disk was reported as damaged, and shows the recovered log to the invariant checkers. */
  private checkOpenedDirectory(opened: LogDirectory): void {
    const { world, id } = this;
    for (const notice of opened.repairNotices) {
      world.eventLog.trace(id, () => `quarantined: ${notice}`);
      if (world.bitRot.isPlanned)
        throw safety('L9', `replica ${id} has lost its vote because of damaged history: ${notice}`);
      if (!this.disk.isTampered)
        throw safety('false-alarm', `damage was reported on an intact disk: ${notice}`);
    }
    const { recovered } = opened.log;
    world.protocol.onOpened(recovered);
    world.rollbacks.onOpened(
      opened.identity,
      recovered.writeNumber,
      world.machines.filter((host) => host.isUp),
    );
  }

  private createLogOptions(opened: LogDirectory): LogOptions {
    const { world, id } = this;
    const { address, isJoining: joins, isWitness, supportedVersion, holdsUpgrade } = this;
    // Whether this directory may take part in bootstrapping. It may not after a damaged directory was quarantined.
    const { mayBootstrap } = opened;
    const newClusterId = this.random.identifier();
    return {
      ...replicaOptions(world, {
        id,
        address,
        joins,
        isWitness,
        supportedVersion,
        holdsUpgrade,
        mayBootstrap,
        newClusterId,
      }),
      // After the machines have changed addresses, exercise both ways to find peers: replicas with even ids are given
      // each peer's address, the others only a list of addresses to try.
      ...(this.candidateAddresses.length > 0 &&
        (id % 2 === 0 ? { seedPeers: world.seedPeers } : { fallbackAddresses: this.candidateAddresses })),
    };
  }

  /** Connects the replica to its stores, and to the simulated network, clock and randomness. */
  private createLogPorts(
    opened: LogDirectory,
    storageGuard: SimStorageGuard,
  ): Omit<LogPorts, 'state'> & Pick<ReplicaPorts, 'recorder'> {
    const { world, id } = this;
    const { overrides } = world;
    return {
      log: opened.log,
      stateFlags: {
        has: (flag) => opened.stateFlags.has(flag),
        set: (flag, value) => {
          if (!this.isDying) opened.stateFlags.set(flag, value);
        },
      },
      transport: {
        send: (to, bytes) => this.send(to, bytes, 'normal'),
        sendDelayed: (to, bytes) =>
          this.send(to, bytes, batchesReplication(world.plan) ? 'delayed' : 'normal'),
        isBacklogged: (to) => this.isBacklogged(to),
        sendPriority: (to, bytes) => this.isBacklogged(to) && this.send(to, bytes, 'urgent'),
        peersWithPartialFrames: () => world.network.peersWithPartialFrames(this),
        setPeers: (peers) => {
          if (this.dialer.set(peers)) world.network.redial(this);
        },
        setCluster: (clusterId, clusterVersion) => {
          this.clusterId = clusterId;
          this.clusterVersion = clusterVersion;
        },
      },
      trace: { event: (level, name, fields) => this.onTrace(level, name, fields) },
      ...(world.eventLog.recording !== null && {
        recorder: world.eventLog.recording.recorderOf(id, () => this.isDying),
      }),
      random: this.random.fork(`life ${this.processNumber}`).next,
      endOfTurn: (task) => this.after(0, task),
      createCore: coreFactory(world.plan, overrides.core),
      listeners: {
        onCluster: (clusterId) => opened.setClusterId(clusterId),
        onFailure: (failure) => {
          if (!this.isDying) storageGuard.onFailure(failure);
        },
      },
    };
  }

  /**
   * Creates the steady clock of a process. It drifts like the machine's timers, runs on during a pause, and ignores
   * jumps of the wall clock. Each process has its own origin, so readings of two processes cannot be compared.
   */
  protected createSteadyClock(): () => number {
    const { clock, plan } = this.world;
    const random = new Random(plan.seed, `steady clock ${this.number} ${this.processNumber}`);
    const originMs = random.between(0, STEADY_ORIGIN_MS_MAX);
    return () => originMs + clock.nowMs * this.clockRate;
  }

  /** The view of this process that observeLog() needs. */
  private storageProcess(): StorageProcess {
    const { processNumber } = this;
    return {
      id: this.id,
      durableThrough: () => this.state?.durableThrough ?? 0,
      disk: this.disk,
      reloading: (isInProgress) => {
        if (isInProgress) this.world.awaitAsyncWork();
        if (processNumber === this.processNumber) this.asyncWorkCount += isInProgress ? 1 : -1;
      },
    };
  }

  private onTrace(level: string, name: string, fields: Readonly<Record<string, unknown>>): void {
    const { world, id } = this;
    if (name === 'log-damaged' && !this.disk.isTampered)
      world.guard(() => {
        throw safety(
          'false-alarm',
          `replica ${id} reported damage on an intact disk: ${String(fields['reason'])}`,
        );
      });
    // The command index and a divergence have oracles of their own.
    if (
      name === 'log-history-lost' &&
      this.log?.internals.repairer.isKnownDamaged(fields['slot'] as number) === true
    )
      world.guard(() => world.bitRot.onHistoryLost(this, fields['slot'] as number));
    if (name === 'leader' && fields['leading'] === true) world.onLeading(id);
    world.eventLog.trace(
      id,
      () => `${level === 'debug' ? '' : `${level} `}${name} ${JSON.stringify(fields)}`,
    );
  }

  /** Runs a callback in this process after a delay, unless the process has ended by then. */
  protected after(delayMs: number, run: () => void): void {
    const { processNumber } = this;
    this.world.clock.after(delayMs, () => {
      if (processNumber === this.processNumber) this.deliver(run);
    });
  }

  protected overrideContext(): OverrideContext {
    const { world } = this;
    return {
      id: this.id,
      identity: this.identity ?? { replicaId: this.id, incarnation: '' },
      after: (delayMs, run) => this.after(delayMs, run),
      now: () => world.clock.nowMs,
    };
  }

  /** Starts the timer of the process. Ticks that are due during a pause are skipped. */
  private scheduleTick(processNumber: number, afterMs: number, wasDoubleInterval = false): void {
    const { world } = this;
    world.clock.after(afterMs, () => {
      if (processNumber !== this.processNumber || this.phase === 'down') return;
      const { service } = this;
      const isIdle = service?.log.isIdle ?? false;
      if (!this.inbox.isPaused && service !== null) {
        const wallMs = wallClockMsAt(world.clock.nowMs, this.wallOffsetMs);
        for (let ticks = wasDoubleInterval && isIdle ? 2 : 1; ticks > 0; ticks -= 1)
          this.runEvent(() => service.tick(wallMs));
      }
      // Like the daemon's ticker (log/host/src/time/ticker.ts), wake an idle replica half as often. If it is still idle
      // then, the loop above gives it two ticks.
      this.scheduleTick(processNumber, ((isIdle ? 2 : 1) * world.plan.tickMs) / this.clockRate, isIdle);
    });
  }

  private isBacklogged(to: ReplicaId): boolean {
    const peer = this.dialer.nodeOf(to);
    return peer !== undefined && this.world.network.isBacklogged(this, peer);
  }

  private send(to: ReplicaId, bytes: Uint8Array, urgency: Urgency): boolean {
    this.advanceCrashTrigger('send');
    const { world, identity, processNumber } = this;
    if (this.isDying || identity === null || this.phase === 'down') return false;
    checkSentFrame(world, { identity, processNumber }, bytes);
    world.eventLog.trace(this.id, () => `sends to ${to}: ${describeFrame(world.codec, bytes)}`);
    const peer = this.dialer.nodeOf(to);
    if (peer !== undefined) world.eventLog.recording?.onSend(this.id, to, peer.number, bytes);
    return peer !== undefined && world.network.send(this, peer, bytes, urgency);
  }

  /** Creates the component that reacts to storage failures and to the replica's removal, and may end the process. */
  private createStorageGuard(opened: LogDirectory): SimStorageGuard {
    const { processNumber, world, id } = this;
    return new SimStorageGuard({
      opened,
      replica: () => (this.isAlive(processNumber) ? this.log : null),
      after: (delayMs, run) => this.after(delayMs, run),
      log: (what) => world.eventLog.trace(id, () => what),
      exit: (reason) => this.exit(processNumber, reason),
      onRemoved: () => {
        // In the other 30% of cases, the process dies before it has recorded its removal, and is restarted.
        this.isRemoved = this.random.chance(0.7);
        return this.isRemoved;
      },
    });
  }

  protected isAlive(processNumber: number): boolean {
    return processNumber === this.processNumber && !this.isDying;
  }

  /** Ends that process once the current event is over. */
  protected exit(processNumber: number, reason: string): void {
    this.world.eventLog.trace(this.id, () => `exits: ${reason}`);
    this.world.clock.after(0, () => {
      if (processNumber === this.processNumber) this.crash();
    });
  }

  /** Called when the data directory cannot be opened, so the process refuses to start. */
  protected onStartRefused(error: unknown): void {
    this.world.eventLog.trace(this.id, () => `cannot start: ${String(error)}`);
    if (error instanceof DirectoryError && error.kind === 'removed') this.isRemoved = true;
    else this.world.onRefused(this, error);
    this.disk.crash('lost', false);
    this.onProcessEnded();
  }

  /**
   * Clears the record of a disk loss if the disk is intact again. Only a running process has verified its disk, so
   * nothing is cleared while the machine is down.
   */
  private clearLossIfRepaired(): void {
    if (this.isUp && this.state !== null)
      this.loss.clearIfRepaired(this.processNumber, this.state.durableThrough);
  }

  protected onProcessEnded(): void {
    this.world.eventLog.recording?.onEnd(this.id);
    this.clearLossIfRepaired();
    this.phase = 'down';
    this.processNumber += 1;
    this.service = null;
    this.state = null;
    this.crashTrigger = null;
    this.inbox.clear();
    this.asyncWorkCount = 0;
    this.world.onDown(this);
    // The supervisor starts the process again. start() does nothing while a fault holds it down.
    this.world.clock.after(RESTART_MS, () => this.start());
  }
}
