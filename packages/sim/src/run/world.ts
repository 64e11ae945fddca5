/**
 * A simulated world: clock, network, machines, clients and invariant checkers, built from a plan and run to completion.
 * The same plan produces the same run, event by event. The first violation ends the run; nothing is retried.
 *
 * A plan (plan/plan.ts) lists the faults and client operations of one run. The run has these phases:
 * 1. The initial members bootstrap the cluster. Spare machines may join later.
 * 2. Until `faultsEndMs`, faults are injected while the clients work. After that, the cluster must recover.
 * 3. At `faultsEndMs + graceMs`, the liveness probe sends a write and a read to every member.
 * 4. By `endMs`, every request must have been answered and every member must have caught up.
 *
 * A `Host` is a simulated machine. Components receive the world itself, and reach each other through its fields.
 */
import { NO_TOKEN, INTERNAL_TOKEN, type Revision, type TokenId, supports } from '@kvd/protocol';
import { clusterVersionOf, type ReplicaId } from '@kvd/paxos';
import { DirectoryError, StoreError } from '@kvd/storage';
import { DiskBudget } from '../faults/disk-budget.js';
import { FaultInjector } from '../faults/injector.js';
import { PlantError } from '../bugs/patch.js';
import { checkBounds } from '../checkers/bounds.js';
import { ConvergenceCheck } from '../checkers/convergence.js';
import { ErasureChecker } from '../checkers/erasures.js';
import { HistoryChecker } from '../checkers/history.js';
import { GuaranteeChecker } from '../checkers/client-guarantees.js';
import { RollbackChecker } from '../checkers/rollbacks.js';
import { StateChecker } from '../checkers/state-machines.js';
import { MonotonicReadChecker } from '../checkers/monotonic-reads.js';
import { StaleReadChecker } from '../checkers/stale-reads.js';
import { checkRun } from '../checkers/final-checks.js';
import { asViolation, liveness, safety, type Violation } from '../checkers/violation.js';
import { ProtocolChecker } from '../checkers/protocol.js';
import { WorkflowChecker } from '../checkers/workflows.js';
import { type InitialMembers, initialMembersOf } from '../machine/founding.js';
import { Host } from '../machine/host.js';
import { Connections } from '../network/connections.js';
import { Network } from '../network/network.js';
import type { NetworkNode } from '../network/network-node.js';
import type { ReplicaOverrides } from '../overrides.js';
import type { ClientPlan, PlannedOperation, Plan } from '../plan/plan.js';
import { ReferenceModel } from '../reference/reference.js';
import { scenarioNamed } from '../scenarios/index.js';
import type { Scenario } from '../scenarios/scenario.js';
import { SimClient } from '../workload/client.js';
import { Operator } from '../workload/operator.js';
import { PROBE_CLIENT, probeClient, probeOperations } from '../workload/liveness-probe.js';
import { createWatchers, type SimWatcher, startShortWatch } from '../workload/watcher.js';
import { VirtualClock } from './clock.js';
import { EventLog } from './event-log.js';
import type { RunOutcome } from './outcome.js';
import { Random, times } from './random.js';
import { Recording } from './recording.js';

/** How often each replica is checked against its resource limits. */
const BOUNDS_EVERY_MS = 500;
/**
 * The final liveness probe waits for a membership change in progress, but for at most this fraction of the remaining
 * time.
 */
const PROBE_WAIT_FRACTION = 0.4;
const PROBE_POLL_MS = 200;
/** Machines that duplicate a replica's id are numbered from here. */
const DUPLICATE_NUMBER_BASE = 100;
/** The minimum duration of a run, however early the clients finish. */
const RUN_MS_MIN = 30_000;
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

/** Runs one plan. */
export function simulate(plan: Plan, options: RunOptions = {}): Promise<RunOutcome> {
  return new World(plan, options).run();
}

/** True if the network never reorders frames, and never delivers one after its connection has ended. */
function deliversInOrder(plan: Plan): boolean {
  const allConditions = [
    plan.networkConditions,
    // A `storm` fault temporarily replaces the network conditions with its own.
    ...plan.faults.flatMap((fault) => (fault.kind === 'storm' ? fault.conditions : [])),
  ];
  return !plan.lateFrames && allConditions.every(({ reordering }) => reordering === 0);
}

