/**
 * The object through which a drill (a fault-injection test, see catalog/) does its work. It gives access to a cluster
 * of real kvd processes, the proxies between them (`network`), and the clients that run in the background (`load`). It
 * also has seeded random choices and ways to wait, and collects the injected faults and check results for the report.
 */
import { connect, type KvdClient } from '@kvd/client';
import type { MemberChange, MembersQuery, MembersReport } from '@kvd/store-protocol';
import { setTimeout as sleep } from 'node:timers/promises';
import { sample, seededRandom } from '@kvd/load-generator';
import type { DrillCluster, ReplicaState, Condition } from './cluster/drill-cluster.js';
import { errorOf, request } from './cluster/http.js';
import { DrillNetwork } from './cluster/network.js';
import { CONNECT_MS } from './load/drill-client.js';
import { LoadGenerator } from './load/load.js';
import type { LiveProgress } from './report/live-progress.js';
import type { DrillCheck, DrillSettings, Injection } from './report/result.js';

export interface DrillContextOptions {
  /** Receives progress updates. */
  readonly progress: LiveProgress;
  /** Drills change the membership with the code of `kvctl member`, and so test that code as well. */
  readonly members: {
    readonly MembersClient: new (
      endpoints: readonly string[],
      timeoutMs: number,
    ) => {
      list(): Promise<MembersReport>;
      request(query: MembersQuery): Promise<MembersReport>;
    };
    /** Tells from `report` whether `change` is complete. `stage` says what the change is still waiting for. */
    progressOf(
      change: MemberChange,
      report: MembersReport,
      leaderBefore: number,
    ): { readonly isDone: boolean; readonly stage: string };
  };
}

/** Timeouts: for a chaos request, for a leader to be elected, and for any other awaited condition. */
const CHAOS_REQUEST_TIMEOUT_MS = 1_000;
const LEADER_TIMEOUT_MS = 20_000;
const CONDITION_TIMEOUT_MS = 30_000;
const WARM_UP_MS = 300;

export class DrillContext {
  readonly network = new DrillNetwork();
  readonly load: LoadGenerator;
  readonly random: () => number;
  readonly injections: Injection[] = [];
  readonly checks: DrillCheck[] = [];
  /** The origin of all timestamps. It is reset when the load begins. */
  startMs = performance.now();
  /** When the drill's time is over. */
  private endMs: number;

  constructor(
    readonly setting: DrillSettings,
    readonly cluster: DrillCluster,
    readonly options: DrillContextOptions,
  ) {
    this.random = seededRandom(setting.seed);
    this.endMs = setting.durationMs;
    this.load = new LoadGenerator(setting, cluster.endpoints, () => this.now);
  }

  /** Milliseconds since `startMs`. */
  get now(): number {
    return performance.now() - this.startMs;
  }

  msSince(fromMs: number): number {
    return Math.round(this.now - fromMs);
  }

  get ids(): readonly number[] {
    return this.cluster.ids;
  }

  /** The number of voters that can fail without loss of availability. */
  get toleratedFailures(): number {
    return Math.floor((this.ids.length - 1) / 2);
  }

  /** Reports a fault, right before it is injected. */
  recordInjection(what: string): void {
    const injection = { atMs: this.now, what };
    this.injections.push(injection);
    this.options.progress.injected(injection);
  }

  /**
   * Records the result of a check. For several checks with the same name, the first failure is kept, or else the last
   * result.
   */
  check(name: string, ok: boolean, detail: string): void {
    const existing = this.checks.find((check) => check.name === name);
    if (existing === undefined) this.checks.push({ name, ok, detail });
    else if (existing.ok) Object.assign(existing, { ok, detail });
  }

  // Fault injection and recovery

  /** Kills replicas (kill -9). */
  async kill(...ids: readonly number[]): Promise<void> {
    this.recordInjection(`kill -9 of ${this.describeReplicas(ids)}`);
    await this.cluster.kill(...ids);
  }

  /** Starts replicas without waiting for them. Initial members are connected through their proxies. */
  restart(...ids: readonly number[]): void {
    for (const id of ids) this.cluster.start(id, this.network.dialFlagOf(id));
  }

  /** Restarts replicas and waits until they are ready. */
  async restartAndWait(...ids: readonly number[]): Promise<void> {
    this.recordInjection(`${this.describeReplicas(ids)} restarted`);
    this.restart(...ids);
    await this.waitUntilReady(...ids);
  }

  /** Heals all network links. */
  heal(): void {
    this.recordInjection('links healed');
    this.network.heal();
  }

