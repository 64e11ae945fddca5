/**
 * The part of a simulated world that does not depend on what runs on the log: the clock, the network, the machines,
 * the faults, the operator, and the checkers of the protocol. world.ts adds kvd, and application/ a user's state machine.
 */
import type { PeerCodec } from '@kvd/log-core';
import type { MembersRequest, Response } from '@kvd/store-protocol';
import type { ReplicaId } from '@kvd/paxos';
import { DirectoryError } from '@kvd/storage';
import { BitRot } from '../faults/bit-rot.js';
import { DiskBudget } from '../faults/disk-budget.js';
import { FaultInjector } from '../faults/injector.js';
import { checkBounds } from '../checkers/bounds.js';
import { ConvergenceCheck } from '../checkers/convergence.js';
import { RollbackChecker } from '../checkers/rollbacks.js';
import { asViolation, liveness, safety, type Violation } from '../checkers/violation.js';
import { ProtocolChecker } from '../checkers/protocol.js';
import { InjectedDiskError } from '../host/disk.js';
import { type InitialMembers, initialMembersOf } from '../host/founding.js';
import type { LogHost } from '../host/log-host.js';
import { Network } from '../network/network.js';
import type { NetworkNode } from '../network/network-node.js';
import type { ReplicaOverrides } from '../overrides.js';
import type { Plan } from '../plan/plan.js';
import { Operator } from '../workload/operator.js';
import { VirtualClock } from './clock.js';
import { EventLog } from './event-log.js';
import { Random, times } from './random.js';
import { Recording } from './recording.js';

/** How often each replica is checked against its resource limits. */
const BOUNDS_EVERY_MS = 500;
/** Machines that duplicate a replica's id are numbered from here. */
const DUPLICATE_NUMBER_BASE = 100;
/** Several times the number of events in the busiest runs. A run that exceeds this is in an endless loop. */
const EVENTS_MAX = 3_000_000;
/** The limit grows at this rate. Slow motion does not slow the Sender's retries, so a long outage has many events, but no loop. */
const EVENTS_PER_MS_MAX = 3;

export interface RunOptions {
  /** Overrides components of the replicas, to plant a bug. */
  readonly overrides?: ReplicaOverrides;
  /** Also collect the human-readable trace. */
  readonly trace?: boolean;
  /** Record the run for playback in the console. */
  readonly record?: boolean;
}

export abstract class LogWorld<Host extends LogHost> {
  readonly overrides: ReplicaOverrides;
  readonly clock = new VirtualClock();
  readonly random: Random;
  readonly eventLog: EventLog;
  readonly network: Network;
  /** The machines that the plan refers to by id. Replica N is at index N - 1; spares come last. */
  readonly hosts: readonly Host[];
  /** All of `hosts`, followed by the machines added with `addDuplicate()`. */
  readonly machines: Host[];
  /** Checks the safety rules of Paxos, and knows the chosen configurations (`protocol.chain`). */
  readonly protocol: ProtocolChecker;
  readonly rollbacks: RollbackChecker;
  /** The list of initial members, with which they bootstrap the cluster. */
  readonly initialMembers: InitialMembers;
  readonly faults: FaultInjector;
  readonly bitRot: BitRot;
  /** Keeps faults from destroying more disks than the cluster can survive. */
  readonly budget: DiskBudget = new DiskBudget(this);
  /** Knows the current members, and whether a membership change is still in progress. */
  readonly convergence: ConvergenceCheck<Host> = new ConvergenceCheck(this);
  readonly operator: Operator;
  /** Each time a replica became leader, in order. */
  readonly leaderships: { readonly atMs: number; readonly id: ReplicaId }[] = [];
  /** The reasons for which processes refused to start. */
  readonly refusals: string[] = [];
  violation: Violation | null = null;
  protected hasAsyncWork = false;

  constructor(
    readonly plan: Plan,
    readonly codec: PeerCodec,
    { overrides = {}, trace = false, record = false }: RunOptions,
  ) {
    const { clock } = this;
    this.overrides = overrides;
    this.random = new Random(plan.seed, 'world');
    this.protocol = new ProtocolChecker(plan.witnesses);
    this.rollbacks = new RollbackChecker(
      plan.faults.some(({ kind }) => kind === 'roll-back'),
      codec,
    );
    this.eventLog = new EventLog(clock, trace, record ? new Recording(clock) : null);
    this.initialMembers = initialMembersOf(plan);
    this.hosts = times(plan.replicas + plan.spares, (i) => this.createHost(i + 1, i + 1));
    this.machines = [...this.hosts];
    this.network = this.createNetwork();
    this.bitRot = new BitRot(
      plan,
      this.protocol.directories,
      () => this.convergence.members,
      ({ id }, what) => this.eventLog.trace(id, () => what),
    );
    this.faults = new FaultInjector(this);
    this.operator = new Operator(this, new Random(plan.seed, 'operator'));
  }