export class World {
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
  /** Checks the replicas' state machines against each other and against `reference`. */
  readonly states: StateChecker;
  readonly monotonicReads: MonotonicReadChecker;
  readonly staleReads: StaleReadChecker;
  readonly rollbacks: RollbackChecker;
  readonly erasures: ErasureChecker;
  readonly workflows = new WorkflowChecker();
  /** Records the clients' operations for the linearizability check. */
  readonly history: HistoryChecker;
  /** A simple model of the state machine, which gives the expected result of each command. */
  readonly reference: ReferenceModel;
  readonly guarantees: GuaranteeChecker;
  /** The list of initial members, with which they bootstrap the cluster. */
  readonly initialMembers: InitialMembers;
  readonly scenario: Scenario | undefined;
  readonly faults: FaultInjector;
  /** Keeps faults from destroying more disks than the cluster can survive. */
  readonly budget = new DiskBudget(this);
  /** Knows the current members, and whether a membership change is still in progress. */
  readonly convergence = new ConvergenceCheck(this);
  readonly operator: Operator;
  readonly connections: Connections;
  /** Each time a replica became leader, in order. */
  readonly leaderships: { readonly atMs: number; readonly id: ReplicaId }[] = [];
  /** The reasons for which processes refused to start. */
  readonly refusals: string[] = [];
  private readonly clients: SimClient[];
  readonly watchers: readonly SimWatcher[];
  /** The clients of the liveness probe. Empty until the probe starts. */
  private readonly probes: SimClient[] = [];
  violation: Violation | null = null;
  private hasAsyncWork = false;

  constructor(
    readonly plan: Plan,
    { overrides = {}, trace = false, record = false }: RunOptions,
  ) {
    this.overrides = overrides;
    const { clock } = this;
    this.random = new Random(plan.seed, 'world');
    this.protocol = new ProtocolChecker(plan.witnesses);
    this.rollbacks = new RollbackChecker(plan.faults.some(({ kind }) => kind === 'roll-back'));
    this.eventLog = new EventLog(clock, trace, record ? new Recording(clock) : null);
    // Spares have accurate clocks, whose rate is 1.
    const fastestClockRate = Math.max(...plan.clockRates, plan.spares > 0 ? 1 : 0);
    this.reference = new ReferenceModel((lease, ttlMs) => this.guarantees.onLeaseExpired(lease, ttlMs));
    this.erasures = new ErasureChecker(this.reference.versions);
    this.states = new StateChecker(() => clock.nowMs, fastestClockRate, this.reference, this.workflows);
    const time = { nowMs: () => clock.nowMs, fastestClockRate, tickMs: plan.tickMs };
    this.monotonicReads = new MonotonicReadChecker(this.states, {
      ...time,
      runsOldRelease: () => !supports(this.lowestClusterVersion, 'chosen-notification'),
      isInOrder: deliversInOrder(plan),
    });
    this.guarantees = new GuaranteeChecker(this.reference, this.states, {
      ...time,
      leadersSince: (sinceMs) => this.leaderships.filter(({ atMs }) => atMs >= sinceMs).length,
    });
    this.staleReads = new StaleReadChecker(time.nowMs, Math.min(1, ...plan.clockRates));
    this.history = new HistoryChecker(() => clock.nowMs);
    this.initialMembers = initialMembersOf(plan);
    this.scenario = scenarioNamed(plan.scenario);
    this.hosts = times(plan.replicas + plan.spares, (i) => new Host(i + 1, this));
    this.machines = [...this.hosts];
    this.network = this.createNetwork();
    this.connections = this.createConnections();
    this.clients = this.createClients();
    this.watchers = createWatchers(this);
    this.faults = new FaultInjector(this);
    this.operator = new Operator(this, new Random(plan.seed, 'operator'));
  }

