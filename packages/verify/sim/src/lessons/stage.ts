/**
 * The simulated three-replica cluster on which a lesson runs: real replicas on a virtual network and virtual disks. A
 * lesson is a script that teaches Paxos in the web console. It waits for a condition, then injects a fault or sends a
 * request at exactly that moment. The same seed always produces the same run.
 */
import {
  decodeServerFrame,
  encodeCommand,
  encodeRequest,
  NO_ORIGIN,
  type Response,
} from '@kvd/store-protocol';
import type { LogStore } from '@kvd/log-core';
import type { Host } from '../host/host.js';
import { IGNORE_SERVER_FRAMES } from '../network/connections.js';
import { type OverrideContext, type ReplicaOverrides, NO_OVERRIDES } from '../overrides.js';
import type { Plan } from '../plan/plan.js';
import { findTarget } from '../run/cluster.js';
import { World } from '../run/world.js';
import { type DiskView, DiskViews } from './disk-view.js';

/** The maximum virtual time that a lesson waits for a condition. */
const WAIT_TIMEOUT_MS = 8_000;
export const REPLICAS = [1, 2, 3] as const;
const KEY = 'colour';

/**
 * One recorded event, in the format of the trace files that the console plays (TESTING.md). Either something that
 * `replica` did (`type` is `promised`, `proposed` and so on), or a message (`type` is `message`) that was sent at the
 * time `at` and received at the time `arrives`.
 */
export interface RecordedStep {
  readonly type: string;
  readonly at: number;
  readonly replica?: number;
  readonly from?: number | string;
  readonly to?: number;
  readonly message?: string;
  readonly slot?: number;
  readonly ballot?: string;
  readonly arrives?: number | null;
}

/** A client's put and the response to it. */
export interface LessonPut {
  readonly value: string;
  readonly replica: number;
  /** `done` for success, `unknown` for any error, and null until the response arrives. */
  answer: 'done' | 'unknown' | null;
}

export class LessonCluster {
  readonly world: World;
  readonly puts: LessonPut[] = [];
  /** The blocked directions, as `FROM-TO`: for example, `1-3`. */
  readonly blockedLinks = new Set<string>();
  /** The number of faults that the lesson has injected so far. */
  faults = 0;
  readonly disks = new DiskViews();

  private constructor(
    seed: number,
    /** Patches that give the replicas a deliberate bug, or NO_OVERRIDES. */
    readonly bug: ReplicaOverrides,
  ) {
    // Runs for each replica's log: records its writes for `disks`, and plants the bug.
    const log = (store: LogStore, context: OverrideContext): void => {
      this.disks.observe(store, context.identity.incarnation);
      bug.log?.(store, context);
    };
    this.world = new World(lessonPlan(seed), { overrides: { ...bug, log }, record: true });
  }

  /** True if no bug is planted, in which case the invariant checkers must find no violation. */
  get hasNoBug(): boolean {
    return this.bug === NO_OVERRIDES;
  }

  /** Starts a cluster with replica 1 as the leader. */
  static async open(seed: number, bug: ReplicaOverrides = NO_OVERRIDES): Promise<LessonCluster> {
    const cluster = new LessonCluster(seed, bug);
    for (const host of cluster.world.hosts) cluster.world.clock.after(host.id, () => host.start());
    await cluster.until('replica 1 leads', () => cluster.leader === 1 && cluster.isSettled);
    return cluster;
  }