  abstract get isUnrecoverable(): boolean;

  /** Called by the constructor, before the fields of a subclass exist. */
  protected abstract createHost(id: ReplicaId, number: number): Host;

  abstract requestMembers(
    to: ReplicaId,
    requestId: number,
    request: MembersRequest,
    done: (response: Response) => void,
  ): void;

  protected startHosts(): void {
    for (const host of this.hosts) this.clock.after(this.random.between(0, 100), () => host.start());
  }

  protected startFaults(): void {
    this.faults.schedule();
    // These two start the simulated operator's periodic repairs of the membership.
    if (this.plan.readmit === 'manual') this.operator.readmitLost();
    this.operator.reinstallRemoved();
  }

  /** Runs the next event. Returns false if the plan's time is over. */
  protected step(): boolean {
    const { clock } = this;
    let hasStepped = true;
    this.hasAsyncWork = false;
    this.guard(() => {
      hasStepped = clock.step(this.plan.endMs);
    });
    this.network.flush();
    if (clock.events > EVENTS_MAX + EVENTS_PER_MS_MAX * clock.nowMs)
      this.violation ??= liveness(
        'busy',
        `${clock.events} events in ${(clock.nowMs / 1000).toFixed(0)} virtual seconds`,
      );
    return hasStepped;
  }

  onDown(host: NetworkNode): void {
    this.network.onNodeDown(host);
  }

  /** The addresses that a joining replica may contact: those of the members. */
  get seedPeers(): readonly { readonly id: ReplicaId; readonly address: string }[] {
    const { members } = this.convergence;
    return (members.length > 0 ? members : this.initialHosts).map(({ id, address }) => ({ id, address }));
  }

  get initialHosts(): readonly Host[] {
    return this.hosts.slice(0, this.plan.replicas);
  }

  /** Adds a second machine that uses the same replica id as `host`. */
  addDuplicate(host: LogHost): Host {
    const duplicate = this.createHost(host.id, DUPLICATE_NUMBER_BASE + this.machines.length);
    this.machines.push(duplicate);
    this.network.add(duplicate);
    return duplicate;
  }

  /** Signals that asynchronous work has started, which must finish before the next event. */
  awaitAsyncWork(): void {
    this.hasAsyncWork = true;
  }

  /** Runs a callback. An exception ends the run with a violation. */
  guard(run: () => void): void {
    try {
      run();
    } catch (thrown) {
      this.violation ??= asViolation(thrown);
    }
  }

  onLeading(id: ReplicaId): void {
    this.leaderships.push({ atMs: this.clock.nowMs, id });
    const { failoverClockStepMs } = this.plan;
    if (failoverClockStepMs === undefined) return;
    const slowestMs = Math.min(...this.hosts.map(({ wallOffsetMs }) => wallOffsetMs));
    for (const host of this.hosts) if (host.id === id) host.wallOffsetMs = slowestMs - failoverClockStepMs;
  }

  /**
   * Called when a process refuses to start. This is expected if its disk reports an I/O error or is full, and in
   * scenarios that give it another replica's directory. Any other refusal is a violation.
   */
  onRefused(host: NetworkNode, error: unknown): void {
    if (error instanceof InjectedDiskError) return;
    this.refusals.push(String(error));
    if (error instanceof DirectoryError && this.faults.expectsRefusal(host)) return;
    throw safety('start', `replica ${host.id} refused to start: ${String(error)}`);
  }

  private createNetwork(): Network {
    const { hosts, plan, clock, eventLog } = this;
    const networkRandom = this.random.fork('network');
    // Whether frames sent in the same event loop turn are transmitted together.
    const coalescesFrames = this.random.chance(0.7);
    return new Network(
      hosts,
      plan.networkConditions,
      clock,
      networkRandom,
      eventLog,
      coalescesFrames,
      plan.lateFrames,
    );
  }

  /** Checks the replicas' resource limits, now and periodically. */
  protected checkBounds(): void {
    for (const { log, id } of this.machines) if (log !== null) checkBounds(log, id);
    this.clock.after(BOUNDS_EVERY_MS, () => this.checkBounds());
  }
}