  async run(): Promise<RunOutcome> {
    const { clock, plan } = this;
    for (const host of this.hosts) clock.after(this.random.between(0, 100), () => host.start());
    for (const client of this.clients) client.start();
    this.faults.schedule();
    // These two start the simulated operator's periodic repairs of the membership.
    if (plan.readmit === 'manual') this.operator.readmitLost();
    this.operator.reinstallRemoved();
    clock.at(plan.faultsEndMs + plan.graceMs, () => this.probe());
    clock.after(BOUNDS_EVERY_MS, () => this.checkBounds());
    while (this.runUntilAsyncWork()) {
      // Let asynchronous work, such as opening a directory, finish before the next event.
      await new Promise((resolve) => setImmediate(resolve));
      this.network.flush();
    }
    if (this.violation === null) this.guard(() => checkRun(this));
    // Undo the planted bug, if there is one.
    this.overrides.restore?.();
    // Tests plant bugs to prove that the checkers find them. A failure to plant one must not pass for a finding.
    if (this.violation?.cause instanceof PlantError) throw this.violation.cause;
    return this.outcome();
  }

  /** The addresses that a joining replica may contact: those of the members. */
  get seedPeers(): readonly { readonly id: ReplicaId; readonly address: string }[] {
    const { members } = this.convergence;
    return (members.length > 0 ? members : this.initialHosts).map(({ id, address }) => ({ id, address }));
  }

  get initialHosts(): readonly Host[] {
    return this.hosts.slice(0, this.plan.replicas);
  }

  /** True in a scenario from which the cluster is not expected to recover. */
  get isUnrecoverable(): boolean {
    return this.scenario?.isUnrecoverable === true;
  }

  /** The minimum of the cluster version in force and the versions that the machines' releases support. */
  private get lowestClusterVersion(): number {
    const configuration = this.protocol.chain.governing(this.states.appliedThrough + 1);
    return Math.min(
      configuration === null ? 0 : clusterVersionOf(configuration),
      ...this.machines.map(({ supportedVersion }) => supportedVersion),
    );
  }

