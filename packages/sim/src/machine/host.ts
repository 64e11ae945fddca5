/**
 * One simulated machine of the cluster: its disk, its clock, and its process, which is the production Replica running
 * on the production stores. Starts, stops, kills and pauses the process, and restarts it after it exits, as a
 * supervisor would.
 *
 * `world` is the rest of the simulation. `world.plan` holds the run's settings. `world.protocol`, `world.states` and
 * `world.rollbacks` are invariant checkers, which this class informs of what the process does. `world.overrides` are
 * patches with which a test plants a deliberate bug. `world.guard()` turns an exception into a failed run.
 * `world.awaitAsyncWork()` makes the simulator let pending promises run before its next event.
 */
import type { Identity, ReplicaId } from '@kvd/paxos';
import { CLUSTER_VERSION, type TokenId, supports } from '@kvd/protocol';
import {
  type HostClock,
  Replica,
  type ReplicaOptions,
  type ReplicaPorts,
  type ReplySink,
} from '@kvd/replica';
import type { StateMachine } from '@kvd/log';
import { DirectoryError } from '@kvd/storage';
import { KvState } from '@kvd/state';
import { type MemoryProcessPorts, type OpenedDirectory, openMemoryDirectory } from '@kvd/data-directory';
import { checkSentFrame } from '../checkers/sent-frames.js';
import { safety } from '../checkers/violation.js';
import { Dialer } from '../network/dialer.js';
import type { NetworkNode } from '../network/network-node.js';
import { writeAsAtClusterVersion } from '../bugs/wal-bugs.js';
import type { OverrideContext } from '../overrides.js';
import type { CrashTrigger, WritesAtCrash } from '../plan/plan.js';
import { wallClockMsAt } from '../run/clock.js';
import { describeFrame } from '../run/describe.js';
import { EVENT_KIND } from '../run/event-log.js';
import { Random } from '../run/random.js';
import { directoryOptions } from './directory-request.js';
import { DiskLoss } from './disk-loss.js';
import { VirtualDisk } from './disk.js';
import { addressOf } from './founding.js';
import { Inbox } from './inbox.js';
import { requiredVersionOfFrame } from './frame-version.js';
import {
  observeLog,
  observeReceivedSnapshots,
  observeState,
  type StorageProcess,
} from './observed-storage.js';
import type { Urgency } from '../network/network.js';
import { SimPurger } from './purger.js';
import { batchesReplication, replicaOptions, startsOldRelease } from './replica-options.js';
import { SimStorageGuard } from './storage-guard.js';
import type { MachineContext } from './machine-context.js';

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

