/**
 * Gives a drill everything it works with: the cluster, its links, the load, random choices and time. Here it
 * also reports what it did and what it found.
 */
import type { MemberChange, MembersQuery, MembersReport } from '@kvd/protocol';
import { setTimeout as sleep } from 'node:timers/promises';
import { pick } from '../random.js';
import type { DrillCluster } from './cluster/drill-cluster.js';
import type { Network } from './cluster/network.js';
import type { ReplicaState } from './cluster/replica-state.js';
import { request } from './http.js';
import type { Load } from './load/load.js';

/** Something that the drill did to the cluster. */
export interface Injection {
  /** Milliseconds since the load began. */
  readonly atMs: number;
  readonly what: string;
}

/** Something that must hold, and whether it did. */
export interface Check {
  readonly name: string;
  readonly ok: boolean;
  /** What was found, for people. */
  readonly detail: string;
}

/** Drills change members with the code of `kvctl member`, and so try it, too. */
export interface MemberTools {
  readonly MembersClient: new (
    endpoints: readonly string[],
    timeoutMs: number,
  ) => {
    ask(): Promise<MembersReport>;
    request(query: MembersQuery): Promise<MembersReport>;
  };
  readonly progressOf: (
    change: MemberChange,
    report: MembersReport,
    leaderBefore: number,
  ) => { readonly isDone: boolean; readonly stage: string };
}

export interface StageParts {
  readonly members: MemberTools;
  readonly cluster: DrillCluster;
  readonly network: Network;
  readonly load: Load;
  readonly random: () => number;
  readonly dir: string;
  readonly durationMs: number;
  readonly now: () => number;
  readonly onInjection: (injection: Injection) => void;
}

const CALL_MS = 1_000;
const LEADER_MS = 20_000;
const READY_MS = 30_000;

export class Stage {
  readonly cluster: DrillCluster;
  readonly network: Network;
  readonly load: Load;
  readonly dir: string;
  readonly random: () => number;
  readonly injections: Injection[] = [];
  readonly checks: Check[] = [];

  constructor(readonly parts: StageParts) {
    ({
      cluster: this.cluster,
      network: this.network,
      load: this.load,
      dir: this.dir,
      random: this.random,
    } = parts);
  }

  get now(): number {
    return this.parts.now();
  }

  get isOver(): boolean {
    return this.now >= this.parts.durationMs;
  }

  get ids(): readonly number[] {
    return this.cluster.ids;
  }

  /** The number of voters that may fail while the others go on. */
  get tolerated(): number {
    return Math.floor((this.ids.length - 1) / 2);
  }

  /** Reports a fault, right before it is inflicted. */
  inject(what: string): void {
    const injection = { atMs: this.now, what };
    this.injections.push(injection);
    this.parts.onInjection(injection);
  }

  /** Kills replicas (kill -9). */
  async kill(...ids: readonly number[]): Promise<void> {
    this.inject(`kill -9 of ${this.named(ids)}`);
    await this.cluster.kill(...ids);
  }

  /** Kills a replica and removes its data, as if its disk were lost. */
  async wipe(id: number): Promise<void> {
    this.inject(`kill -9 of replica ${id}, and its disk wiped`);
    await this.cluster.kill(id);
    this.cluster.wipe(id);
  }

  /** Starts replicas again and waits until they answer requests. */
  async startAgain(...ids: readonly number[]): Promise<void> {
    this.inject(`${this.named(ids)} started again`);
    this.restart(...ids);
    await this.ready(...ids);
  }

  /** Ends all faults of the links. */
  heal(): void {
    this.inject('links healed');
    this.network.heal();
  }

  /** Sends a request to a replica. @throws Error unless it succeeds */
  async call(id: number, method: 'POST' | 'PUT', path: string, json?: object): Promise<void> {
    const body = json === undefined ? '' : JSON.stringify(json);
    const answer = await request(
      this.cluster.address(id),
      { method, path, headers: { 'content-type': 'application/json' }, body },
      CALL_MS,
    );
    if (answer.status !== 200) throw new Error(`replica ${id}: HTTP ${answer.status} ${answer.body.trim()}`);
  }

  private named(ids: readonly number[]): string {
    if (ids.length === 1) return `replica ${ids[0]}`;
    return ids.length === this.ids.length ? 'all replicas' : `replicas ${ids.join(' and ')}`;
  }

  /**
   * Records whether something holds. Of several checks with one name, the first failure is kept, else the
   * last result.
   */
  check(name: string, ok: boolean, detail: string): void {
    const at = this.checks.findIndex((check) => check.name === name);
    if (at < 0) this.checks.push({ name, ok, detail });
    else if (this.checks[at]?.ok === true) this.checks[at] = { name, ok, detail };
  }

  /** Waits for a random time from `fromMs` to `toMs`. */
  pause(fromMs: number, toMs = fromMs): Promise<void> {
    return sleep(fromMs + this.random() * (toMs - fromMs));
  }

  pick(count: number, from: readonly number[] = this.ids): number[] {
    return pick(this.random, from, count);
  }

  pickOne(from: readonly number[] = this.ids): number {
    return this.pick(1, from)[0] ?? 1;
  }

  others(...than: readonly number[]): number[] {
    return this.ids.filter((id) => !than.includes(id));
  }

  /** Waits for a leader and returns its id. @throws Error when there is none for long */
  async leader(): Promise<number> {
    let leader = 0;
    const found = await this.cluster.waitFor(LEADER_MS, async () => {
      leader = await this.cluster.leaderNow();
      return leader !== 0;
    });
    if (!found) throw new Error(this.cluster.surprises[0] ?? `there was no leader for ${LEADER_MS} ms`);
    return leader;
  }

  /** Starts replicas without waiting for them. Founding members are connected through their proxies. */
  restart(...ids: readonly number[]): void {
    for (const id of ids) this.cluster.start(id, this.network.dialOf(id));
  }

  /** Waits until replicas answer requests. @throws Error when that takes too long */
  async ready(...ids: readonly number[]): Promise<void> {
    await this.until(`replicas ${ids.join(', ')} are ready`, async () => {
      const states = await this.cluster.states(ids);
      return states.length === ids.length && states.every((state) => state.ready);
    });
  }

  /** Waits until the state of a replica satisfies `isSo`. @throws Error when that takes too long */
  async untilState(id: number, what: string, isSo: (state: ReplicaState) => boolean): Promise<void> {
    await this.until(`replica ${id} ${what}`, async () => {
      const state = await this.cluster.state(id);
      return state !== null && isSo(state);
    });
  }

  /** Polls `isSo` until it is true. @throws Error when that takes too long */
  async until(what: string, isSo: () => Promise<boolean>): Promise<void> {
    if (await this.cluster.waitFor(READY_MS, isSo)) return;
    throw new Error(this.cluster.surprises[0] ?? `gave up waiting until ${what} (${READY_MS} ms)`);
  }
}