  /**
   * Runs the cluster until `condition` returns true.
   * @throws Error if that does not happen in time
   */
  async until(what: string, condition: () => boolean): Promise<void> {
    const { clock } = this.world;
    const endMs = clock.nowMs + WAIT_TIMEOUT_MS;
    while (!condition()) {
      if (!(await this.#step(endMs)))
        throw new Error(`seed ${this.world.plan.seed}: timed out waiting until ${what}`);
    }
  }

  untilAnswered(put: LessonPut): Promise<void> {
    return this.until(`${put.value} is done`, () => put.answer !== null);
  }

  /** Runs the cluster until `replica` has promised a ballot of `candidate`. */
  untilPromised(replica: number, candidate: number): Promise<void> {
    return this.until(`replica ${replica} promises`, () =>
      this.hasRecorded({ type: 'promised', replica, to: candidate }),
    );
  }

  untilElected(id: number): Promise<void> {
    return this.until(`replica ${id} leads`, () => this.leads(id));
  }

  untilStored(id: number, slot: number): Promise<void> {
    return this.until(
      `replica ${id} has slot ${slot} on its disk`,
      () => this.disk(id).at(slot) !== undefined,
    );
  }

  async runFor(ms: number): Promise<void> {
    const endMs = this.world.clock.nowMs + ms;
    while (await this.#step(endMs));
  }

  /** The steps recorded so far. For a message in flight, `arrives` is null. */
  get steps(): readonly RecordedStep[] {
    return (this.world.eventLog.recording?.events ?? []) as unknown as RecordedStep[];
  }

  get nowMs(): number {
    return this.world.clock.nowMs;
  }

  host(id: number): Host {
    const host = this.world.hosts[id - 1];
    if (host === undefined) throw new Error(`there is no replica ${id}`);
    return host;
  }

  disk(id: number): DiskView {
    return this.disks.diskOf(this.host(id).identity?.incarnation ?? '');
  }

  /** The leader with the highest ballot, or 0 if there is none. */
  get leader(): number {
    const { id } = findTarget(this.world, 'leader');
    return this.leads(id) ? id : 0;
  }

  leads(id: number): boolean {
    return this.host(id).replica?.status().role === 'leader';
  }

  /** The leader that this replica follows, or 0 if it has none. */
  leaderOf(id: number): number {
    return this.host(id).replica?.status().leader ?? 0;
  }

  /** True if a step or message with these fields has been recorded. */
  hasRecorded(fields: Partial<RecordedStep>): boolean {
    return lastWith(this.steps, fields) !== undefined;
  }

  /** True if the latest chosen configuration lists the replica's current data directory (its incarnation). */
  isMember(id: number): boolean {
    return this.world.protocol.chain.members.some(
      ({ incarnation }) => incarnation === this.host(id).identity?.incarnation,
    );
  }

  /** The last slot that the replica knows to be chosen. */
  knownThrough(id: number): number {
    return this.host(id).replica?.status().chosenThrough ?? this.disk(id).chosenThrough;
  }

  /** True if all replicas have applied the same slots, and at least one. */
  get isSettled(): boolean {
    const applied = REPLICAS.map((id) => this.host(id).state?.appliedThrough ?? 0);
    return Math.min(...applied) > 0 && Math.min(...applied) === Math.max(...applied);
  }

  /** True if all disks hold the same values. */
  get hasEqualLogs(): boolean {
    const logs = REPLICAS.map((id) =>
      this.disk(id)
        .entries.map(({ slot, value }) => `${slot} ${value}`)
        .join(),
    );
    return this.isSettled && new Set(logs).size === 1;
  }

  // Actions of a lesson

  /** Sends a client's put to a replica. */
  put(replica: number, value: string): LessonPut {
    const put: LessonPut = { value, replica, answer: null };
    // NO_ORIGIN: the put belongs to no client session.
    const command = encodeCommand({
      type: 'put',
      origin: NO_ORIGIN,
      key: Buffer.from(KEY),
      value: Buffer.from(value),
    });
    const onResponse = (_: number, response: Response): void => {
      put.answer = response.type === 'error' ? 'unknown' : 'done';
    };
    const client = {
      id: this.puts.length,
      responseDelayMs: 0,
      onFrame: (frame: Uint8Array) => decodeServerFrame(frame, { ...IGNORE_SERVER_FRAMES, onResponse }),
    };
    this.puts.push(put);
    const frame = encodeRequest(1, { type: 'mutate', timeoutMs: WAIT_TIMEOUT_MS, command });
    this.world.connections.request(client, replica, frame);
    return put;
  }

  /** Cuts every link between `some` and `others`. Messages in flight on those links are lost. */
  partition(some: readonly number[], others: readonly number[]): void {
    this.faults += 1;
    this.#forEachLink(some, others, (from, to) => {
      if (this.blockedLinks.has(`${from}-${to}`)) return;
      this.blockedLinks.add(`${from}-${to}`);
      // The connection just goes silent.
      const notifiesReplicas = false;
      this.world.network.block(from, to, notifiesReplicas);
    });
  }

  heal(some: readonly number[], others: readonly number[]): void {
    this.#forEachLink(some, others, (from, to) => {
      if (this.blockedLinks.delete(`${from}-${to}`)) this.world.network.unblock(from, to);
    });
  }

  /** Crashes the replica, which loses its unfinished writes and stays down until start() is called. */
  kill(id: number): void {
    this.faults += 1;
    this.host(id).crash('lost');
    // A machine stays down while its count of faults is above 0.
    this.host(id).downFaults += 1;
  }

  /** Makes the replica campaign immediately, without a probe (Raft: pre-vote). */
  campaign(id: number): void {
    this.host(id).deliver(() => this.host(id).replica?.campaign());
  }

  /** Starts the process of a replica that was killed. */
  start(id: number): void {
    this.host(id).downFaults -= 1;
    this.host(id).start();
  }

  /** Kills the replica and erases its disk. */
  wipe(id: number): void {
    const host = this.host(id);
    const isUndetectableAtStartup = true;
    host.recordDiskLoss(isUndetectableAtStartup);
    this.kill(id);
    host.disk.wipe();
  }

  /** Calls `act` for both directions of every link between `some` and `others`. */
  #forEachLink(
    some: readonly number[],
    others: readonly number[],
    act: (from: number, to: number) => void,
  ): void {
    for (const a of some)
      for (const b of others) {
        act(a, b);
        act(b, a);
      }
  }

  /** Runs the next event and returns true, or returns false if none is due by `endMs`. */
  async #step(endMs: number): Promise<boolean> {
    const { world } = this;
    let hasStepped = false;
    world.network.flush();
    world.guard(() => {
      hasStepped = world.clock.step(endMs);
    });
    // Let asynchronous work, such as opening a directory, finish before the next event.
    await new Promise((resolve) => setImmediate(resolve));
    world.network.flush();
    return hasStepped;
  }
}

