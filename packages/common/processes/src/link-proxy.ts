/**
 * A fault-injecting TCP proxy for the traffic to one replica. The sender dials the proxy instead of its
 * peer. The proxy can add latency, limit bandwidth, hold traffic back like a broken cable (nothing arrives and nothing
 * is closed), or reset the connection.
 *
 * Tests, drills and benchmarks put one proxy on each link. A replica tells clients the addresses at which it reaches
 * its peers, so clients may connect to a proxy too. Faults affect only connections between replicas, which begin with
 * `GET /peer`, unless the proxy was opened with the scope `all`. The proxy never alters, drops or reorders bytes on a
 * connection that stays open.
 */
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { HOST } from './loopback.js';

/** Bytes buffered in one direction before the proxy stops reading from that side. */
const BUFFER_BYTES_MAX = 4 * 1024 * 1024;
/** The buffer limit for a bandwidth-limited link, which would otherwise accept data as fast as an unlimited one. */
const THROTTLED_BUFFER_BYTES_MAX = 64 * 1024;
/** On a `distant` link, a chunk that is due this soon is forwarded now. Waiting for another timer would make it late by more. */
const TIMER_TOLERANCE_MS = 0.5;

/** `outbound` is from the dialer to the target. */
type Direction = 'outbound' | 'inbound';

/** What happens to the bytes on a link. */
export type LinkCondition =
  | { readonly type: 'open' }
  /** Nothing passes. Connections stay open, and new ones get no response. */
  | { readonly type: 'held' }
  /** All connections are reset, and so is each new one. */
  | { readonly type: 'cut' }
  /** Each direction takes half of the round trip, and opening a connection a whole one, as in TCP. For measurements. */
  | { readonly type: 'distant'; readonly roundTripMs: number }
  /** Each chunk is delayed by delayMs to delayMs + jitterMs. Order is preserved. */
  | { readonly type: 'slow'; readonly delayMs: number; readonly jitterMs: number }
  /** Each connection is limited to this many bytes per second. */
  | { readonly type: 'narrow'; readonly bytesPerS: number };

export const OPEN: LinkCondition = { type: 'open' };

/**
 * A proxy counts the effects of the faults that it injects, so that a drill can fail if its fault had no effect. These
 * are the counters' labels in reports. A chunk is one read from a socket, or the end of its stream.
 */
export const EFFECTS = {
  held: 'chunks held',
  late: 'chunks delayed',
  reset: 'connections reset',
} as const;
export type LinkEffect = keyof typeof EFFECTS;

export class LinkProxy {
  condition: LinkCondition = OPEN;
  readonly effects = { held: 0, late: 0, reset: 0 };
  readonly receivedBytes: Record<Direction, number> = { outbound: 0, inbound: 0 };
  readonly connections = new Set<ProxiedConnection>();

  private constructor(
    private readonly server: Server,
    /** New connections are forwarded to this port, or reset while it is 0. */
    public targetPort: number,
    readonly random: () => number,
    readonly affectsAll: boolean,
  ) {
    server.on('connection', (socket) => {
      if (this.condition.type === 'cut' || this.targetPort === 0) socket.destroy();
      else this.connections.add(new ProxiedConnection(this, socket));
    });
  }

  /** Listens on a free loopback port. `scope` selects the connections that are affected. */
  static async open(
    targetPort: number,
    random: () => number,
    scope: 'peers' | 'all' = 'peers',
  ): Promise<LinkProxy> {
    const server = createServer({ allowHalfOpen: true, noDelay: true }).listen(0, HOST);
    await once(server, 'listening');
    return new LinkProxy(server, targetPort, random, scope === 'all');
  }

  get port(): number {
    return (this.server.address() as AddressInfo).port;
  }

  get address(): string {
    return `${HOST}:${this.port}`;
  }

  set(condition: LinkCondition): void {
    this.condition = condition;
    if (condition.type === 'cut') this.reset();
    for (const { pumps } of this.connections) for (const pump of pumps) pump.flush();
  }

  /** Resets all current connections. Both ends notice immediately. */
  reset(): void {
    for (const connection of this.connections) {
      if (!connection.isAffected) continue;
      this.effects.reset += 1;
      connection.destroy();
    }
  }

  close(): void {
    for (const connection of this.connections) connection.destroy();
    this.server.close();
  }
}

/** An incoming connection and its upstream connection. */
class ProxiedConnection {
  /** True if the link condition applies to this connection. Determined from its first bytes, before any response. */
  isAffected: boolean;
  readonly openedMs = performance.now();
  /** One for each direction. */
  readonly pumps: readonly Pump[];

