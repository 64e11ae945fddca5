/**
 * The engine of the playground web page: a simulated cluster that a player controls move by move. The replicas run the
 * production code inside kvd's simulator, where a `World` is the whole simulation and a `Host` is one machine. The
 * player tries to get two values chosen in one log slot, or a stale read. Messages between replicas stay in flight
 * until a move decides what happens to them, and virtual time barely advances between moves. The same moves always
 * produce the same run.
 *
 * A move is a sequence of words separated by dots. Shared links contain these words, so they cannot be renamed:
 *     put.1 get.1 stand.1 kill.1 start.1 pause.1 wipe.1   act on a replica (stand: campaign)
 *     stall.1                                             stalls or resumes the replica's disk
 *     quorum.1.3                                          asks replica 1 to change the accept quorum to 3
 *     cut.1.2                                             cuts or restores a network link
 *     pass.accept.1.2 drop.… double.… hold.…              act on the oldest such message; an extra number N skips N
 *                                                         (pass: deliver, double: duplicate)
 *     next                                                delivers the oldest message that is not held
 *     wait                                                advances time
 *     heartbeats                                          shows or hides heartbeats
 */
import type { Moment, Step } from '@kvd/console';
import type { Configuration } from '@kvd/paxos';
import {
  decodeServerFrame,
  encodeCommand,
  encodeRequest,
  NO_ORIGIN,
  type Request,
  type Response,
} from '@kvd/store-protocol';
import { decodePeerFrame } from '@kvd/store-service';
import {
  type Host,
  isAcceptedBy,
  lessonPlan,
  type QuorumSizes,
  quorumsOf,
  type ReplicaOverrides,
  DiskViews,
  valueText,
  World,
  wrap,
} from '@kvd/sim';
import { type ClientRequest, describeClient, describeRequest } from './clients.js';
import { type InFlightMessage, describeMessage, describeValue } from './messages.js';

/** Virtual time that passes after each move: long enough for disk writes, far too short for a timeout. */
const MOVE_MS = 1;
/** Time allowed for a process to start and connect. */
const START_MS = 50;
/** The maximum duration of a wait, long enough for an election. */
const WAIT_MS = 1_500;
/** The sequence diagram shows at most this many steps (a replica's action or message). */
const STEPS_MAX = 300;
/** The routine messages that the diagram leaves out: heartbeats and their responses, status reports and pre-votes. */
const HIDDEN_MESSAGE_TYPES = /heartbeat|answer|report|probe/;
/** All puts write the same key, with these values in turn: blue, green, orange, blue2, green2, and so on. */
const COLORS = ['blue', 'green', 'orange'];
const KEY = Buffer.from('colour');
const REQUEST_TIMEOUT_MS = 60_000;
/** The client id of membership changes. The clients that put and get are numbered from 0. */
const OPERATOR_ID = -1;

/** What is shown after a move. */
export interface GameSnapshot extends Pick<Moment, 'replicas' | 'chosen'> {
  /** Sentences that describe the move and its effects. */
  readonly narration: readonly string[];
  readonly inFlight: readonly InFlightMessage[];
  readonly clients: readonly ClientRequest[];
  /** The replicas whose disks are stalled. */
  readonly stalled: readonly number[];
  /** The quorum sizes of the latest chosen configuration. */
  readonly quorums: QuorumSizes;
  readonly showsHeartbeats: boolean;
  /** Describes the safety violation, once one has occurred. */
  readonly verdict: string | null;
  /** The replicas' recent actions and messages. */
  readonly steps: readonly Step[];
}

interface DeliverableMessage extends InFlightMessage {
  isHeld: boolean;
  readonly deliver: () => void;
}

export class Game {
  readonly world: World;
  /** The view before the first move, and one after each. */
  readonly views: GameSnapshot[] = [];
  /** Observes what each replica writes to its log, to show its disk and to work out which values are chosen. */
  readonly #disks: DiskViews;
  /** The values that replicas applied as chosen, by slot. */
  readonly #applied = new Map<number, Set<string>>();
  readonly #cutLinks = new Set<string>();
  readonly #paused = new Set<number>();
  /** The pending writes of each stalled disk. */
  readonly #stalled = new Map<number, (() => void)[]>();
  readonly #clients: ClientRequest[] = [];
  #inFlight: DeliverableMessage[] = [];
  #narration: string[] = [];
  #putCount = 0;
  /** The id of the newest in-flight message. */
  #lastMessageId = 0;
  /** The latest put that was acknowledged to its client. */
  #lastAcknowledgedPut = { revision: 0, value: '' };
  #verdict: string | null = null;
  #showsHeartbeats = false;
  /** Set when a host has started asynchronous work, which must finish before the next simulated event. */
  #hasAsyncWork = false;
  /** The steps since the cluster was bootstrapped, and the number of recorded events processed so far. */
  readonly #steps: Step[] = [];
  #stepsSeen = 0;

