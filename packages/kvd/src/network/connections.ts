/**
 * The open connections on all ports of a replica: whose they are, and which one makes room for a new one.
 *
 * Rule: a connection is kept once its other end has identified itself, up to a share for each token. When a port is
 * full, one beyond its token's share ends, or else the oldest one of a stranger. Strangers have few in all. Why the
 * oldest: clients and replicas identify themselves within a round trip or two, so an old one is the least likely to be
 * one of theirs.
 */
import type { Socket } from 'node:net';
import { NO_TOKEN, OWN_TOKEN, type TokenId } from '@kvd/protocol';
import { Shares } from '../basics.js';

/** How much of a port one token may keep. On top are the reserve of hasRoomFor() and places for new connections. */
const KEPT_SHARE = 0.85;
/** With TLS each takes about 20 KB. Above this number, those end that are older than YOUNG_MS. */
const STRANGERS_MAX = 1_024;
const YOUNG_MS = 1_000;
const LOOK_MS = 1_000;
/** A token that has ended keeps its connections for this long, so that its clients are told why. */
const FAREWELL_MS = 5_000;

class Port {
  open = 0;

  /** The connections beyond the share of their token. */
  readonly surplus = new Set<Connection>();

  constructor(readonly kept: Shares) {}
}

interface Connection {
  /** As it was accepted. With TLS, several objects stand for one connection. */
  readonly socket: Socket;
  readonly ends: string;
  readonly port: Port;
  readonly sinceMs: number;
  /** Null: the other end is a stranger. */
  owner: TokenId | null;
  /** Ends its count among the kept ones. Null: it is not kept. */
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
  /** The oldest first. */
  readonly #strangers = new Set<Connection>();
  /** When each owner's token was last valid, as far as was known here. */
  #validMs: ReadonlyMap<TokenId, number> = new Map();
  #timer: NodeJS.Timeout | null = null;

  /**
   * @param max how many each port may have
   * @param onEnded called for each connection that makes room for another
   */
  constructor(max: number, onEnded: () => void = () => undefined, strangersMax = STRANGERS_MAX) {
    this.#max = max;
    this.#onEnded = onEnded;
    this.#strangersMax = strangersMax;
  }

  /** How many each port should accept: some more, which end at once. */
  get acceptedMax(): number {
    return this.#max + Math.ceil(this.#max / 32);
  }

  get strangers(): number {
    return this.#strangers.size;
  }

  /** From now on the connections of a token end some seconds after it. */
  start(isValid: (token: TokenId) => boolean): void {
    this.#timer = setInterval(() => {
      this.endRevoked(isValid, performance.now());
      this.#endStrangers();
    }, LOOK_MS).unref();
  }

  stop(): void {
    if (this.#timer !== null) clearInterval(this.#timer);
  }

  /** A connection was accepted. A server may tell of the same one again. */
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
   * Called when the other end has shown a valid token, or that it is a replica (OWN_TOKEN). Where everybody may do
   * everything, any message will do.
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

  /** The state here may not know a new token yet. So only those end that were valid before. */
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

  /** It counts for nobody any more. */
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