  /** Adds a second machine that uses the same replica id as `host`. */
  addDuplicate(host: Host): Host {
    const duplicate = new Host(host.id, this, DUPLICATE_NUMBER_BASE + this.machines.length);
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

  onDown(host: NetworkNode): void {
    this.network.onNodeDown(host);
    this.connections.onDown(host);
    for (const client of [...this.clients, ...this.probes])
      this.clock.after(this.random.between(1, 5), () => client.onConnectionLost(host.id));
  }

  /**
   * Called when a process refuses to start. This is expected if its disk reports an I/O error or is full, and in
   * scenarios that give it another replica's directory. Any other refusal is a violation.
   */
  onRefused(host: NetworkNode, error: unknown): void {
    if (error instanceof StoreError && error.kind !== 'damaged') return;
    this.refusals.push(String(error));
    if (error instanceof DirectoryError && this.faults.expectsRefusal(host)) return;
    throw safety('start', `replica ${host.id} refused to start: ${String(error)}`);
  }

  /** Runs events until one of them starts asynchronous work. Returns false when the run is over. */
  private runUntilAsyncWork(): boolean {
    const { clock, network, plan } = this;
    while (this.violation === null && !this.isFinished) {
      let hasStepped = true;
      this.hasAsyncWork = false;
      this.guard(() => {
        hasStepped = clock.step(plan.endMs);
        this.erasures.checkCompleted(this.reference.completedErasures, () => this.convergence.members);
      });
      network.flush();
      if (!hasStepped) return false;
      if (clock.events > EVENTS_MAX + EVENTS_PER_MS_MAX * clock.nowMs)
        this.violation ??= liveness(
          'busy',
          `${clock.events} events in ${(clock.nowMs / 1000).toFixed(0)} virtual seconds`,
        );
      if (this.hasAsyncWork) return true;
    }
    return false;
  }

  /**
   * The liveness probe: some time after the last fault, sends a write and a read to every member, which also shows
   * whether it has caught up.
   */
  private probe(): void {
    const { convergence, clock, plan } = this;
    const { nowMs: atMs } = clock;
    const remainingMs = plan.endMs - plan.faultsEndMs - plan.graceMs;
    const waitUntilMs = plan.faultsEndMs + plan.graceMs + PROBE_WAIT_FRACTION * remainingMs;
    // `pendingChange` describes the membership change in progress, and is empty if there is none.
    if (convergence.pendingChange !== '' && atMs < waitUntilMs) {
      clock.after(PROBE_POLL_MS, () => this.probe());
      return;
    }
    this.eventLog.trace('probe', () => 'sends a write and a read to every member');
    for (const client of this.clients) client.retire();
    const { members } = convergence;
    for (const [position, { id }] of members.entries()) {
      const queue = probeOperations(plan, id, { position, count: members.length }, atMs);
      const client = this.createClient(PROBE_CLIENT + id, probeClient(plan), queue, [id]);
      this.probes.push(client);
      client.start();
    }
  }

  /**
   * True when all clients have their responses, all replicas and watchers have caught up, all leases and keys with a
   * TTL have ended, all erasures are complete, and no membership change is in progress.
   */
  private get isFinished(): boolean {
    if (
      this.clock.nowMs < RUN_MS_MIN ||
      this.probes.length === 0 ||
      !this.probes.every((client) => client.isDone)
    )
      return false;
    if (!this.clients.every((client) => client.isDone) || !this.hasCaughtUp) return false;
    if (this.convergence.pendingChange !== '') return false;
    if (this.reference.completedErasures < this.reference.versions.erasures.length) return false;
    if (this.reference.versions.hasExpiringKeys) return false;
    return this.reference.leases.size === 0 && this.watchers.every((watcher) => watcher.hasCaughtUp);
  }

  get hasCaughtUp(): boolean {
    const through = this.states.appliedThrough;
    return this.convergence.members.every(
      (host) => host.isUp && (host.state?.appliedThrough ?? 0) >= through && through > 0,
    );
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

  /** Creates the connections between clients and replicas. */
  private createConnections(): Connections {
    // The token that clients present by default: one with admin permissions, or none.
    const defaultToken = this.plan.authEnabled === true ? INTERNAL_TOKEN : NO_TOKEN;
    return new Connections(this, this.random.fork('connections'), this.random.fork('watches'), defaultToken);
  }

  private createClients(): SimClient[] {
    const { plan } = this;
    const allReplicaIds = this.hosts.map(({ id }) => id);
    return plan.clients.map((clientPlan, id) => {
      const queue = plan.operations
        .map((operation, index) => ({
          index,
          operation: { ...operation, isErasable: plan.hasErasures === true },
        }))
        .filter(({ operation }) => operation.client === id);
      return this.createClient(id, clientPlan, queue, clientPlan.replicas ?? allReplicaIds);
    });
  }

  private createClient(
    id: number,
    plan: ClientPlan,
    queue: { readonly index: number; readonly operation: PlannedOperation }[],
    replicaIds: readonly ReplicaId[],
  ): SimClient {
    const network = {
      replicaIds,
      supportsBounds: (id: ReplicaId) => supports(this.hosts[id - 1]?.supportedVersion ?? 0, 'bounded-reads'),
      send: (client: SimClient, to: ReplicaId, frame: Uint8Array, token?: TokenId) =>
        this.connections.request(client, to, frame, token),
      watch: (client: SimClient, at: ReplicaId, fromRevision: Revision, random: Random) =>
        startShortWatch(this, client.id, at, fromRevision, random),
    };
    return new SimClient(
      id,
      plan,
      queue,
      network,
      this.history,
      this.guarantees,
      this.workflows,
      this.staleReads,
      this.clock,
      this.random.fork(`client ${id}`),
    );
  }

  private checkBounds(): void {
    for (const { replica, id } of this.machines) if (replica !== null) checkBounds(replica, id);
    this.clock.after(BOUNDS_EVERY_MS, () => this.checkBounds());
  }

  private outcome(): RunOutcome {
    const { recording } = this.eventLog;
    const count = (outcome: string): number =>
      this.history.operations.filter((operation) => operation.outcome === outcome).length;
    return {
      plan: this.plan,
      violation: this.violation,
      atMs: this.clock.nowMs,
      digest: this.eventLog.digest,
      events: this.clock.events,
      slots: this.states.appliedThrough,
      operations: { ok: count('ok'), failed: count('failed'), unknown: count('unknown') },
      trace: this.eventLog.lines,
      ...(recording !== null && { recording: recording.lines(this.plan, this.violation) }),
    };
  }
}