  private constructor(replicas: number, bug: ReplicaOverrides) {
    this.#disks = new DiskViews(replicas);
    // Hooks into each replica, on top of `bug`, the disabled Paxos rule. `wrap(object, name, f)` replaces a method with
    // `f(original)`.
    const overrides: ReplicaOverrides = {
      ...bug,
      log: (log, host) => {
        this.#disks.observe(log, host.identity.incarnation);
        wrap(log, 'write', (write) => (batch, done) => {
          // Queue the write if the disk is stalled; otherwise perform it now.
          const stalledWrites = this.#stalled.get(host.id);
          if (stalledWrites === undefined) write(batch, done);
          else stalledWrites.push(() => write(batch, done));
        });
        bug.log?.(log, host);
      },
      state: (state) =>
        wrap(state, 'apply', (apply) => (slot, value) => {
          this.#applied.set(slot, (this.#applied.get(slot) ?? new Set<string>()).add(valueText(value)));
          return apply(slot, value);
        }),
    };
    // Simulation settings without faults or jitter. The argument is the random seed.
    const plan = lessonPlan(1);
    const fastTiming = {
      networkConditions: { ...plan.networkConditions, delayMs: 0.01 },
      syncMs: 0.01,
      readMs: 0.01,
    };
    this.world = new World({ ...plan, ...fastTiming, replicas }, { overrides, record: true });
    wrap(this.world, 'awaitAsyncWork', () => () => (this.#hasAsyncWork = true));
  }

  /** Starts a cluster with replica 1 as the leader. */
  static async open(replicas: number, bug: ReplicaOverrides = {}): Promise<Game> {
    const game = new Game(replicas, bug);
    const { hosts, clock, network } = game.world;
    for (const host of hosts) clock.after(0, () => host.start());
    await game.#run(START_MS / 2);
    await game.#performMove('stand', ['1']);
    await game.#run(WAIT_MS, () => hosts.every(({ state }) => (state?.appliedThrough ?? 0) > 0));
    // Let the cluster settle before messages are intercepted.
    await game.#run(200);
    wrap(
      network,
      'send',
      (send) => (from, to, bytes, isUrgent) =>
        game.#intercept(from as Host, to as Host, bytes) || send(from, to, bytes, isUrgent),
    );
    game.#stepsSeen = game.#recorded.length;
    game.#narration = ['Replica 1 is the leader. Start by sending a put.'];
    game.#captureView();
    return game;
  }

  get #recorded(): readonly Step[] {
    return (this.world.eventLog.recording?.events ?? []) as unknown as Step[];
  }

  async play(move: string): Promise<GameSnapshot> {
    this.#narration = [];
    const [verb = '', ...operands] = move.split('.');
    const sentence = (await this.#performMove(verb, operands)) ?? `“${move}” is not possible here.`;
    await this.#run(MOVE_MS);
    this.#narration.unshift(sentence);
    return this.#captureView();
  }

  /** Returns a description of what was done, or undefined if the move is not possible. */
  async #performMove(verb: string, operands: readonly string[]): Promise<string | undefined> {
    // Undefined unless the first operand is a replica id, as in `put.1`.
    const host = this.world.hosts[Number(operands[0]) - 1];
    if (host !== undefined) {
      if (verb === 'cut') return this.#toggleLink(host.id, Number(operands[1]));
      if (verb === 'quorum') return this.#requestAcceptQuorum(host, Number(operands[1]));
      return this.#actOnReplica(host, verb);
    }
    if (verb === 'heartbeats') {
      this.#showsHeartbeats = !this.#showsHeartbeats;
      return `Heartbeats are ${this.#showsHeartbeats ? 'shown' : 'hidden'} from now on.`;
    }
    const [type, from, to, skipped = 0] = operands;
    const message =
      verb === 'next'
        ? this.#inFlight.find(({ isHeld }) => !isHeld)
        : this.#inFlight.filter((each) => messageNameOf(each) === `${type}.${from}.${to}`)[Number(skipped)];
    if (message !== undefined) return this.#actOnMessage(message, verb);
    if (verb !== 'wait' && verb !== 'next') return undefined;
    // `wait`, or `next` with nothing to deliver: advance time until a replica sends a visible message.
    const startMs = this.world.clock.nowMs;
    const lastId = this.#lastMessageId;
    await this.#run(WAIT_MS, () => this.#lastMessageId > lastId);
    return `${Math.round(this.world.clock.nowMs - startMs)} ms pass.`;
  }

  #actOnMessage(message: DeliverableMessage, verb: string): string | undefined {
    const messageText = `“${message.description}” from replica ${message.from}`;
    if (verb === 'hold') {
      message.isHeld = !message.isHeld;
      return `${messageText} ${message.isHeld ? 'is held' : 'is released'}.`;
    }
    if (verb === 'double') {
      this.#inFlight.push({ ...message, id: ++this.#lastMessageId });
      return `${messageText} is duplicated.`;
    }
    if (!['pass', 'next', 'drop'].includes(verb)) return undefined;
    this.#inFlight = this.#inFlight.filter((each) => each !== message);
    if (verb === 'drop') return `${messageText} is dropped.`;
    message.deliver();
    return `Replica ${message.to} receives ${messageText}.`;
  }

