/**
 * A TCP proxy for what one replica says to another. One replica dials it in place of the other. It can delay
 * what passes, slow it down to the speed of a narrow line, hold it back as a broken cable does (nothing
 * arrives, and nothing is closed), or reset the connection.
 *
 * Replicas tell clients the addresses that they know, so clients may come here, too. Only requests for /peer
 * are affected, unless the proxy was opened for all. It never changes, loses or reorders a byte of a
 * connection that it does not end.
 */
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';

const HOST = '127.0.0.1';
/** Bytes of one side that may wait here before the proxy stops reading from it. */
const HELD_BYTES_MAX = 4 * 1024 * 1024;
/** The limit for a narrow line, which would otherwise take in data like a wide one. */
const NARROW_BYTES_MAX = 64 * 1024;

/** What happens to the bytes on a link. */
export type Condition =
  | { readonly type: 'open' }
  /** Nothing passes. Connections stay open, and new ones get no answer. */
  | { readonly type: 'held' }
  /** Each piece is late by delayMs to delayMs + jitterMs. The order stays. */
  | { readonly type: 'slow'; readonly delayMs: number; readonly jitterMs: number }
  /** Each connection carries this many bytes a second. */
  | { readonly type: 'narrow'; readonly bytesPerS: number };

export const OPEN: Condition = { type: 'open' };

/** What a proxy counts of its work. */
export const EFFECTS = {
  held: 'pieces held back',
  late: 'pieces made late',
  reset: 'connections ended',
} as const;
export type Effect = keyof typeof EFFECTS;

export class LinkProxy {
  condition: Condition = OPEN;
  readonly effects = { held: 0, late: 0, reset: 0 };
  readonly pairs = new Set<Pair>();

  private constructor(
    private readonly server: Server,
    /** New connections are carried on to this port. */
    public targetPort: number,
    readonly random: () => number,
    readonly isForAll: boolean,
  ) {
    server.on('connection', (socket) => this.pairs.add(new Pair(this, socket)));
  }

  /** Listens on a free port of the loopback. `whom` says whose connections are affected. */
  static async open(
    targetPort: number,
    random: () => number,
    whom: 'peers' | 'all' = 'peers',
  ): Promise<LinkProxy> {
    const server = createServer({ allowHalfOpen: true, noDelay: true }).listen(0, HOST);
    await once(server, 'listening');
    return new LinkProxy(server, targetPort, random, whom === 'all');
  }

  get address(): string {
    return `${HOST}:${(this.server.address() as AddressInfo).port}`;
  }

  set(condition: Condition): void {
    this.condition = condition;
    for (const { pumps } of this.pairs) for (const pump of pumps) pump.proceed();
  }

  /** Ends all present connections. Both ends notice at once. */
  reset(): void {
    for (const pair of this.pairs) {
      if (!pair.isSubject) continue;
      this.effects.reset += 1;
      pair.destroy();
    }
  }

  close(): void {
    for (const pair of this.pairs) pair.destroy();
    this.server.close();
  }
}

/** An incoming connection and the one that carries it on. */
class Pair {
  /**
   * True when the condition applies to this connection. Known with its first bytes, before anything comes back.
   */
  isSubject: boolean;
  /** One for each direction. */
  readonly pumps: readonly Pump[];

  constructor(
    readonly proxy: LinkProxy,
    near: Socket,
  ) {
    const far = connect({ host: HOST, port: proxy.targetPort, allowHalfOpen: true, noDelay: true });
    this.isSubject = proxy.isForAll;
    near.once('data', (first: Buffer) => {
      this.isSubject ||= first.indexOf('GET /peer') === 0;
    });
    this.pumps = [new Pump(this, near, far), new Pump(this, far, near)];
  }

  get condition(): Condition {
    return this.isSubject ? this.proxy.condition : OPEN;
  }

  destroy(): void {
    for (const pump of this.pumps) pump.destroy();
    this.proxy.pairs.delete(this);
  }
}

/** Something on its way: bytes, their orderly end, or the news that the connection broke. */
type Piece = Buffer | 'end' | 'broken';

/** Moves the bytes of one direction of a connection. */
class Pump {
  private readonly waiting: { readonly piece: Piece; readonly dueMs: number }[] = [];
  private waitingBytes = 0;
  private lastDueMs = 0;
  private timer: NodeJS.Timeout | undefined;

  constructor(
    private readonly pair: Pair,
    private readonly from: Socket,
    private readonly to: Socket,
  ) {
    from.on('data', (bytes: Buffer) => this.take(bytes));
    from.on('end', () => this.take('end'));
    from.on('error', () => this.take('broken'));
    from.on('close', () => this.take('broken'));
    to.on('drain', () => this.resume());
  }

  /** Passes on what is due under the present condition. */
  proceed(): void {
    clearTimeout(this.timer);
    const { condition } = this.pair;
    if (condition.type === 'held') return;
    const now = performance.now();
    for (let next = this.waiting[0]; next !== undefined; next = this.waiting[0]) {
      const leftMs = condition.type === 'open' ? 0 : next.dueMs - now;
      if (leftMs > 0) {
        this.timer = setTimeout(() => this.proceed(), leftMs);
        break;
      }
      this.waiting.shift();
      this.pass(next.piece);
    }
    this.resume();
  }

  destroy(): void {
    clearTimeout(this.timer);
    this.waiting.length = 0;
    this.from.destroy();
  }

  private take(piece: Piece): void {
    const { condition, proxy } = this.pair;
    if (condition.type === 'held') proxy.effects.held += 1;
    if (condition.type === 'slow' || condition.type === 'narrow') proxy.effects.late += 1;
    this.lastDueMs = this.dueMs(condition, typeof piece === 'string' ? 0 : piece.length);
    this.waiting.push({ piece, dueMs: this.lastDueMs });
    if (typeof piece !== 'string') this.waitingBytes += piece.length;
    this.proceed();
    if (this.isFull) this.from.pause();
  }

  /** When a piece that arrives now may go on. Never before an earlier one. */
  private dueMs(condition: Condition, bytes: number): number {
    const now = performance.now();
    if (condition.type === 'narrow')
      return Math.max(this.lastDueMs, now) + (bytes / condition.bytesPerS) * 1000;
    const lateMs =
      condition.type === 'slow' ? condition.delayMs + condition.jitterMs * this.pair.proxy.random() : 0;
    return Math.max(this.lastDueMs, now + lateMs);
  }

  private pass(piece: Piece): void {
    if (piece === 'end') this.to.end();
    else if (piece === 'broken') this.pair.destroy();
    else {
      this.waitingBytes -= piece.length;
      this.to.write(piece);
    }
  }

  private get isFull(): boolean {
    const bytesMax = this.pair.condition.type === 'narrow' ? NARROW_BYTES_MAX : HELD_BYTES_MAX;
    return this.waitingBytes + this.to.writableLength > bytesMax;
  }

  private resume(): void {
    if (!this.isFull) this.from.resume();
  }
}