  constructor(
    readonly proxy: LinkProxy,
    downstream: Socket,
  ) {
    const upstream = connect({ host: HOST, port: proxy.targetPort, allowHalfOpen: true, noDelay: true });
    this.isAffected = proxy.affectsAll;
    downstream.once('data', (firstBytes: Buffer) => {
      this.isAffected ||= firstBytes.indexOf('GET /peer') === 0;
    });
    this.pumps = [
      new Pump(this, 'outbound', downstream, upstream),
      new Pump(this, 'inbound', upstream, downstream),
    ];
  }

  get condition(): LinkCondition {
    return this.isAffected ? this.proxy.condition : OPEN;
  }

  destroy(): void {
    for (const pump of this.pumps) pump.destroy();
    this.proxy.connections.delete(this);
  }
}

/** An item in flight: data, an orderly end of stream, or a connection failure. */
type Chunk = Buffer | 'end' | 'broken';

/** Forwards the bytes of one direction of a connection. */
class Pump {
  private readonly queue: { readonly chunk: Chunk; readonly dueMs: number }[] = [];
  private queuedBytes = 0;
  /** When the most recently queued chunk may be forwarded. */
  private lastDueMs = 0;
  private timer: NodeJS.Timeout | undefined;

  constructor(
    private readonly connection: ProxiedConnection,
    private readonly direction: Direction,
    private readonly from: Socket,
    private readonly to: Socket,
  ) {
    from.on('data', (bytes: Buffer) => this.enqueue(bytes));
    from.on('end', () => this.enqueue('end'));
    from.on('error', () => this.enqueue('broken'));
    from.on('close', () => this.enqueue('broken'));
    to.on('drain', () => this.resume());
  }

  /** Forwards whatever is due under the current condition. */
  flush(): void {
    clearTimeout(this.timer);
    const { condition } = this.connection;
    if (condition.type === 'held') return;
    const now = performance.now();
    for (let next = this.queue[0]; next !== undefined; next = this.queue[0]) {
      const remainingMs = condition.type === 'open' ? 0 : next.dueMs - now;
      const isDistant = condition.type === 'distant';
      if (remainingMs > (isDistant ? TIMER_TOLERANCE_MS : 0)) {
        this.timer = setTimeout(() => this.flush(), isDistant ? Math.round(remainingMs) : remainingMs);
        break;
      }
      this.queue.shift();
      this.forward(next.chunk);
    }
    this.resume();
  }

  destroy(): void {
    clearTimeout(this.timer);
    this.queue.length = 0;
    this.from.destroy();
  }

  private enqueue(chunk: Chunk): void {
    const { condition, proxy } = this.connection;
    if (condition.type === 'held') proxy.effects.held += 1;
    if (condition.type === 'slow' || condition.type === 'narrow') proxy.effects.late += 1;
    this.lastDueMs = this.dueMs(condition, typeof chunk === 'string' ? 0 : chunk.length);
    this.queue.push({ chunk, dueMs: this.lastDueMs });
    if (typeof chunk !== 'string') {
      this.queuedBytes += chunk.length;
      proxy.receivedBytes[this.direction] += chunk.length;
    }
    this.flush();
    if (this.isFull) this.from.pause();
  }

  /** When a chunk that arrives now may be forwarded. Never before an earlier chunk. */
  private dueMs(condition: LinkCondition, bytes: number): number {
    const now = performance.now();
    if (condition.type === 'narrow')
      return Math.max(this.lastDueMs, now) + (bytes / condition.bytesPerS) * 1000;
    if (condition.type === 'distant') {
      const { roundTripMs } = condition;
      // Timers count whole milliseconds, so an odd round trip is split unevenly.
      return this.direction === 'outbound'
        ? Math.max(now, this.connection.openedMs + roundTripMs) + Math.ceil(roundTripMs / 2)
        : now + Math.floor(roundTripMs / 2);
    }
    const latencyMs =
      condition.type === 'slow' ? condition.delayMs + condition.jitterMs * this.connection.proxy.random() : 0;
    return Math.max(this.lastDueMs, now + latencyMs);
  }

  private forward(chunk: Chunk): void {
    if (chunk === 'end') this.to.end();
    else if (chunk === 'broken') this.connection.destroy();
    else {
      this.queuedBytes -= chunk.length;
      this.to.write(chunk);
    }
  }

  private get isFull(): boolean {
    const bytesMax =
      this.connection.condition.type === 'narrow' ? THROTTLED_BUFFER_BYTES_MAX : BUFFER_BYTES_MAX;
    return this.queuedBytes + this.to.writableLength > bytesMax;
  }

  private resume(): void {
    if (!this.isFull) this.from.resume();
  }
}
