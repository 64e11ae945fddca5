/**
 * One simulated machine of the cluster: its disk, its clock, and its process, which is the production Replica running
 * on the production stores. Starts, stops, kills and pauses the process, and restarts it after it exits, as a
 * supervisor would.
 */
import type { Identity, ReplicaId } from '@kvd/paxos';
import { LEVEL, type TokenId } from '@kvd/protocol';
import {
  Replica,
  type ReplicaOptions,
  type ReplicaPorts,
  type ReplySink,
  type StateMachine,
} from '@kvd/replica';
import { DirectoryError, WRITE_AHEAD_LEVEL } from '@kvd/storage';
import { KvState } from '@kvd/state';
import { type MemoryProcessPorts, type OpenedDirectory, openMemoryDirectory } from '@kvd/directory';
import { checkSentFrame } from '../checkers/sent-frames.js';
import { safety } from '../checkers/violation.js';
import { Dialler } from '../network/dialer.js';
import type { NetworkNode } from '../network/network-node.js';
import { writeAsAtLevel } from '../bugs/wal-bugs.js';
import type { OverrideContext } from '../overrides.js';
import type { CrashTrigger, WritesAtCrash } from '../plan/plan.js';
import { describeFrame } from '../run/describe.js';
import { MARK } from '../run/event-log.js';
import { Random } from '../run/random.js';
import { directoryRequest } from './directory-request.js';
import { DiskLoss } from './disk-loss.js';
import { VirtualDisk } from './disk.js';
import { addressOf } from './founding.js';
import { Inbox } from './inbox.js';
import { requiredLevelOfFrame } from './frame-version.js';
import { observeLog, observeState, type StorageOwner } from './observed-storage.js';
import { replicaOptions } from './replica-options.js';
import { StorageGuard } from './storage-guard.js';
import type { MachineContext } from './machine-context.js';

const RESTART_MS = 400;
/** The probability that a directory verification is aborted for a reason unrelated to the disk. */
const CUT_SHORT = 0.1;

export type Phase = 'down' | 'opening' | 'up';