export class Host implements NetworkNode {
  address: string;
  readonly disk: VirtualDisk;
  phase: HostPhase = 'down';
  /** The replica id and the incarnation (the id of the data directory). Null until the first start. */
  identity: Identity | null = null;
  replica: Replica | null = null;
  state: StateMachine | null = null;
  /** The same object as `state`, or null on a witness, which votes but stores no keys. */
  kvState: KvState | null = null;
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
  /** Absent unless the plan has `hasAgreedClock`. */
  private agreedClock: HostClock | undefined;
  /** The rate of its clock. At 2, it ticks twice as often. */
  clockRate = 1;
  /** Number of faults that keep the machine down. */
  downFaults = 0;
  private readonly random: Random;
  /** The random stream that decides the outcome of directory verifications. */
  private readonly verificationRandom: Random;
  /** Delivers events to the process, and queues them while it is paused. */
  private readonly inbox = new Inbox((event) => this.runEvent(event));
  private crashTrigger: { ioKind: CrashTrigger['ioKind']; count: number; fire: () => void } | null = null;
  /**
   * True if the process died in the middle of an event. Whatever it does for the rest of that event has no external
   * effect.
   */
  private isDying = false;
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
    private readonly world: MachineContext,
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
    return this.phase === 'up' && this.replica !== null;
  }

  // The process

  start(): void {
    if (this.phase !== 'down' || this.downFaults > 0 || !this.isInstalled || this.isRemoved) return;
    const { world, id } = this;
    this.processNumber += 1;
    this.supportedVersion = startsOldRelease(world.plan, id, world.clock.nowMs) ? 0 : CLUSTER_VERSION;
    this.phase = 'opening';
    this.isDying = false;
    world.eventLog.mark(EVENT_KIND.start, id, this.processNumber);
    world.eventLog.trace(id, () => 'starts');
    this.openDirectoryAndBoot();
  }

  /** Opens the data directory asynchronously, and then boots the replica, unless the process has ended meanwhile. */
  private openDirectoryAndBoot(): void {
    const { world, id, processNumber, supportedVersion } = this;
    this.asyncWorkCount += 1;
    world.awaitAsyncWork();
    // A schedule is the function through which a store submits its reads and writes to the simulated disk.
    const schedule = this.disk.newSchedule(this.onWrite);
    const stateSchedule = world.plan.hasSeparateWriteQueues
      ? this.disk.stateSchedule(this.onWrite)
      : schedule;
    // The list of initial members, with which the replica bootstraps the cluster.
    const initialCluster = this.isJoining ? '' : world.initialMembers.list;
    const settings = {
      replicaId: id,
      initialCluster,
      witness: this.isWitness,
      processNumber,
      supportedVersion,
    };
    const openOptions = directoryOptions(this.random, settings);
    const ports: MemoryProcessPorts = {
      after: (delayMs, task) =>
        world.clock.after(delayMs, () => {
          if (processNumber !== this.processNumber) return;
          world.awaitAsyncWork();
          this.deliver(task);
        }),
      shouldKillCheck: () => this.verificationRandom.chance(VERIFICATION_ABORT_PROBABILITY),
    };
    openMemoryDirectory(this.disk.memory, openOptions, schedule, stateSchedule, ports).then(
      (opened) => {
        if (processNumber !== this.processNumber) return;
        this.asyncWorkCount -= 1;
        world.guard(() => this.boot(opened));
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
    const { replica, processNumber } = this;
    if (replica === null || this.inbox.isPaused) {
      this.crash();
      return;
    }
    const killIfRunning = (): void => {
      if (processNumber === this.processNumber && this.phase === 'up') this.crash();
    };
    this.world.clock.after(STOP_TIMEOUT_MS, killIfRunning);
    replica.stop(() => this.world.clock.after(0, killIfRunning));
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

  disarmCrashTrigger(): void {
    this.crashTrigger = null;
  }

  /**
   * Makes the state diverge from the other replicas', in memory and, after the next flush, on disk. The difference
   * shows only in the state hash.
   */
  diverge(): void {
    const { kvState, identity, world } = this;
    if (kvState === null || identity === null) return;
    world.states.onDiverged(identity);
    this.disk.isTampered = true;
    kvState.model.runningHash.mix(1);
  }

  // Events delivered to the process

  deliver(run: () => void): void {
    if (this.phase !== 'down') this.inbox.deliver(run);
  }

  onFrame(from: Identity, bytes: Uint8Array): void {
    const { replica, world } = this;
    if (replica === null) return;
    const isTooNewForThisRelease =
      this.supportedVersion < CLUSTER_VERSION && requiredVersionOfFrame(bytes) > this.supportedVersion;
    if (isTooNewForThisRelease) return;
    world.eventLog.recording?.onArrival(this.number, bytes);
    world.eventLog.trace(this.id, () => `receives from ${from.replicaId}: ${describeFrame(bytes)}`);
    world.rollbacks.onFrame(this, from, bytes);
    replica.onPeerFrame(from, bytes);
  }

  onConnected(from: Identity, address: string): void {
    const other = this.world.machines.find(({ identity }) => identity?.incarnation === from.incarnation);
    this.replica?.onPeerConnected(
      from,
      address,
      other?.clusterId ?? '',
      other?.supportedVersion ?? CLUSTER_VERSION,
      other?.holdsUpgrade,
    );
  }

  onDisconnected(from: Identity): void {
    this.replica?.onPeerDisconnected(from);
  }

  accepts(other: NetworkNode): boolean {
    const isSameCluster =
      other.clusterId === '' || this.clusterId === '' || other.clusterId === this.clusterId;
    return this.isUp && isSameCluster && other.supportedVersion >= this.clusterVersion;
  }

  /**
   * Creates the channel for responses to a client that presents `token`. It drops responses once the process has died.
   */
  sink(reply: ReplySink['reply'], token: TokenId): ReplySink {
    const { processNumber } = this;
    return {
      token,
      reply: (requestId, response) => {
        if (processNumber === this.processNumber && !this.isDying) reply(requestId, response);
      },
    };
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

  /**
   * Creates and starts the replica on the opened data directory, with the invariant checkers and overrides attached.
   */
  private boot(opened: OpenedDirectory): void {
    const { world, id } = this;
    this.identity = opened.identity;
    this.clusterId = opened.clusterId;
    this.phase = 'up';
    this.agreedClock = this.createAgreedClock();
    if (opened.isNew) this.disk.onFormatted();
    this.checkOpenedDirectory(opened);
    const context = this.overrideContext();
    const { overrides } = world;
    const kvState = opened.state instanceof KvState ? opened.state : null;
    if (kvState !== null) overrides.state?.(kvState, context);
    this.kvState = kvState;
    this.state = opened.state;
    observeState(this.state, opened.identity, kvState, world);
    observeReceivedSnapshots(this.state, opened.identity, this.disk, world);
    const storageGuard = this.createStorageGuard(opened);
    const options = this.createReplicaOptions(opened);
    this.dialer.set(options.initialMembers ?? options.seedPeers ?? []);
    observeLog(opened.log, opened.identity, this.storageProcess(), world);
    // A planted bug that few runs expose names a `seed` known to expose it. Such a bug runs with the write-ahead log
    // (WAL) disabled, as at cluster version 0, so that the seed does not depend on the timing of WAL checkpoints.
    if ('seed' in overrides) writeAsAtClusterVersion(opened.log, 0);
    overrides.log?.(opened.log, context);
    const ports = this.createReplicaPorts(opened, storageGuard);
    this.replica = new Replica(options, ports);
    overrides.replica?.(this.replica, context);
    this.replica.start();
    world.eventLog.trace(
      id,
      () =>
        `is up: ${opened.isNew ? 'a new directory' : 'its existing directory'}, incarnation ${opened.identity.incarnation.slice(0, 8)}`,
    );
    world.network.onNodeUp(this);
    this.scheduleTick(this.processNumber, this.random.between(0, world.plan.tickMs));
    // Verify the stored state in the background.
    storageGuard.scrub();
  }

  /** Fails the run if an intact disk was reported as damaged, and shows the recovered log to the invariant checkers. */
  private checkOpenedDirectory(opened: OpenedDirectory): void {
    const { world, id } = this;
    for (const notice of opened.repairNotices) {
      world.eventLog.trace(id, () => `quarantined: ${notice}`);
      if (!this.disk.isTampered)
        throw safety('false-alarm', `damage was reported on an intact disk: ${notice}`);
    }
    if (!supports(this.supportedVersion, 'wal') && this.disk.memory.wal !== undefined)
      throw safety('older', `replica ${id} has a WAL file, which its release cannot read`);
    const { recovered } = opened.log;
    world.protocol.onOpened(recovered);
    world.rollbacks.onOpened(
      opened.identity,
      recovered.marker,
      world.machines.filter((host) => host.isUp),
    );
  }

  private createReplicaOptions(opened: OpenedDirectory): ReplicaOptions {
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
  private createReplicaPorts(opened: OpenedDirectory, storageGuard: SimStorageGuard): ReplicaPorts {
    const { world, id } = this;
    const { overrides } = world;
    return {
      log: opened.log,
      state: opened.state,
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
      ...(world.plan.hasSteadyClocks === true &&
        supports(this.supportedVersion, 'bounded-reads') && { steadyMs: this.createSteadyClock() }),
      ...(supports(this.supportedVersion, 'erasure') && { purger: this.createPurger(opened) }),
      endOfTurn: (task) => this.after(0, task),
      ...(overrides.core && { createCore: overrides.core }),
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
  private createSteadyClock(): () => number {
    const { clock, plan } = this.world;
    const random = new Random(plan.seed, `steady clock ${this.number} ${this.processNumber}`);
    const originMs = random.between(0, STEADY_ORIGIN_MS_MAX);
    return () => originMs + clock.nowMs * this.clockRate;
  }

  /** Stands for the daemon's agreed clock. It shows the true time, but is not confirmed right after a start. */
  private createAgreedClock(): HostClock | undefined {
    const { clock, plan } = this.world;
    if (plan.hasAgreedClock !== true) return undefined;
    const confirmedAtMs = clock.nowMs + plan.electionTimeoutMs;
    return {
      get trust() {
        return clock.nowMs < confirmedAtMs ? 'unchecked' : 'confirmed';
      },
      peekMs: () => wallClockMsAt(clock.nowMs),
    };
  }

  private createPurger({ identity }: OpenedDirectory): SimPurger {
    const { world, disk } = this;
    const random = new Random(world.plan.seed, `purger ${this.number} ${this.processNumber}`);
    return new SimPurger(
      { identity, disk, random, after: (delayMs, run) => this.after(delayMs, run) },
      world,
    );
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
    if (name === 'leader' && fields['leading'] === true) world.onLeading(id);
    world.eventLog.trace(
      id,
      () => `${level === 'debug' ? '' : `${level} `}${name} ${JSON.stringify(fields)}`,
    );
  }

  /** Runs a callback in this process after a delay, unless the process has ended by then. */
  private after(delayMs: number, run: () => void): void {
    const { processNumber } = this;
    this.world.clock.after(delayMs, () => {
      if (processNumber === this.processNumber) this.deliver(run);
    });
  }

  private overrideContext(): OverrideContext {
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
      const { replica } = this;
      const isIdle = replica?.isIdle ?? false;
      if (!this.inbox.isPaused && replica !== null) {
        const wallMs = wallClockMsAt(world.clock.nowMs, this.wallOffsetMs);
        const agreedMs = this.agreedClock?.peekMs() ?? wallMs;
        for (let ticks = wasDoubleInterval && isIdle ? 2 : 1; ticks > 0; ticks -= 1)
          this.runEvent(() => replica.tick(wallMs, agreedMs, this.agreedClock));
      }
      // Like the daemon's ticker (host/src/time/ticker.ts), wake an idle replica half as often. If it is still idle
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
    checkSentFrame(world.protocol, { identity, processNumber }, bytes, (check) => world.guard(check));
    world.eventLog.trace(this.id, () => `sends to ${to}: ${describeFrame(bytes)}`);
    const peer = this.dialer.nodeOf(to);
    if (peer !== undefined) world.eventLog.recording?.onSend(this.id, to, peer.number, bytes);
    return peer !== undefined && world.network.send(this, peer, bytes, urgency);
  }

  /** Creates the component that reacts to storage failures and to the replica's removal, and may end the process. */
  private createStorageGuard(opened: OpenedDirectory): SimStorageGuard {
    const { processNumber, world, id } = this;
    const isAlive = (): boolean => processNumber === this.processNumber && !this.isDying;
    return new SimStorageGuard({
      opened,
      replica: () => (isAlive() ? this.replica : null),
      after: (delayMs, run) => this.after(delayMs, run),
      log: (what) => world.eventLog.trace(id, () => what),
      exit: (reason) => {
        world.eventLog.trace(id, () => `exits: ${reason}`);
        world.clock.after(0, () => {
          if (processNumber === this.processNumber) this.crash();
        });
      },
      onRemoved: () => {
        // In the other 30% of cases, the process dies before it has recorded its removal, and is restarted.
        this.isRemoved = this.random.chance(0.7);
        return this.isRemoved;
      },
    });
  }

  /** Called when the data directory cannot be opened, so the process refuses to start. */
  private onStartRefused(error: unknown): void {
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

  private onProcessEnded(): void {
    this.world.eventLog.recording?.onEnd(this.id);
    this.clearLossIfRepaired();
    this.phase = 'down';
    this.processNumber += 1;
    this.replica = null;
    this.state = null;
    this.kvState = null;
    this.crashTrigger = null;
    this.inbox.clear();
    this.asyncWorkCount = 0;
    this.world.onDown(this);
    // The supervisor starts the process again. start() does nothing while a fault holds it down.
    this.world.clock.after(RESTART_MS, () => this.start());
  }
}
