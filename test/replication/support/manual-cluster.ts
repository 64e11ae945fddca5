/**
 * Three in-process replicas whose time, network and disks a test steps manually. They are the real Replica with the
 * daemon's settings, on in-memory disks. Used to test situations that would take hours, or that need an unlikely order
 * of events.
 */
import type { ReplicaId } from '@kvd/paxos';
import {
  type Command,
  type CommandResult,
  encodeCommand,
  type Request,
  type Response,
} from '@kvd/store-protocol';
import type { KvdOptions } from '@kvd/daemon';
import { DEFAULT_STATE_OPTIONS } from '@kvd/state';
import { connectAll, type OpenedReplica, openReplica, REPLICAS, type Wiring } from './open-replica.js';

const WALL_MS = 1_700_000_000_000;
const TIMEOUT_MS = 60_000;
const ROUNDS_MAX = 10_000;
/** A link with this many bytes in flight counts as congested (`isLate()`). */
const LATE_BYTES = 64 * 1024;
/** The index of the default cache is so large that allocating it triggers a full garbage collection. */
const STATE_OPTIONS = { ...DEFAULT_STATE_OPTIONS, cacheBytes: 8 * 1024 * 1024 };

export interface Member extends OpenedReplica {
  /** While true, the disk reports no completed writes. */
  hangs: boolean;
  readonly ends: (() => void)[];
  readonly completions: (() => void)[];
}

interface Frame {
  readonly from: ReplicaId;
  readonly to: ReplicaId;
  readonly bytes: Uint8Array;
}

/** One direction of a link with limited bandwidth. */
interface SlowLink {
  readonly bytesPerS: number;
  readonly frames: Frame[];
  /** Bytes of the first queued frame that have already been transmitted. */
  passed: number;
}

/** The response to a request; null until it arrives. */
export interface PendingResponse {
  response: Response | null;
}

export class ManualCluster {
  nowMs = WALL_MS;
  /** Called with each frame in flight; returns the frame to deliver. */
  onFrame: (to: ReplicaId, frame: Uint8Array) => Uint8Array = (_to, frame) => frame;
  private readonly members = new Map<ReplicaId, Member>();
  private readonly cutLinks = new Set<string>();
  private readonly slow = new Map<string, SlowLink>();
  private frames: Frame[] = [];
  private lastRequest = 0;

  private constructor(private readonly options: KvdOptions) {}

  /** `sites` has the sites of replicas 1, 2 and 3. */
  static async start(options: KvdOptions, sites: readonly string[] = []): Promise<ManualCluster> {
    const cluster = new ManualCluster(options);
    for (const id of REPLICAS) cluster.members.set(id, await cluster.open(id, sites[id - 1]));
    connectAll(cluster.members.values());
    cluster.until(() => cluster.leaders().length > 0);
    // Bootstrap needs all three replicas; this gives each of them time to learn that it is complete.
    cluster.advance(1_000);
    return cluster;
  }

  at(id: ReplicaId): Member {
    return this.members.get(id) as Member;
  }

  /** Those of the given replicas that are leaders and ready. */
  leaders(of: readonly ReplicaId[] = REPLICAS): ReplicaId[] {
    return of.filter((id) => {
      const { role, ready } = this.at(id).replica.status();
      return role === 'leader' && ready;
    });
  }

  others(...except: ReplicaId[]): ReplicaId[] {
    return REPLICAS.filter((id) => !except.includes(id));
  }

  /** Drops all frames from and to a replica. Its connections stay open. */
  isolate(id: ReplicaId): void {
    for (const other of this.others(id)) for (const link of linksOf(id, other)) this.cutLinks.add(link);
  }

  reconnect(a: ReplicaId, b: ReplicaId): void {
    for (const link of linksOf(a, b)) this.cutLinks.delete(link);
  }

  /** Limits the link between two replicas to `bytesPerS` in each direction. */
  slowDown(a: ReplicaId, b: ReplicaId, bytesPerS: number): void {
    for (const link of linksOf(a, b)) this.slow.set(link, { bytesPerS, frames: [], passed: 0 });
  }

  mutate(id: ReplicaId, command: Command, timeoutMs = TIMEOUT_MS): PendingResponse {
    return this.request(id, { type: 'mutate', timeoutMs, command: encodeCommand(command) });
  }

  request(id: ReplicaId, request: Request): PendingResponse {
    const answer: PendingResponse = { response: null };
    const reply = (_id: number, response: Response): void => {
      answer.response = response;
    };
    this.at(id).replica.request({ reply }, ++this.lastRequest, request);
    return answer;
  }