export class Host implements NetworkNode {
  address: string;
  readonly disk: VirtualDisk;
  phase: Phase = 'down';
  identity: Identity | null = null;
  replica: Replica | null = null;
  state: StateMachine | null = null;
  /** The state, unless this is a witness. */
  private kept: KvState | null = null;
  /** Number of the current process, or of the next one while none runs. */
  life = 0;
  /** True if this machine has a replica to start: a founding member, or one that is to join. */
  isInstalled: boolean;
  /** True if the replica was notified of its removal from the cluster, and has stopped. */
  isRemoved = false;
  wallOffsetMs = 0;
  /** The rate of its clock. At 2, it ticks twice as often. */
  drift = 1;
  /** Number of faults that keep the machine down. */
  heldDown = 0;
  private readonly random: Random;
  /** The random stream that decides the outcome of directory verifications. */
  private readonly checks: Random;
  private readonly inbox = new Inbox((event) => this.run(event));
  private fuse: { what: CrashTrigger['what']; count: number; blow: () => void } | null = null;
  /**
   * True if the process died in the middle of an event. Whatever it does for the rest of that event has no external
   * effect.
   */
  private zombie = false;
  private asyncWork = 0;
  clusterId = '';
  /** The cluster version that its release supports (WIRE.md). */
  level = LEVEL;
  private clusterLevel = 0;
  private readonly dialler: Dialler;
  /** True if it joins an existing cluster instead of bootstrapping one. */
  private joins: boolean;
  private places: readonly string[] = [];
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
    this.joins = id > world.plan.replicas;
    this.dialler = new Dialler(() => world.machines);
    this.random = world.random.fork(`host ${number}`);
    this.checks = new Random(world.plan.seed, `checks ${number}`);
    this.disk = new VirtualDisk(world.clock, this.random.fork('disk'), world.plan, (run) => {
      if (this.asyncWork > 0) world.settle();
      this.deliver(run);
    });
    this.drift = world.plan.drift[id - 1] ?? 1;
  }

  get isWitness(): boolean {
    return this.world.plan.witnesses.includes(this.id);
  }

  dials(other: NetworkNode): boolean {
    return this.dialler.dials(other);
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
    this.joinNext();
    this.loseDisk(true);
  }

  /**
   * Changes the address on which the next process listens. `places` lists the addresses at which replicas may now be
   * found.
   */
  move(address: string, places: readonly string[]): void {
    this.address = address;
    this.places = places;
  }

  /** Makes all later processes start in join mode. */
  joinNext(): void {
    this.joins = true;
  }

  /** Records that the disk's content is lost or incorrect. If `isForGood` is true, no startup check can detect it. */
  loseDisk(isForGood: boolean): void {
    const { life, identity, world } = this;
    if (identity === null) return;
    this.loss.note(identity, life, world.votes.directories.of(identity).chosenThrough, isForGood);
  }

  get isDiskLost(): boolean {
    this.noteRepaired();
    return this.loss.isOf(this.identity);
  }

  get isUp(): boolean {
    return this.phase === 'up' && this.replica !== null;
  }

  // The process

  start(): void {
    if (this.phase !== 'down' || this.heldDown > 0 || !this.isInstalled || this.isRemoved) return;
    const { world, id } = this;
    this.life += 1;
    this.level = world.clock.nowMs < (world.plan.upgradedMs?.[id - 1] ?? 0) ? 0 : LEVEL;
    const { life, level } = this;
    this.phase = 'opening';
    this.zombie = false;
    world.journal.mark(MARK.start, id, life);
    world.journal.say(id, () => 'starts');
    this.asyncWork += 1;
    world.settle();
    const schedule = this.disk.newSchedule(this.onWrite);
    const ofState = world.plan.twoQueues ? this.disk.stateSchedule(this.onWrite) : schedule;
    const founding = this.joins ? '' : world.founding.list;
    const settings = { replicaId: id, founding, witness: this.isWitness, life, level };
    const request = directoryRequest(this.random, settings);
    const ports: MemoryProcessPorts = {
      after: (delayMs, task) =>
        world.clock.after(delayMs, () => {
          if (life !== this.life) return;
          world.settle();
          this.deliver(task);
        }),
      isCutShort: () => this.checks.chance(CUT_SHORT),
    };
    openMemoryDirectory(this.disk.memory, request, schedule, ofState, ports).then(
      (opened) => {
        if (life !== this.life) return;
        this.asyncWork -= 1;
        world.guard(() => this.boot(opened));
      },
      (error: unknown) => {
        if (life !== this.life) return;
        this.asyncWork -= 1;
        world.guard(() => this.onRefused(error));
      },
    );
  }

  /** Kills the process at once. */
  crash(writes: WritesAtCrash = 'lost', sideLags = false): void {
    if (this.phase === 'down') return;
    this.zombie = true;
    const reached = this.disk.crash(writes, sideLags);
    this.world.journal.say(this.id, () => `crashes; ${reached} of the writes in flight reached the disk`);
    this.ended();
  }

  /** Stops the process gracefully, as SIGTERM does: it transfers leadership, flushes and exits. */
  stop(): void {
    const { replica, life } = this;
    if (replica === null || this.inbox.isPaused) {
      this.crash();
      return;
    }
    const end = (): void => {
      if (life === this.life && this.phase === 'up') this.crash();
    };
    this.world.clock.after(2000, end);
    replica.stop(() => this.world.clock.after(0, end));
  }

  pause(): void {
    if (this.phase !== 'down') this.inbox.isPaused = true;
  }

  resume(): void {
    const { life, inbox } = this;
    if (!inbox.isPaused) return;
    if (this.asyncWork > 0) this.world.settle();
    inbox.resume(() => life === this.life);
  }

  /** Arms a crash trigger, which kills the process on its `count`th send or write from now. */
  light(fuse: CrashTrigger, blow: () => void): void {
    if (this.phase !== 'down') this.fuse = { ...fuse, blow };
  }

  disarm(): void {
    this.fuse = null;
  }

  /**
   * Makes the state diverge from the other replicas', in memory and, after the next flush, on disk. The difference
   * shows only in the state hash.
   */
  diverge(): void {
    const { kept, identity, world } = this;
    if (kept === null || identity === null) return;
    world.states.onDiverged(identity);
    this.disk.isTampered = true;
    kept.model.runningHash.mix(1);
  }

  // Events delivered to the process

  deliver(run: () => void): void {
    if (this.phase !== 'down') this.inbox.deliver(run);
  }

  onFrame(from: Identity, bytes: Uint8Array): void {
    const { replica, world } = this;
    if (replica === null || (this.level < LEVEL && requiredLevelOfFrame(bytes) > this.level)) return;
    world.journal.recording?.onArrival(this.number, bytes);
    world.journal.say(this.id, () => `receives from ${from.replicaId}: ${describeFrame(bytes)}`);
    world.rollbacks.onFrame(this, from, bytes);
    replica.onPeerFrame(from, bytes);
  }

  onConnected(from: Identity, address: string): void {
    const other = this.world.machines.find(({ identity }) => identity?.incarnation === from.incarnation);
    this.replica?.onPeerConnected(from, address, other?.clusterId ?? '', other?.level ?? LEVEL);
  }

  onDisconnected(from: Identity): void {
    this.replica?.onPeerDisconnected(from);
  }

  accepts(other: NetworkNode): boolean {
    const isSameCluster =
      other.clusterId === '' || this.clusterId === '' || other.clusterId === this.clusterId;
    return this.isUp && isSameCluster && other.level >= this.clusterLevel;
  }

  /** Creates a reply sink that forwards responses until the process ends. */
  sink(reply: ReplySink['reply'], token: TokenId): ReplySink {
    const { life } = this;
    return {
      token,
      reply: (requestId, response) => {
        if (life === this.life && !this.zombie) reply(requestId, response);
      },
    };
  }

  private run(run: () => void): void {
    const { life } = this;
    this.world.guard(run);
    if (this.zombie && life === this.life && this.phase !== 'down') this.fuse?.blow();
  }

  private advanceCrashTrigger(what: CrashTrigger['what']): void {
    const { fuse } = this;
    if (fuse === null || fuse.what !== what || this.zombie) return;
    fuse.count -= 1;
    if (fuse.count <= 0) this.zombie = true;
  }

  private boot(opened: OpenedDirectory): void {
    const { world, id } = this;
    this.identity = opened.identity;
    this.clusterId = opened.clusterId;
    this.phase = 'up';
    if (opened.isNew) this.disk.formatted();
    for (const what of opened.setAside) {
      world.journal.say(id, () => `quarantined: ${what}`);
      if (!this.disk.isTampered)
        throw safety('false-alarm', `damage was reported on an intact disk: ${what}`);
    }
    if (this.level < WRITE_AHEAD_LEVEL && this.disk.memory.ahead !== undefined)
      throw safety('older', `replica ${id} has a WAL file, which its release cannot read`);
    const { recovered } = opened.log;
    world.votes.onOpened(recovered);
    world.rollbacks.onOpened(
      opened.identity,
      recovered.marker,
      world.machines.filter((host) => host.isUp),
    );
    const owner = this.owner();
    const { parts } = world;
    const kept = opened.state instanceof KvState ? opened.state : null;
    if (kept !== null) parts.state?.(kept, owner);
    this.kept = kept;
    this.state = opened.state;
    observeState(this.state, opened.identity, kept !== null, world);
    const guard = this.guard(opened);
    const { address, joins, isWitness, level } = this;
    const { mayFound } = opened;
    const newClusterId = this.random.identifier();
    const options: ReplicaOptions = {
      ...replicaOptions(world, { address, joins, isWitness, level, mayFound, newClusterId }),
      ...(this.places.length > 0 &&
        (id % 2 === 0 ? { contacts: world.contacts } : { elsewhere: this.places })),
    };
    this.dialler.set(options.founding ?? options.contacts ?? []);
    observeLog(opened.log, opened.identity, this.storageOwner(), world);
    // Search for a rare bug with the WAL disabled, so that its seed does not depend on the WAL's rounds.
    if ('seed' in parts) writeAsAtLevel(opened.log, 0);
    parts.log?.(opened.log, owner);
    const ports: ReplicaPorts = {
      log: opened.log,
      state: this.state,
      transport: {
        send: (to, bytes) => this.send(to, bytes),
        isLate: (to) => this.isLate(to),
        sendAhead: (to, bytes) => this.isLate(to) && this.send(to, bytes, true),
        arriving: () => world.network.arriving(this),
        setPeers: (peers) => {
          if (this.dialler.set(peers)) world.network.redial(this);
        },
        setCluster: (clusterId, level) => {
          this.clusterId = clusterId;
          this.clusterLevel = level;
        },
      },
      trace: { event: (level, name, fields) => this.onTrace(level, name, fields) },
      ...(world.journal.recording !== null && {
        recorder: world.journal.recording.recorderOf(id, () => this.zombie),
      }),
      random: this.random.fork(`life ${this.life}`).next,
      endOfTurn: (task) => this.after(0, task),
      ...(parts.core && { core: parts.core }),
      listeners: {
        onCluster: (clusterId) => opened.setClusterId(clusterId),
        onFailure: (failure) => {
          if (!this.zombie) guard.onFailure(failure);
        },
      },
    };
    this.replica = new Replica(options, ports);
    parts.replica?.(this.replica, owner);
    this.replica.start();
    world.journal.say(
      id,
      () =>
        `is up: ${opened.isNew ? 'a new directory' : 'its existing directory'}, incarnation ${opened.identity.incarnation.slice(0, 8)}`,
    );
    world.network.stationUp(this);
    this.scheduleTick(this.life, this.random.between(0, world.plan.tickMs));
    guard.scrub();
  }

  private storageOwner(): StorageOwner {
    const { life } = this;
    return {
      id: this.id,
      durableThrough: () => this.state?.durableThrough ?? 0,
      disk: this.disk,
      reloading: (isUnderWay) => {
        if (isUnderWay) this.world.settle();
        if (life === this.life) this.asyncWork += isUnderWay ? 1 : -1;
      },
    };
  }

  private onTrace(level: string, name: string, fields: Readonly<Record<string, unknown>>): void {
    const { world, id } = this;
    if (name === 'leader' && fields['leading'] === true) world.onLeading(id);
    world.journal.say(id, () => `${level === 'debug' ? '' : `${level} `}${name} ${JSON.stringify(fields)}`);
  }

  /** Runs a callback in this process after a delay, unless the process has ended by then. */
  private after(delayMs: number, run: () => void): void {
    const { life } = this;
    this.world.clock.after(delayMs, () => {
      if (life === this.life) this.deliver(run);
    });
  }

  private owner(): OverrideContext {
    const { world } = this;
    return {
      id: this.id,
      identity: this.identity ?? { replicaId: this.id, incarnation: '' },
      after: (delayMs, run) => this.after(delayMs, run),
      now: () => world.clock.nowMs,
    };
  }

  /** Starts the timer of the process. Ticks that are due during a pause are skipped. */
  private scheduleTick(life: number, afterMs: number, wereTwo = false): void {
    const { world } = this;
    world.clock.after(afterMs, () => {
      if (life !== this.life || this.phase === 'down') return;
      const { replica } = this;
      const isQuiet = replica?.isQuiet ?? false;
      if (!this.inbox.isPaused && replica !== null) {
        const wallMs = Math.round(1_700_000_000_000 + world.clock.nowMs + this.wallOffsetMs);
        for (let ticks = wereTwo && isQuiet ? 2 : 1; ticks > 0; ticks -= 1)
          this.run(() => replica.tick(wallMs));
      }
      // Mirrors the daemon's ticker (kvd/src/time/ticker.ts).
      this.scheduleTick(life, ((isQuiet ? 2 : 1) * world.plan.tickMs) / this.drift, isQuiet);
    });
  }

  private isLate(to: ReplicaId): boolean {
    const station = this.dialler.stationOf(to);
    return station !== undefined && this.world.network.isLate(this, station);
  }

  private send(to: ReplicaId, bytes: Uint8Array, isAhead = false): boolean {
    this.advanceCrashTrigger('send');
    const { world, identity, life } = this;
    if (this.zombie || identity === null || this.phase === 'down') return false;
    checkSentFrame(world.votes, { identity, life }, bytes, (judge) => world.guard(judge));
    world.journal.say(this.id, () => `sends to ${to}: ${describeFrame(bytes)}`);
    const station = this.dialler.stationOf(to);
    if (station !== undefined) world.journal.recording?.onSend(this.id, to, station.number, bytes);
    return station !== undefined && world.network.send(this, station, bytes, isAhead);
  }

  private guard(opened: OpenedDirectory): StorageGuard {
    const { life, world, id } = this;
    const isAlive = (): boolean => life === this.life && !this.zombie;
    return new StorageGuard({
      opened,
      replica: () => (isAlive() ? this.replica : null),
      after: (delayMs, run) => this.after(delayMs, run),
      say: (what) => world.journal.say(id, () => what),
      exit: (reason) => {
        world.journal.say(id, () => `exits: ${reason}`);
        world.clock.after(0, () => {
          if (life === this.life) this.crash();
        });
      },
      removed: () => {
        this.isRemoved = this.random.chance(0.7);
        return this.isRemoved;
      },
    });
  }

  private onRefused(error: unknown): void {
    this.world.journal.say(this.id, () => `cannot start: ${String(error)}`);
    if (error instanceof DirectoryError && error.kind === 'removed') this.isRemoved = true;
    else this.world.onRefused(this, error);
    this.disk.crash('lost', false);
    this.ended();
  }

  /**
   * Only a running process has verified its disk. While the machine is down, the disk stays as the last process left
   * it.
   */
  private noteRepaired(): void {
    if (this.isUp && this.state !== null) this.loss.forgetIfRepaired(this.life, this.state.durableThrough);
  }

  private ended(): void {
    this.world.journal.recording?.onEnd(this.id);
    this.noteRepaired();
    this.phase = 'down';
    this.life += 1;
    this.replica = null;
    this.state = null;
    this.kept = null;
    this.fuse = null;
    this.inbox.clear();
    this.asyncWork = 0;
    this.world.onDown(this);
    // The supervisor starts the process again. start() does nothing while a fault holds it down.
    this.world.clock.after(RESTART_MS, () => this.start());
  }
}