/** The last step or message that has these fields. */
export function lastWith(
  steps: readonly RecordedStep[],
  fields: Partial<RecordedStep>,
): RecordedStep | undefined {
  return steps.findLast((step) =>
    Object.entries(fields).every(([name, value]) => step[name as keyof RecordedStep] === value),
  );
}

/**
 * The simulator settings for lessons (plan/plan.ts describes each field): kvd's real timing, with a network and disks
 * that have no faults or jitter.
 */
export function lessonPlan(seed: number): Plan {
  return {
    seed,
    skipsComparisons: true,
    scenario: 'lesson',
    replicas: REPLICAS.length,
    spares: 0,
    witnesses: [],
    acceptQuorum: 0,
    readmit: 'auto',
    tickMs: 20,
    electionTimeoutMs: 400,
    heartbeatMs: 60,
    // A new configuration takes effect this many slots after the slot in which it is chosen.
    alpha: 2,
    inFlightSlots: 2,
    batchCommands: 16,
    snapshotSlots: 10_000,
    promiseEntries: 1024,
    lateFrames: false,
    hasSeparateWriteQueues: false,
    clockRates: REPLICAS.map(() => 1),
    networkConditions: { loss: 0, duplication: 0, reordering: 0, delayMs: 1, jitterMs: 0 },
    syncMs: 0.5,
    readMs: 0.1,
    keys: 1,
    // In effect never: the script decides when faults end and when the run is over.
    faultsEndMs: 1e9,
    graceMs: 1e9,
    endMs: 1e9,
    clients: [],
    faults: [],
    operations: [],
  };
}
