/**
 * Remote clients of the log. They run the production senders, over simulated connections that delay, break, and deliver late.
 * command-checker.ts checks that their calls are applied once and in order, that they learn the true outcome, and that their
 * queries are linearizable. This file adds that a call which waits long enough gets its result.
 */
import {
  CommandSender,
  type Exchange,
  LogCall,
  type LogChannel,
  type LogSenderHost,
  QuerySender,
} from '@kvd/client/core';
import { decodeValue, encodeValue, type RemoteClient, synchronous } from '@kvd/machine';
import { type ErrorCode, KvdError, TIMEOUT_MS_MAX } from '@kvd/protocol';
import {
  type ClientRequest,
  type ClientResponse,
  decodeClientRequests,
  decodeClientResponses,
  encodeClientRequest,
  encodeClientResponse,
  encodeReturned,
  prepareValue,
  errorResponseOf,
} from '@kvd/protocol/machine';
import { safety } from '../checkers/violation.js';
import { Random } from '../run/random.js';
import type { ApplicationContext, ApplicationHost } from './application-host.js';
import { returned } from './reference.js';

type World = ApplicationContext & { readonly hosts: readonly ApplicationHost[] };

const CLIENTS = 2;
const BURSTS = 14;
const TICK_MS = 50;
/** A client leaves a replica that has not answered for this long. */
const STUCK_MS = 1_000;
const TIMEOUTS_MS = [100, 600, TIMEOUT_MS_MAX, TIMEOUT_MS_MAX];
const REFUSALS: readonly ErrorCode[] = ['KVD_UNAVAILABLE', 'KVD_BAD_REQUEST'];

export class RemoteClients {
  private readonly clients: readonly Client[];

  constructor(world: World) {
    this.clients = Array.from({ length: CLIENTS }, (_, at) => new Client(world, `client ${at + 1}`));
  }

  get hasPendingCalls(): boolean {
    return this.clients.some(({ commands, queries }) => commands.hasCalls || queries.hasCalls);
  }

  start(): void {
    for (const client of this.clients) client.start();
  }
}

class Client implements LogSenderHost<Connection> {
  current: Connection | null = null;
  readonly commands: CommandSender<Connection>;
  readonly queries: QuerySender<Connection>;
  readonly dice: Random;
  private lastProgressMs = 0;
  private isPumpScheduled = false;
  private readonly usedReplicas = new Set<string>();

  constructor(
    readonly world: World,
    readonly name: string,
  ) {
    const dice = new Random(world.plan.seed, name);
    const limits = { inFlightMax: dice.pick([2, 8, 100]), inFlightBytesMax: 1_000_000 };
    this.dice = dice;
    this.commands = new CommandSender(this, { ...limits, newSessionKey: () => dice.identifier() });
    this.queries = new QuerySender(this, limits);
  }

  get hasFaults(): boolean {
    return this.world.clock.nowMs < this.world.plan.faultsEndMs;
  }

  start(): void {
    const { clock, plan } = this.world;
    for (let i = 0; i < BURSTS; i++) clock.at(this.dice.between(500, plan.faultsEndMs), () => this.burst());
    this.tick();
  }

  random(): number {
    return this.dice.next();
  }

  onProgress(_connection: Connection, nowMs: number): void {
    this.lastProgressMs = nowMs;
  }

  onRefused(connection: Connection): void {
    if (connection === this.current && this.dice.chance(0.5)) this.current = null;
  }

  wake(): void {
    if (this.isPumpScheduled) return;
    this.isPumpScheduled = true;
    this.world.clock.after(0, () => {
      this.isPumpScheduled = false;
      this.commands.pump(this.world.clock.nowMs);
      this.queries.pump(this.world.clock.nowMs);
    });
  }

  /** A client that has used the replica with the wrong outcome counts as that replica's caller, for that one command. */
  private callerOf({ index }: { readonly index: number | null }): string {
    const wrong = this.world.commands.wrongOutcome;
    return wrong?.index === index && this.usedReplicas.has(wrong.who) ? wrong.who : this.name;
  }

  private tick(): void {
    const { clock, hosts } = this.world;
    const { commands, queries, current, dice } = this;
    const hasCalls = commands.hasCalls || queries.hasCalls;
    if (!hasCalls) this.lastProgressMs = clock.nowMs;
    if (current?.isAlive === false) current.break();
    const isStuck = clock.nowMs - this.lastProgressMs > STUCK_MS;
    if (this.current === null || isStuck || (this.hasFaults && dice.chance(0.03))) {
      const host = dice.pick(hosts);
      this.usedReplicas.add(host.name);
      this.current = new Connection(this, host);
      this.lastProgressMs = clock.nowMs;
      // Otherwise the batches in flight end on their connection, as when the client moves to the leader.
      if (isStuck || dice.chance(0.5)) {
        commands.abandonBatches();
        queries.resendAll();
      }
    }
    commands.tick(clock.nowMs, () => 'no response');
    queries.tick(clock.nowMs, () => 'no response');
    if (this.hasFaults || hasCalls || !commands.isIdle) clock.after(TICK_MS, () => this.tick());
  }

  /** Some calls share a batch, and others follow while those are in flight. */
  private burst(): void {
    const { dice } = this;
    if (!this.hasFaults) return;
    for (let count = dice.integer(1, 4); count > 0; count--) this.submit();
    if (dice.chance(0.5)) this.query();
    if (dice.chance(0.5)) this.world.clock.after(dice.exponential(5), () => this.burst());
  }

