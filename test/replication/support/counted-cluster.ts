/**
 * Three in-process replicas that count their messages and writes. They are the real Replica on the real log and state,
 * over in-memory disks, and advance in lockstep: each turn delivers the messages sent in the previous turn, one frame
 * per link as the transport does, and completes that turn's writes. No clock or randomness is involved, so the same
 * load gives the same counts on every machine.
 */
import type { Identity, ReplicaId } from '@kvd/paxos';
import { type CommandResult, encodeCommand, type Response, type WatchMessage } from '@kvd/store-protocol';
import type { KvdOptions } from '@kvd/daemon';
import type { Replica } from '@kvd/store-service';
import type { MemoryContent } from '@kvd/storage';
import { connectAll, openReplica, REPLICAS } from './open-replica.js';

/** Totals of all three replicas. */
export interface Counts {
  /** Sent between replicas. */
  messages: number;
  frames: number;
  frameBytes: number;
  /** Synced writes, the records in them, and the bytes of those records. */
  logSyncs: number;
  logRecords: number;
  logBytes: number;
  stateSyncs: number;
  stateRecords: number;
  stateBytes: number;
}

const NONE: Counts = {
  messages: 0,
  frames: 0,
  frameBytes: 0,
  logSyncs: 0,
  logRecords: 0,
  logBytes: 0,
  stateSyncs: 0,
  stateRecords: 0,
  stateBytes: 0,
};

const TURNS_MAX = 1_000_000;
const TIMEOUT_MS = 60_000;
const WALL_MS = 1_700_000_000_000;

interface Member {
  readonly identity: Identity;
  readonly replica: Replica;
}

/** The messages that were sent on one link in one turn. */
interface Frame {
  readonly from: ReplicaId;
  readonly to: ReplicaId;
  readonly chunks: Uint8Array[];
}

/** A closed loop of puts in one session, numbered as @kvd/client does. */
interface Load {
  readonly commands: number;
  readonly inFlight: number;
  readonly keys: number;
  readonly valueBytes: number;
}

export class CountedCluster {
  private counts: Counts = { ...NONE };
  private readonly members: Member[] = [];
  /** Completed disk writes, reported in the next turn. */
  private tasks: (() => void)[] = [];
  /** Tasks for the end of this turn. */
  private ends: (() => void)[] = [];
  /** What was sent in this turn, by link. */
  private sent = new Map<number, Frame>();
  private knownLeader: Replica | undefined;
  private turns = 0;
  private lastRequest = 0;
  private session = 0;
  private sequence = 0;

  /** A turn represents about one millisecond: a round trip and a sync in a LAN. */
  private constructor(private readonly tickTurns: number) {}

  static async start(options: KvdOptions): Promise<CountedCluster> {
    const cluster = new CountedCluster(options.tickMs);
    for (const id of REPLICAS) cluster.members.push(await cluster.open(id, options));
    connectAll(cluster.members);
    cluster.turnUntil(() => cluster.leader !== undefined);
    cluster.session = cluster.openSession();
    return cluster;
  }

  /** Puts values in a closed loop, and returns the counts for that load. */
  put({ commands, inFlight, keys, valueBytes }: Load): Counts {
    const before = { ...this.counts };
    const value = new Uint8Array(valueBytes).fill(65);
    const answered = new Set<number>();
    const first = this.sequence + 1;
    const last = this.sequence + commands;
    let lowest = first;
    const send = (): void => {
      const sequence = ++this.sequence;
      const origin = { session: this.session, sequence, lowestUnanswered: lowest };
      const key = Buffer.from(`key${String(sequence % keys).padStart(9, '0')}`);
      this.mutate(encodeCommand({ type: 'put', origin, key, value }), (result) => {
        if (result.type !== 'put') throw new Error(`a put was answered with ${JSON.stringify(result)}`);
        answered.add(sequence);
        while (answered.delete(lowest)) lowest += 1;
      });
    };
    this.turnUntil(() => {
      const underWay = this.sequence + 1 - lowest - answered.size;
      for (let room = inFlight - underWay; room > 0 && this.sequence < last; room -= 1) send();
      return lowest > last;
    });
    return this.since(before);
  }

  /** Opens a watch on all keys at each follower. Returns a counter of the events that each watch receives. */
  watchAtFollowers(): readonly { events: number }[] {
    const followers = this.members.filter((member) => member.replica !== this.leader);
    const watches = followers.map(({ replica }) => {
      const watch = { events: 0 };
      const notify = (_: number, message: WatchMessage): void => {
        if (message.type === 'events') watch.events += message.events.length;
      };
      const all = { from: new Uint8Array(0), to: new Uint8Array(0), fromRevision: 0, previous: false };
      replica.watch({ bufferedBytes: 0, notify }, 1, all);
      return watch;
    });
    this.rest(500);
    return watches;
  }

  /** Runs `turns` turns without requests, and returns the counts for them. */
  rest(turns: number): Counts {
    const before = { ...this.counts };
    for (let i = 0; i < turns; i += 1) this.turn();
    return this.since(before);
  }

