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
import { kvPeerCodec } from '@kvd/store-service';
import {
  decodeServerFrame,
  encodeRequest,
  type MembersRequest,
  type Response,
  NO_TOKEN,
  INTERNAL_TOKEN,
  type Revision,
  type TokenId,
} from '@kvd/store-protocol';
import { type ReplicaId } from '@kvd/paxos';
import { PlantError } from '../bugs/patch.js';
import { ErasureChecker } from '../checkers/erasures.js';
import { HistoryChecker } from '../checkers/history.js';
import { GuaranteeChecker } from '../checkers/client-guarantees.js';
import { StateChecker } from '../checkers/state-machines.js';
import { MonotonicReadChecker } from '../checkers/monotonic-reads.js';
import { StaleReadChecker } from '../checkers/stale-reads.js';
import { checkRun } from '../checkers/final-checks.js';
import { WorkflowChecker } from '../checkers/workflows.js';
import { Host } from '../host/host.js';
import { Connections, IGNORE_SERVER_FRAMES } from '../network/connections.js';
import type { NetworkNode } from '../network/network-node.js';
import type { ClientPlan, PlannedOperation, Plan } from '../plan/plan.js';
import { ReferenceModel } from '../reference/reference.js';
import { scenarioNamed } from '../scenarios/index.js';
import type { Scenario } from '../scenarios/scenario.js';
import { SimClient } from '../workload/client.js';
import { PROBE_CLIENT, probeClient, probeOperations } from '../workload/liveness-probe.js';
import { createWatchers, type SimWatcher, startShortWatch } from '../workload/watcher.js';
import { LogWorld, type RunOptions } from './log-world.js';
import type { RunOutcome } from './outcome.js';
import type { Random } from './random.js';

/** The operator's client id. */
const OPERATOR_CLIENT_ID = 999;
/**
 * The final liveness probe waits for a membership change in progress, but for at most this fraction of the remaining
 * time.
 */
const PROBE_WAIT_FRACTION = 0.4;
const PROBE_POLL_MS = 200;
/** The minimum duration of a run, however early the clients finish. */
const RUN_MS_MIN = 30_000;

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

export class World extends LogWorld<Host> {
  /** Checks the replicas' state machines against each other and against `reference`. */
  readonly states: StateChecker;
  readonly monotonicReads: MonotonicReadChecker;
  readonly staleReads: StaleReadChecker;
  readonly erasures: ErasureChecker;
  readonly workflows = new WorkflowChecker();
  /** Records the clients' operations for the linearizability check. */
  readonly history: HistoryChecker;
  /** A simple model of the state machine, which gives the expected result of each command. */
  readonly reference: ReferenceModel;
  readonly guarantees: GuaranteeChecker;
  readonly scenario: Scenario | undefined;
  readonly connections: Connections;
  private readonly clients: SimClient[];
  readonly watchers: readonly SimWatcher[];
  /** The clients of the liveness probe. Empty until the probe starts. */
  private readonly probes: SimClient[] = [];

  constructor(plan: Plan, options: RunOptions) {
    super(plan, kvPeerCodec, options);
    const { clock } = this;
    // Spares have accurate clocks, whose rate is 1.
    const fastestClockRate = Math.max(...plan.clockRates, plan.spares > 0 ? 1 : 0);
    this.reference = new ReferenceModel((lease, ttlMs) => this.guarantees.onLeaseExpired(lease, ttlMs));
    this.erasures = new ErasureChecker(this.reference.versions);
    this.states = new StateChecker(() => clock.nowMs, fastestClockRate, this.reference, this.workflows);
    const time = { nowMs: () => clock.nowMs, fastestClockRate, tickMs: plan.tickMs };
    this.monotonicReads = new MonotonicReadChecker(this.states, {
      ...time,
      isInOrder: deliversInOrder(plan),
    });
    this.guarantees = new GuaranteeChecker(this.reference, this.states, {
      ...time,
      leadersSince: (sinceMs) => this.leaderships.filter(({ atMs }) => atMs >= sinceMs).length,
    });
    this.staleReads = new StaleReadChecker(time.nowMs, Math.min(1, ...plan.clockRates));
    this.history = new HistoryChecker(() => clock.nowMs);
    this.scenario = scenarioNamed(plan.scenario);
    this.connections = this.createConnections();
    this.clients = this.createClients();
    this.watchers = createWatchers(this);
  }

  async run(): Promise<RunOutcome> {
    const { clock, plan } = this;
    this.startHosts();
    for (const client of this.clients) client.start();
    this.startFaults();
    clock.at(plan.faultsEndMs + plan.graceMs, () => this.probe());
    this.checkBounds();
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

  /** True in a scenario from which the cluster is not expected to recover. */
  get isUnrecoverable(): boolean {
    return this.scenario?.isUnrecoverable === true;
  }

  protected createHost(id: ReplicaId, number: number): Host {
    return new Host(id, this, number);
  }

  requestMembers(
    to: ReplicaId,
    requestId: number,
    request: MembersRequest,
    done: (response: Response) => void,
  ): void {
    const onFrame = (frame: Uint8Array): void => {
      decodeServerFrame(frame, { ...IGNORE_SERVER_FRAMES, onResponse: (_id, response) => done(response) });
    };
    this.connections.request(
      { id: OPERATOR_CLIENT_ID, responseDelayMs: 0, onFrame },
      to,
      encodeRequest(requestId, request),
    );
  }

  override onDown(host: NetworkNode): void {
    super.onDown(host);
    this.connections.onDown(host);
    for (const client of [...this.clients, ...this.probes])
      this.clock.after(this.random.between(1, 5), () => client.onConnectionLost(host.id));
  }

  /** Runs events until one of them starts asynchronous work. Returns false when the run is over. */
  private runUntilAsyncWork(): boolean {
    while (this.violation === null && !this.isFinished) {
      const hasStepped = this.step();
      this.guard(() =>
        this.erasures.checkCompleted(this.reference.completedErasures, () => this.convergence.members),
      );
      if (!hasStepped) return false;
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
   * TTL have ended, all erasures are complete, no membership change is in progress, and all damaged history is repaired.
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
    if (this.reference.leases.size > 0 || !this.watchers.every((watcher) => watcher.hasCaughtUp))
      return false;
    return this.bitRot.whyNotRepaired === '';
  }

  get hasCaughtUp(): boolean {
    const through = this.states.appliedThrough;
    return this.convergence.members.every(
      (host) => host.isUp && (host.state?.appliedThrough ?? 0) >= through && through > 0,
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