  private submit(): void {
    const { world, dice, name } = this;
    const { commands, checks, plan } = world;
    const command = commands.track(encodeValue(synchronous(checks.application.command(dice.next))));
    const timeoutMs = dice.pick(TIMEOUTS_MS);
    const id = dice.chance(0.2) ? `command-${command.number}` : '';
    const { promise, resolve, reject } = Promise.withResolvers<unknown>();
    const bytes = encodeValue([command.number, decodeValue(command.bytes)]);
    const call = new LogCall(id, bytes, world.clock.nowMs + timeoutMs, resolve, reject);
    const mayGiveUp = timeoutMs < TIMEOUT_MS_MAX || plan.sessionIdleMs < TIMEOUT_MS_MAX;
    command.submitters.push(name);
    world.eventLog.trace(0, () => `${name} submits command ${command.number}`);
    this.commands.begin(call);
    this.waitFor(
      promise,
      (value) => commands.onAcknowledged(this.callerOf(command), command, returned(value)),
      ({ code, message }) => {
        if (code === 'KVD_REJECTED') commands.onAcknowledged(name, command, { type: 'rejected', message });
        else if (code === 'KVD_RESULT_LOST' && checks.application.usesStorage === true)
          commands.onAcknowledged(name, command, null);
        else if (REFUSALS.includes(code)) commands.onRefused(command);
        else if (code !== 'KVD_OUTCOME_UNKNOWN' || !mayGiveUp)
          throw safety(
            'result',
            `${name} has waited for command ${command.number}, and got ${code}: ${message}`,
          );
      },
    );
  }

  private query(): void {
    const { commands, clock } = this.world;
    const { observedIndex } = commands;
    const { promise, resolve, reject } = Promise.withResolvers<unknown>();
    const call = new LogCall(
      'index',
      new Uint8Array(0),
      clock.nowMs + this.dice.pick(TIMEOUTS_MS),
      resolve,
      reject,
    );
    this.queries.begin(call);
    this.waitFor(
      promise,
      (index) => commands.onRead(this.name, index as number, observedIndex),
      (error) => {
        if (error.code !== 'KVD_TIMEOUT') throw error;
      },
    );
  }

  private waitFor(
    promise: Promise<unknown>,
    onResult: (result: unknown) => void,
    onError: (error: KvdError) => void,
  ): void {
    promise.then(
      (result) => this.world.guard(() => onResult(result)),
      (error: unknown) => this.world.guard(() => onError(error as KvdError)),
    );
  }
}

/** Both ends of a connection to one process. Each direction keeps its order. */
class Connection implements LogChannel, RemoteClient {
  isClosed = false;
  readonly owner = 'simulator';
  readonly isBacklogged = false;
  private readonly processNumber: number;
  private readonly outstanding = new Map<number, Exchange>();
  private readonly arrivalMs = { request: 0, response: 0 };
  private lastRequestId = 0;

  constructor(
    private readonly client: Client,
    private readonly host: ApplicationHost,
  ) {
    this.processNumber = host.processNumber;
  }

  get isAlive(): boolean {
    return this.host.processNumber === this.processNumber && this.host.isUp && !this.host.isWitness;
  }

  /** A welcome may be out of date, so the client believes every replica. */
  get isReady(): boolean {
    return !this.isClosed;
  }

  hasRoomFor(): boolean {
    return true;
  }

  /** A check may depend on the replica and on the time. */
  check(): void {
    if (this.client.dice.chance(0.08)) throw new Error('refused by the check');
  }

  request(request: ClientRequest, exchange: Exchange): () => void {
    const { client } = this;
    const requestId = ++this.lastRequestId;
    const frame = encodeClientRequest(requestId, request);
    this.outstanding.set(requestId, exchange);
    // A request that is on its way arrives even if the connection breaks meanwhile.
    this.transmit('request', () => {
      if (!this.isAlive) return this.break();
      const handler = { onHello: () => undefined, onRequest: this.serve.bind(this) };
      this.host.deliver(() => decodeClientRequests(frame, handler));
    });
    if (client.hasFaults && client.dice.chance(0.08))
      client.world.clock.after(client.dice.exponential(10), () => this.break());
    return () => void this.outstanding.delete(requestId);
  }

  break(): void {
    const { client } = this;
    this.isClosed = true;
    if (client.current === this) client.current = null;
    for (const exchange of this.outstanding.values()) exchange.onLost(client.world.clock.nowMs);
    this.outstanding.clear();
  }

  private serve(requestId: number, request: ClientRequest): void {
    const { replica, machine } = this.host;
    if (replica === null || machine === null || request.type === 'cancel-query' || 'reader' in request)
      return;
    const respond = (response: ClientResponse): void => this.respond(requestId, response);
    const fail = (error: unknown): void => {
      if (!(error instanceof KvdError)) throw error;
      respond(errorResponseOf(error));
    };
    try {
      if (request.type !== 'query') return replica.serveClient(this, request, respond);
      replica
        .read(() => encodeReturned(prepareValue(machine.index)))
        .then((outcome) => respond({ type: 'outcomes', outcomes: [outcome] }), fail);
    } catch (error) {
      fail(error);
    }
  }

  private respond(requestId: number, response: ClientResponse): void {
    if (!this.isAlive) return;
    const frame = encodeClientResponse(requestId, response);
    const onResponse = (id: number, received: ClientResponse): void => {
      if (this.outstanding.get(id)?.onResponse(received, this.client.world.clock.nowMs) === true)
        this.outstanding.delete(id);
    };
    this.transmit('response', () => decodeClientResponses(frame, { onWelcome: () => undefined, onResponse }));
  }

  private transmit(direction: 'request' | 'response', arrive: () => void): void {
    const { world, dice, hasFaults } = this.client;
    const delayMs = dice.exponential(hasFaults && dice.chance(0.1) ? 500 : 2);
    this.arrivalMs[direction] = Math.max(this.arrivalMs[direction] + 0.001, world.clock.nowMs + delayMs);
    world.clock.at(this.arrivalMs[direction], arrive);
  }
}