  /**
   * Runs until no message or write is in flight. No time passes, and writes complete at once. `onHop` is called before
   * each delivery of the messages in flight.
   */
  runUntilIdle(onHop: () => void): void {
    for (;;) {
      while (this.tasks.length + this.ends.length > 0)
        for (const task of [...this.tasks.splice(0), ...this.ends.splice(0)]) task();
      const frames = [...this.sent.values()];
      if (frames.length === 0) return;
      this.sent.clear();
      onHop();
      for (const frame of frames) this.deliver(frame);
    }
  }

  /** ReplicaApi.isIdle of each replica. */
  get quiet(): readonly boolean[] {
    return this.members.map(({ replica }) => replica.isIdle);
  }

  /** For each replica, the number of slots that it knows to be chosen and has not applied. */
  get unappliedSlots(): readonly number[] {
    return this.members.map(
      ({ replica }) => replica.log.internals.node.chosenThrough - replica.ports.state.appliedThrough,
    );
  }

  private since(before: Counts): Counts {
    const entries = Object.entries(this.counts) as [keyof Counts, number][];
    return Object.fromEntries(
      entries.map(([name, count]) => [name, count - before[name]]),
    ) as unknown as Counts;
  }

  private async open(id: ReplicaId, options: KvdOptions): Promise<Member> {
    const opened = await openReplica(id, options, {
      send: (to, bytes) => this.send(id, to, bytes),
      arriving: () => [],
      endOfTurn: (task) => void this.ends.push(task),
      completed: (task) => void this.tasks.push(task),
    });
    this.count(opened.disk.log, 'log');
    // The write-ahead log (WAL) is created later, once the cluster version is set. A frame counts as one record.
    const { stores } = opened.disk;
    const set = stores.set.bind(stores);
    stores.set = (name, content) => {
      if (name === 'wal') this.count(content, 'log', () => 1);
      return set(name, content);
    };
    this.count(opened.disk.state, 'state');
    this.count(stores.get('values'), 'state');
    return opened;
  }

  private count(
    content: MemoryContent | undefined,
    part: 'log' | 'state',
    recordsIn = (ops: readonly unknown[]): number => ops.length,
  ): void {
    if (content === undefined) throw new Error(`there is no ${part}`);
    const apply = content.apply.bind(content);
    const [syncs, records, bytes] = [`${part}Syncs`, `${part}Records`, `${part}Bytes`] as const;
    content.apply = (ops) => {
      this.counts[syncs] += 1;
      this.counts[records] += recordsIn(ops);
      this.counts[bytes] += ops.reduce((sum, { key, value }) => sum + key.length + (value?.length ?? 0), 0);
      apply(ops);
    };
  }

  private send(from: ReplicaId, to: ReplicaId, bytes: Uint8Array): boolean {
    this.counts.messages += 1;
    const link = from * REPLICAS.length + to;
    const frame = this.sent.get(link) ?? { from, to, chunks: [] };
    frame.chunks.push(bytes);
    this.sent.set(link, frame);
    return true;
  }

  get leader(): Replica | undefined {
    return this.members.find(({ replica }) => {
      const { role, ready } = replica.status();
      return role === 'leader' && ready;
    })?.replica;
  }

  private mutate(command: Uint8Array, done: (result: CommandResult) => void): void {
    // status() is too slow to call for each command.
    if (!this.knownLeader?.log.internals.node.isLeading) this.knownLeader = this.leader;
    const leader = this.knownLeader;
    if (leader === undefined) throw new Error('there is no leader');
    const reply = (_id: number, response: Response): void => {
      if (response.type !== 'result') throw new Error(`refused: ${JSON.stringify(response)}`);
      done(response.result);
    };
    leader.request({ reply }, ++this.lastRequest, { type: 'mutate', timeoutMs: TIMEOUT_MS, command });
  }

  private openSession(): number {
    let session = 0;
    this.mutate(encodeCommand({ type: 'open-session' }), (result) => {
      if (result.type === 'session') ({ session } = result);
    });
    this.turnUntil(() => session > 0);
    return session;
  }

  /** Runs turns until `isDone`, which is called before each turn and may send requests. */
  private turnUntil(isDone: () => boolean): void {
    for (let turns = 0; !isDone(); turns += 1) {
      if (turns > TURNS_MAX) throw new Error(`not done after ${TURNS_MAX} turns`);
      this.turn();
    }
  }

  private deliver({ from, to, chunks }: Frame): void {
    const bytes = Buffer.concat(chunks);
    this.counts.frames += 1;
    this.counts.frameBytes += bytes.length;
    const sender = this.members.find(({ identity }) => identity.replicaId === from) as Member;
    const receiver = this.members.find(({ identity }) => identity.replicaId === to);
    receiver?.replica.onPeerFrame(sender.identity, bytes);
  }

  private turn(): void {
    this.turns += 1;
    const { tasks, sent } = this;
    this.tasks = [];
    this.sent = new Map();
    for (const task of tasks) task();
    for (const frame of sent.values()) this.deliver(frame);
    if (this.turns % this.tickTurns === 0)
      for (const { replica } of this.members) replica.tick(WALL_MS + this.turns);
    while (this.ends.length > 0) {
      const { ends } = this;
      this.ends = [];
      for (const end of ends) end();
    }
  }
}
