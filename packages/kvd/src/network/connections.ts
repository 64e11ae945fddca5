/**
 * Connection limits and eviction. Tracks the open connections on all ports of a replica and their owners, and decides
 * which one is evicted for a new one.
 *
 * Rule: a connection is protected from eviction once it has authenticated, up to a quota per token. When a port is
 *   full, a connection beyond its token's quota is evicted, or else the oldest unauthenticated one. Unauthenticated
 *   connections also have a low overall limit.
 * Why the oldest: clients and replicas authenticate within a round trip or two, so an old unauthenticated connection is
 *   the least likely to be theirs.
 */
import type { Socket } from 'node:net';
import { NO_TOKEN, OWN_TOKEN, type TokenId } from '@kvd/protocol';
import { Shares } from '../basics.js';

/**
 * The fraction of a port's connections that one token may hold. The rest is the reserve of hasRoomFor() and headroom
 * for new connections.
 */
const KEPT_SHARE = 0.85;
/** With TLS, each connection takes about 20 KB. Above this number, those older than `YOUNG_MS` are evicted. */
const STRANGERS_MAX = 1_024;
const YOUNG_MS = 1_000;
const LOOK_MS = 1_000;
/** The connections of a revoked or expired token stay open this long, so that its clients receive the error. */
const FAREWELL_MS = 5_000;

class Port {
  open = 0;

  /** The connections beyond their token's quota. */
  readonly surplus = new Set<Connection>();

  constructor(readonly kept: Shares) {}
}

interface Connection {
  /** The socket as accepted. With TLS, several socket objects represent one connection. */
  readonly socket: Socket;
  readonly ends: string;
  readonly port: Port;
  readonly sinceMs: number;
  /** Null while the connection is unauthenticated. */
  owner: TokenId | null;
  /** Releases the connection's share of the quota. Null if the connection is not protected from eviction. */
  giveBack: (() => void) | null;
  isOpen: boolean;
}

export class Connections {
  readonly #max: number;
  readonly #onEnded: () => void;
  readonly #strangersMax: number;
  readonly #byEnds = new Map<string, Connection>();
  readonly #bySocket = new WeakMap<Socket, Connection>();
  readonly #ports = new Map<number, Port>();
  /** Oldest first. */
  readonly #strangers = new Set<Connection>();
  /** When each owner's token was last known here to be valid. */
  #validMs: ReadonlyMap<TokenId, number> = new Map();
  #timer: NodeJS.Timeout | null = null;

  /**
   * @param max the connection limit of each port
   * @param onEnded called for each evicted connection
   */
  constructor(max: number, onEnded: () => void = () => undefined, strangersMax = STRANGERS_MAX) {
    this.#max = max;
    this.#onEnded = onEnded;
    this.#strangersMax = strangersMax;
  }

  /**
   * The number of connections that each port should accept: slightly above the limit, since the excess is evicted
   * immediately.
   */
  get acceptedMax(): number {
    return this.#max + Math.ceil(this.#max / 32);
  }

  get strangers(): number {
    return this.#strangers.size;
  }

  /** Starts the periodic sweep, which closes a token's connections a few seconds after the token becomes invalid. */
  start(isValid: (token: TokenId) => boolean): void {
    this.#timer = setInterval(() => {
      this.endRevoked(isValid, performance.now());
      this.#endStrangers();
    }, LOOK_MS).unref();
  }

  stop(): void {
    if (this.#timer !== null) clearInterval(this.#timer);
  }

  /** Registers an accepted connection. A server may report the same one more than once. */
  add(socket: Socket): void {
    const ends = endsOf(socket);
    if (this.#byEnds.has(ends)) return;
    const port = this.#portOf(socket.localPort ?? 0);
    const sinceMs = performance.now();
    const connection = { socket, ends, port, sinceMs, owner: null, giveBack: null, isOpen: true };
    this.#byEnds.set(ends, connection);
    this.#strangers.add(connection);
    port.open += 1;
    socket.once('close', () => this.#forget(connection));
    this.#endStrangers();
    if (port.open > this.#max) this.#makeRoom(port);
  }

  /**
   * Marks a connection as authenticated, with a valid token or as a replica (OWN_TOKEN). When authentication is
   * disabled, any message suffices.
   */
  know(socket: Socket, token: TokenId): void {
    const connection = this.#bySocket.get(socket) ?? this.#byEnds.get(endsOf(socket));
    if (connection === undefined || !connection.isOpen) return;
    if (connection.giveBack !== null && connection.owner === token) return;
    this.#bySocket.set(socket, connection);
    this.#release(connection);
    connection.owner = token;
    const { port } = connection;
    if (token === OWN_TOKEN || port.kept.hasRoom(token)) connection.giveBack = port.kept.take(token);
    else port.surplus.add(connection);
  }

  /**
   * The local state may not know a new token yet, so this closes only the connections of tokens that were valid before.
   */
  endRevoked(isValid: (token: TokenId) => boolean, nowMs: number): void {
    const validMs = new Map<TokenId, number>();
    for (const connection of this.#byEnds.values()) {
      const { owner } = connection;
      if (owner === null || owner === NO_TOKEN || owner === OWN_TOKEN) continue;
      if (!validMs.has(owner)) {
        const lastMs = isValid(owner) ? nowMs : this.#validMs.get(owner);
        validMs.set(owner, lastMs ?? Number.POSITIVE_INFINITY);
      }
      if (nowMs - (validMs.get(owner) ?? nowMs) >= FAREWELL_MS) this.#end(connection);
    }
    this.#validMs = validMs;
  }

  #portOf(number: number): Port {
    const port = this.#ports.get(number) ?? new Port(new Shares(Math.floor(this.#max * KEPT_SHARE)));
    this.#ports.set(number, port);
    return port;
  }

  #endStrangers(): void {
    const hardMax = Math.floor(this.#max / 2);
    const youngMs = performance.now() - YOUNG_MS;
    for (const oldest of this.#strangers) {
      const count = this.#strangers.size;
      if (count <= hardMax && (count <= this.#strangersMax || oldest.sinceMs > youngMs)) return;
      this.#end(oldest);
      this.#onEnded();
    }
  }

  #makeRoom(port: Port): void {
    const [surplus] = port.surplus;
    const ending = surplus ?? [...this.#strangers].find((stranger) => stranger.port === port);
    if (ending === undefined) return;
    this.#end(ending);
    this.#onEnded();
  }

  #end(connection: Connection): void {
    this.#forget(connection);
    connection.socket.destroy();
  }

  #forget(connection: Connection): void {
    if (!connection.isOpen) return;
    connection.isOpen = false;
    this.#release(connection);
    connection.port.open -= 1;
    this.#byEnds.delete(connection.ends);
  }

  /** Removes the connection from all quotas and eviction lists. */
  #release(connection: Connection): void {
    this.#strangers.delete(connection);
    connection.port.surplus.delete(connection);
    connection.giveBack?.();
    connection.giveBack = null;
  }
}

function endsOf({ remoteAddress = '', remotePort = 0, localPort = 0 }: Socket): string {
  return `${remoteAddress} ${remotePort} ${localPort}`;
}