  async #actOnReplica(host: Host, verb: string): Promise<string | undefined> {
    const subject = `Replica ${host.id}`;
    if (verb === 'kill' || verb === 'wipe') {
      if (verb === 'kill') host.crash();
      // With an empty disk, the replica must join. Bootstrapping again would create a different cluster.
      else host.replaceDisk();
      // While this count is above 0, the simulator does not restart the host.
      host.downFaults = 1;
      this.#paused.delete(host.id);
      this.#stalled.delete(host.id);
      this.#inFlight = this.#inFlight.filter(({ to }) => to !== host.id);
      return verb === 'kill'
        ? `${subject} is killed. Only the state on its disk survives.`
        : `${subject} is killed, and its disk is wiped.`;
    }
    if (!host.isUp) {
      if (verb !== 'start') return undefined;
      host.downFaults = 0;
      host.start();
      await this.#run(WAIT_MS, () => host.isUp);
      await this.#run(START_MS);
      return `${subject} restarts from the state on its disk.`;
    }
    if (verb === 'put' || verb === 'get') return this.#sendClientRequest(host.id, verb);
    if (verb === 'stand') {
      host.deliver(() => host.replica?.campaign());
      return `${subject} campaigns.`;
    }
    if (verb === 'stall') return this.#toggleDiskStall(host);
    if (verb !== 'pause') return undefined;
    if (this.#paused.has(host.id)) {
      this.#paused.delete(host.id);
      host.resume();
    } else {
      this.#paused.add(host.id);
      host.pause();
    }
    return `${subject} ${this.#paused.has(host.id) ? 'is paused. Incoming messages are queued' : 'resumes'}.`;
  }

  /** Stalls the disk, or resumes it and performs its queued writes. */
  #toggleDiskStall({ id }: Host): string {
    const queuedWrites = this.#stalled.get(id);
    if (queuedWrites === undefined) this.#stalled.set(id, []);
    else this.#stalled.delete(id);
    for (const write of queuedWrites ?? []) write();
    return `The disk of replica ${id} ${queuedWrites ? 'resumes' : 'stalls'}.`;
  }

  #toggleLink(a: number, b: number): string | undefined {
    if (a === b || this.world.hosts[b - 1] === undefined) return undefined;
    if (this.#cutLinks.delete(networkLinkKeyOf(a, b))) return `The link between ${a} and ${b} is restored.`;
    this.#cutLinks.add(networkLinkKeyOf(a, b));
    this.#inFlight = this.#inFlight.filter(
      ({ from, to }) => networkLinkKeyOf(from, to) !== networkLinkKeyOf(a, b),
    );
    return `The link between ${a} and ${b} is cut.`;
  }

  /** Requests a membership change, as `kvctl member quorum` does, and waits for the leader to act on it. */
  async #requestAcceptQuorum(host: Host, size: number): Promise<string | undefined> {
    if (!host.isUp || !Number.isInteger(size) || size < 1 || size > this.world.hosts.length) return undefined;
    // `plan` would make it a dry run. `force` allows the change even if too few replicas are reachable afterward.
    const change = { type: 'accept-quorum', size } as const;
    const request = {
      type: 'members',
      change,
      plan: false,
      force: true,
      timeoutMs: REQUEST_TIMEOUT_MS,
    } as const;
    const lastId = this.#lastMessageId;
    let hasResponse = false;
    this.#send(OPERATOR_ID, host.id, request, (response) => {
      hasResponse = true;
      if (response.type === 'error')
        this.#narration.push(`The change of the accept quorum fails: ${response.message}.`);
    });
    await this.#run(WAIT_MS, () => hasResponse || this.#lastMessageId > lastId);
    return `An operator asks replica ${host.id} to change the accept quorum to ${size}.`;
  }

  #send(clientId: number, replica: number, request: Request, onResponse: (response: Response) => void): void {
    const handlers = {
      onResponse: (_: number, response: Response) => onResponse(response),
      onWelcome: () => undefined,
      onWatchMessage: () => undefined,
    };
    const client = {
      id: clientId,
      responseDelayMs: 0,
      onFrame: (frame: Uint8Array) => decodeServerFrame(frame, handlers),
    };
    this.world.connections.request(client, replica, encodeRequest(1, request));
  }

  /** See COLORS. */
  #nextPutValue(): string {
    const color = COLORS[this.#putCount % COLORS.length];
    const round = Math.floor(this.#putCount / COLORS.length) + 1;
    this.#putCount += 1;
    return `${color}${round > 1 ? round : ''}`;
  }

  #sendClientRequest(replica: number, verb: 'put' | 'get'): string {
    const id = this.#clients.length;
    const value = verb === 'put' ? this.#nextPutValue() : '';
    const pending: ClientRequest = { replica, verb, value, result: { type: 'pending' } };
    // A linearizable read must see at least the put that was acknowledged before it began.
    const precedingPut = this.#lastAcknowledgedPut;
    const onResponse = (response: Response): void => {
      let result: ClientRequest['result'] = { type: 'unknown' };
      if (response.type === 'entry') {
        const read = response.entry === null ? null : Buffer.from(response.entry.value).toString();
        result = { type: 'read', value: read };
        if (response.revision < precedingPut.revision)
          this.#verdict ??= `Stale read: a client read ${read ?? 'no value'}, although ${precedingPut.value} was acknowledged before the read began.`;
      } else if (response.type === 'result' && response.result.type === 'put') {
        result = { type: 'acknowledged' };
        if (response.result.revision > this.#lastAcknowledgedPut.revision)
          this.#lastAcknowledgedPut = { ...response.result, value };
      }
      const completed = { ...pending, result };
      this.#clients[id] = completed;
      this.#narration.push(describeClient(completed));
    };
    const command = encodeCommand({ type: 'put', origin: NO_ORIGIN, key: KEY, value: Buffer.from(value) });
    // `revision: 0` reads the current state.
    const request =
      verb === 'put'
        ? ({ type: 'mutate', command } as const)
        : ({ type: 'get', consistency: 'linearizable', key: KEY, revision: 0 } as const);
    this.#clients.push(pending);
    this.#send(id, replica, { ...request, timeoutMs: REQUEST_TIMEOUT_MS }, onResponse);
    return `A client asks ${describeRequest(pending)}.`;
  }

  /** Intercepts a message from the network. Returns false if the message should be delivered without being shown. */
  #intercept({ id: from, identity }: Host, receiver: Host, bytes: Uint8Array): boolean {
    const to = receiver.id;
    let isIntercepted = this.#cutLinks.has(networkLinkKeyOf(from, to));
    if (isIntercepted || identity === null || !receiver.isUp) return isIntercepted;
    decodePeerFrame(bytes, ({ message }) => {
      const description = describeMessage(message, this.#showsHeartbeats);
      const inFlightOnLink = this.#inFlight.filter((each) => each.from === from && each.to === to);
      // A hidden message must not overtake one that the player can see, so it is dropped instead.
      isIntercepted = description !== null || inFlightOnLink.length > 0;
      // Retransmissions of a message that is still in flight would only clutter the page.
      if (description === null || inFlightOnLink.some((each) => each.description === description)) return;
      const deliver = (): void => receiver.deliver(() => receiver.onFrame(identity, bytes));
      this.#inFlight.push({
        id: ++this.#lastMessageId,
        from,
        to,
        type: message.type,
        description,
        isHeld: false,
        deliver,
      });
    });
    return isIntercepted;
  }

  /** Advances virtual time by `ms`, stopping early once `isDone` returns true. */
  async #run(ms: number, isDone = (): boolean => false): Promise<void> {
    const { world } = this;
    const endMs = world.clock.nowMs + ms;
    for (let hasMore = true; hasMore && !isDone();) {
      // Let asynchronous work, such as opening a directory, finish before the next event.
      if (this.#hasAsyncWork) await new Promise((resolve) => setImmediate(resolve));
      this.#hasAsyncWork = false;
      world.network.flush();
      world.guard(() => (hasMore = world.clock.step(endMs)));
    }
  }

  /** The configuration whose members vote on the slot, according to the simulator's invariant checker. */
  #configurationOf(slot: number): Configuration {
    const { chain } = this.world.protocol;
    const configuration = chain.governing(slot) ?? chain.latest?.configuration;
    if (configuration === undefined) throw new Error('the cluster is not bootstrapped');
    return configuration;
  }

  /** Describes one replica and its disk. */
  #viewOfReplica(host: Host): GameSnapshot['replicas'][number] {
    const { id, identity, replica } = host;
    // Disks are identified by incarnation (the id of a data directory). An empty id stands for a wiped disk.
    const isWiped = host.isDiskLost && !host.isUp;
    const disk = this.#disks.diskOf(isWiped ? '' : (identity?.incarnation ?? ''));
    const { role, leader, chosenThrough } = replica?.status() ?? {
      role: 'down',
      leader: 0,
      chosenThrough: disk.chosenThrough,
    };
    const state = this.#paused.has(id) ? 'is paused' : (STATES[role] ?? (leader === 0 ? 'waits' : 'follows'));
    const cutFrom = this.world.hosts
      .map((other) => other.id)
      .filter((other) => this.#cutLinks.has(networkLinkKeyOf(id, other)));
    // `isKnown`: this replica knows that the slot is chosen.
    const log = disk.entries.map((entry) => ({ ...entry, isKnown: entry.slot <= chosenThrough }));
    return { id, state, promised: disk.promised, cutFrom, log };
  }

  /** Adds the events that were recorded since the last view to the sequence diagram. */
  #collectNewSteps(): void {
    const newSteps = this.#recorded.slice(this.#stepsSeen);
    this.#steps.push(...newSteps.filter(({ message = '' }) => !HIDDEN_MESSAGE_TYPES.test(message)));
    this.#stepsSeen = this.#recorded.length;
  }

  /** The values that a quorum has on disk or that a replica applied. More than one is a safety violation. */
  #valuesChosenIn(slot: number): string[] {
    const valuesOnQuorum = this.#disks.chosenIn(slot, (voters) =>
      isAcceptedBy(this.#configurationOf(slot), voters),
    );
    return [...new Set([...valuesOnQuorum, ...(this.#applied.get(slot) ?? [])])];
  }

  /** Narrates the slot's values that were chosen since the last view, and records a violation if there are several. */
  #reportChosen(slot: number, values: readonly string[]): void {
    const previousView = this.views.at(-1);
    // The first view narrates nothing.
    const previouslyChosen =
      previousView === undefined ? values : (previousView.chosen[slot - 1]?.values ?? []);
    for (const value of values.filter((each) => !previouslyChosen.includes(each)))
      this.#narration.push(`In slot ${slot}, ${describeValue(value)} is chosen.`);
    if (values.length > 1)
      this.#verdict ??= `Two values are chosen in slot ${slot}: ${values.map(describeValue).join(' and ')}.`;
  }

  /** Builds the view of the current situation, and appends it to `views`. */
  #captureView(): GameSnapshot {
    const replicas = this.world.hosts.map((host) => this.#viewOfReplica(host));
    this.#collectNewSteps();
    const lastSlot = Math.max(...replicas.map(({ log }) => log.at(-1)?.slot ?? 0), ...this.#applied.keys());
    const chosen = Array.from({ length: lastSlot }, (_, index) => {
      const slot = index + 1;
      const values = this.#valuesChosenIn(slot);
      this.#reportChosen(slot, values);
      return { slot, values };
    });
    const view: GameSnapshot = {
      replicas,
      chosen,
      narration: this.#narration,
      inFlight: this.#inFlight.map((message) => ({ ...message })),
      clients: [...this.#clients],
      quorums: quorumsOf(this.#configurationOf(Number.POSITIVE_INFINITY)),
      stalled: [...this.#stalled.keys()],
      showsHeartbeats: this.#showsHeartbeats,
      verdict: this.#verdict,
      steps: this.#steps.slice(-STEPS_MAX).map((step) => ({ ...step })),
    };
    this.views.push(view);
    return view;
  }
}

/**
 * The `state` of a replica in a view, by role. These strings are hashed into shared links (link.ts), so they must not
 * change.
 */
const STATES: Readonly<Record<string, string>> = {
  leader: 'leads',
  candidate: 'stands',
  learner: 'has no vote',
  down: 'down',
};

const networkLinkKeyOf = (a: number, b: number): string => `${Math.min(a, b)}.${Math.max(a, b)}`;

/** The name by which moves refer to a message. */
export const messageNameOf = ({ type, from, to }: InFlightMessage): string => `${type}.${from}.${to}`;