  /**
   * Waits for the response and returns its result.
   * @throws Error if the response is an error
   */
  resultOf(answer: PendingResponse, ids: readonly ReplicaId[] = REPLICAS): CommandResult {
    this.until(() => answer.response !== null, ids);
    const { response } = answer;
    if (response?.type !== 'result') throw new Error(`answered with ${JSON.stringify(response)}`);
    return response.result;
  }

  /** Advances time by `ms`, in ticks, for the given replicas. The others receive no ticks. */
  advance(ms: number, ids: readonly ReplicaId[] = REPLICAS): void {
    for (let passed = 0; passed < ms; passed += this.options.tickMs) {
      this.nowMs += this.options.tickMs;
      for (const [name, link] of this.slow) if (!this.cutLinks.has(name)) this.passBytes(link);
      for (const id of ids) this.at(id).replica.tick(this.nowMs);
      this.settle();
    }
  }

  /** Advances time until `condition` is true. */
  until(condition: () => boolean, ids: readonly ReplicaId[] = REPLICAS): void {
    for (let ticks = 0; !condition(); ticks += 1) {
      if (ticks > ROUNDS_MAX) throw new Error(`the condition is still false after ${ROUNDS_MAX} ticks`);
      this.advance(this.options.tickMs, ids);
    }
  }

  /** Delivers all frames and completes all writes, including those that they cause, without advancing time. */
  settle(): void {
    for (let rounds = 0; ; rounds += 1) {
      if (rounds > ROUNDS_MAX) throw new Error(`the replicas still send or write after ${ROUNDS_MAX} rounds`);
      const { frames } = this;
      this.frames = [];
      for (const { from, to, bytes } of frames) {
        if (this.cutLinks.has(`${from} ${to}`)) continue;
        this.at(to).replica.onPeerFrame(this.at(from).identity, this.onFrame(to, bytes));
      }
      let busy = frames.length > 0;
      for (const member of this.members.values()) {
        const ends = member.ends.splice(0);
        const completions = member.hangs ? [] : member.completions.splice(0);
        for (const task of [...ends, ...completions]) task();
        busy ||= ends.length + completions.length > 0;
      }
      if (!busy) return;
    }
  }

  private isLate(from: ReplicaId, to: ReplicaId): boolean {
    const frames = this.slow.get(`${from} ${to}`)?.frames ?? [];
    return frames.reduce((sum, { bytes }) => sum + bytes.length, 0) >= LATE_BYTES;
  }

  private isArriving(link: string): boolean {
    return !this.cutLinks.has(link) && (this.slow.get(link)?.passed ?? 0) > 0;
  }

  private passBytes(link: SlowLink): void {
    link.passed += (link.bytesPerS * this.options.tickMs) / 1000;
    for (let next = link.frames[0]; next && next.bytes.length <= link.passed; next = link.frames[0]) {
      link.passed -= next.bytes.length;
      this.frames.push(next);
      link.frames.shift();
    }
    if (link.frames.length === 0) link.passed = 0;
  }

  private async open(id: ReplicaId, site: string | undefined): Promise<Member> {
    const ends: (() => void)[] = [];
    const completions: (() => void)[] = [];
    const wiring: Wiring = {
      send: (to, bytes) => {
        const frames = this.slow.get(`${id} ${to}`)?.frames ?? this.frames;
        frames.push({ from: id, to, bytes: new Uint8Array(bytes) });
        return true;
      },
      isLate: (to) => this.isLate(id, to),
      sendAhead: (to, bytes) => {
        if (this.isLate(id, to)) this.frames.push({ from: id, to, bytes: new Uint8Array(bytes) });
        return this.isLate(id, to);
      },
      ...(site !== undefined && { steadyMs: () => this.nowMs }),
      arriving: () => this.others(id).filter((from) => this.isArriving(`${from} ${id}`)),
      endOfTurn: (task) => void ends.push(task),
      completed: (task) => void completions.push(task),
    };
    const opened = await openReplica(
      id,
      { ...this.options, ...(site !== undefined && { site }) },
      wiring,
      STATE_OPTIONS,
    );
    return { ...opened, hangs: false, ends, completions };
  }
}

function linksOf(a: ReplicaId, b: ReplicaId): readonly string[] {
  return [`${a} ${b}`, `${b} ${a}`];
}