  /**
   * Calls the fault-injection API built into a replica. `campaign` makes the replica start an election. An object sets
   * how its Paxos roles fail at random, as in `{ failRate: 0.25, roles: ['acceptor'] }`.
   * @throws Error if the request fails
   */
  async chaos(id: number, action: 'campaign' | object): Promise<void> {
    const call =
      action === 'campaign'
        ? { method: 'POST', path: '/v1/chaos/campaign' }
        : { method: 'PUT', path: '/v1/chaos', body: JSON.stringify(action) };
    const reply = await request(this.cluster.address(id), call, CHAOS_REQUEST_TIMEOUT_MS);
    if (reply.status !== 200) throw new Error(`replica ${id}: ${errorOf(reply)}`);
  }

  /** Like repeat(), and gives `round` a client of its own. `name` and `timeoutMs` are options of that client. */
  async repeatWithClient(
    name: string,
    timeoutMs: number,
    round: (kv: KvdClient, count: number) => Promise<void>,
  ): Promise<void> {
    const kv = await connect({
      endpoints: this.cluster.endpoints,
      name,
      timeoutMs,
      connectTimeoutMs: CONNECT_MS,
    });
    try {
      await this.repeat((count) => round(kv, count));
    } finally {
      await kv.close();
    }
  }

  // Random choices

  /** Picks `count` different replicas at random. */
  pick(count: number, from: readonly number[] = this.ids): number[] {
    return sample(this.random, from, count);
  }

  /** Picks any replica but these. */
  pickOne(...excluded: readonly number[]): number {
    return this.pick(1, this.others(...excluded))[0] ?? 1;
  }

  others(...excluded: readonly number[]): number[] {
    return this.ids.filter((id) => !excluded.includes(id));
  }

  // Waiting. Methods that wait for a condition throw an Error on timeout.

  /**
   * Lets the load run before the first fault. If a slow machine needs longer for that, the drill ends later. It also goes on if some
   * kind of operation never succeeds, because its checks report that more precisely than a timeout.
   */
  async warmUp(): Promise<void> {
    await this.sleep(WARM_UP_MS);
    const sleptUntilMs = this.now;
    await this.cluster.waitFor(CONDITION_TIMEOUT_MS, () => this.load.isWarm);
    this.endMs += this.now - sleptUntilMs;
  }

  /** Repeats `round` until the drill's time is over, and at least once. `count` begins with 1. */
  async repeat(round: (count: number) => Promise<void>): Promise<void> {
    let count = 0;
    do await round(++count);
    while (this.now < this.endMs);
  }

  /** Waits until the drill's time is over. */
  sleepUntilEnd(): Promise<void> {
    return sleep(Math.max(0, this.endMs - this.now));
  }

  /** Waits for a random time from `fromMs` to `toMs`. */
  sleep(fromMs: number, toMs = fromMs): Promise<void> {
    return sleep(fromMs + this.random() * (toMs - fromMs));
  }

  /** Waits for a leader that a majority agrees on, and returns its id. */
  async waitForLeader(): Promise<number> {
    let leader = 0;
    await this.cluster.expect(
      LEADER_TIMEOUT_MS,
      async () => {
        const states = await this.cluster.states();
        const isAgreed = (id: number): boolean =>
          states.filter((state) => state.leader === id).length * 2 > this.ids.length;
        leader = states.find(({ id, role }) => role === 'leader' && isAgreed(id))?.id ?? 0;
        return leader !== 0;
      },
      () => `there was no leader for ${LEADER_TIMEOUT_MS} ms`,
    );
    return leader;
  }

  /** Waits until the replicas are ready to serve requests. */
  waitUntilReady(...ids: readonly number[]): Promise<void> {
    return this.until(`replicas ${ids.join(', ')} are ready`, () =>
      this.cluster.allSatisfy((state) => state.ready, ids),
    );
  }

  /**
   * Waits until the status of a replica satisfies `predicate`. `what` describes the condition for the timeout error.
   */
  untilState(id: number, what: string, predicate: (state: ReplicaState) => boolean): Promise<void> {
    return this.until(`replica ${id} ${what}`, () => this.cluster.allSatisfy(predicate, [id]));
  }

  until(what: string, predicate: Condition): Promise<void> {
    return this.cluster.expect(
      CONDITION_TIMEOUT_MS,
      predicate,
      () => `timed out waiting until ${what} (${CONDITION_TIMEOUT_MS} ms)`,
    );
  }

  private describeReplicas(ids: readonly number[]): string {
    if (ids.length === 1) return `replica ${ids[0]}`;
    return ids.length === this.ids.length ? 'all replicas' : `replicas ${ids.join(' and ')}`;
  }
}
