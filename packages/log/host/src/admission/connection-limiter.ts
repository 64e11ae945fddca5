/**
 * Connection limits and eviction. Tracks the open connections on all ports of a replica and the auth token that each
 * one presented (its owner), and decides which one is evicted for a new one.
 *
 * Rule: a connection is protected from eviction once it has authenticated, up to a quota per token. When a port is
 *   full, a connection beyond its token's quota is evicted, or else the oldest unauthenticated one. Unauthenticated
 *   connections also have a low overall limit.
 * Why the oldest: clients and replicas authenticate within a round trip or two, so an old unauthenticated connection is
 *   the least likely to be theirs.
 */
import type { Socket } from 'node:net';
import { clearInterval, performance, setInterval } from '@kvd/socket';
import { CapacityLimiter } from './capacity-limiter.js';

/**
 * The fraction of a port's connections that one token may hold. The rest is a reserve for tokens with few connections
 * (capacity-limiter.ts), and headroom for new connections.
 */
const TOKEN_QUOTA_FRACTION = 0.85;
/**
 * With TLS, each connection takes about 20 KB. Above this number of unauthenticated connections, those older than
 * `AUTH_GRACE_MS` are evicted.
 */
const UNAUTHENTICATED_MAX = 1_024;
const AUTH_GRACE_MS = 1_000;
const SWEEP_MS = 1_000;
/** The connections of a revoked or expired token stay open this long, so that its clients receive the error. */
const REVOKED_GRACE_MS = 5_000;

class PortUsage {
  /** The number of open connections on this TCP port. */
  open = 0;

  /** The connections beyond their token's quota. */
  readonly overQuota = new Set<TrackedConnection>();

  constructor(readonly quota: CapacityLimiter) {}
}

interface TrackedConnection {
  /** The socket as accepted. With TLS, several socket objects represent one connection. */
  readonly socket: Socket;
  /** The remote address, remote port and local port, which identify the connection. */
  readonly endpoints: string;
  readonly port: PortUsage;
  readonly acceptedAtMs: number;
  /** Null while the connection is unauthenticated, and if it is protected. Empty if authentication is disabled. */
  owner: string | null;
  /** Releases the connection's share of the quota. Null if the connection is not protected from eviction. */
  releaseQuota: (() => void) | null;
  isOpen: boolean;
}

export class ConnectionLimiter {
  readonly #connectionsPerPortMax: number;
  readonly #onEvicted: () => void;
  readonly #unauthenticatedMax: number;
  readonly #byEndpoints = new Map<string, TrackedConnection>();
  /** Caches the lookups in #byEndpoints, for the socket objects on which requests arrive. */
  readonly #bySocket = new WeakMap<Socket, TrackedConnection>();
  readonly #usageByPort = new Map<number, PortUsage>();
  /** Oldest first. */
  readonly #unauthenticated = new Set<TrackedConnection>();
  /** For each token with connections, when a sweep last found it valid. Infinity if no sweep has. */
  #lastValidByToken: ReadonlyMap<string, number> = new Map();
  #timer: NodeJS.Timeout | null = null;

  /**
   * @param connectionsPerPortMax the connection limit of each port
   * @param onEvicted called for each evicted connection
   */
  constructor(
    connectionsPerPortMax: number,
    onEvicted: () => void = () => undefined,
    unauthenticatedMax = UNAUTHENTICATED_MAX,
  ) {
    this.#connectionsPerPortMax = connectionsPerPortMax;
    this.#onEvicted = onEvicted;
    this.#unauthenticatedMax = unauthenticatedMax;
  }

  /**
   * The number of connections that each port should accept: slightly above the limit, since the excess is evicted
   * immediately.
   */
  get acceptedMax(): number {
    return this.#connectionsPerPortMax + Math.ceil(this.#connectionsPerPortMax / 32);
  }

  get unauthenticatedCount(): number {
    return this.#unauthenticated.size;
  }

  /** Starts the periodic sweep, which closes a token's connections a few seconds after the token becomes invalid. */
  start(isValid: (token: string) => boolean): void {
    this.#timer = setInterval(() => {
      this.closeRevoked(isValid, performance.now());
      this.#evictUnauthenticated();
    }, SWEEP_MS).unref();
  }

  stop(): void {
    if (this.#timer !== null) clearInterval(this.#timer);
  }

  /** Registers an accepted connection. A server may report the same one more than once. */
  add(socket: Socket): void {
    const endpoints = endpointsOf(socket);
    if (this.#byEndpoints.has(endpoints)) return;
    const port = this.#portOf(socket.localPort ?? 0);
    const acceptedAtMs = performance.now();
    const connection = {
      socket,
      endpoints,
      port,
      acceptedAtMs,
      owner: null,
      releaseQuota: null,
      isOpen: true,
    };
    this.#byEndpoints.set(endpoints, connection);
    this.#unauthenticated.add(connection);
    port.open += 1;
    socket.once('close', () => this.#untrack(connection));
    this.#evictUnauthenticated();
    if (port.open > this.#connectionsPerPortMax) this.#evictOne(port);
  }

  /**
   * Records that `token` owns the connection, which protects the connection from eviction if the token is within its
   * quota. When authentication is disabled, any message counts as authentication.
   */
  markAuthenticated(socket: Socket, token: string): void {
    const connection = this.#find(socket);
    if (connection === undefined || (connection.releaseQuota !== null && connection.owner === token)) return;
    this.#release(connection);
    connection.owner = token;
    const { port } = connection;
    if (port.quota.hasCapacity(token)) connection.releaseQuota = port.quota.acquire(token);
    else port.overQuota.add(connection);
  }

  /** Exempts a connection from eviction and from all quotas, because it has a limit of its own, as those of other replicas do. */
  protect(socket: Socket): void {
    const connection = this.#find(socket);
    if (connection === undefined) return;
    this.#release(connection);
    connection.owner = null;
  }

  /**
   * Closes the connections of tokens that have been revoked or expired for REVOKED_GRACE_MS. A token that was never
   * seen to be valid is spared: it may be so new that this replica has not applied its creation yet.
   */
  closeRevoked(isValid: (token: string) => boolean, nowMs: number): void {
    const lastValidByToken = new Map<string, number>();
    for (const connection of this.#byEndpoints.values()) {
      const { owner } = connection;
      if (owner === null || owner === '') continue;
      if (!lastValidByToken.has(owner)) {
        const lastValidAtMs = isValid(owner) ? nowMs : this.#lastValidByToken.get(owner);
        // Infinity (never seen valid) makes the elapsed time below negative, so the connection stays open.
        lastValidByToken.set(owner, lastValidAtMs ?? Number.POSITIVE_INFINITY);
      }
      if (nowMs - (lastValidByToken.get(owner) ?? nowMs) >= REVOKED_GRACE_MS) this.#close(connection);
    }
    this.#lastValidByToken = lastValidByToken;
  }

  /** Undefined once it has closed. */
  #find(socket: Socket): TrackedConnection | undefined {
    let connection = this.#bySocket.get(socket);
    if (connection === undefined) {
      connection = this.#byEndpoints.get(endpointsOf(socket));
      if (connection !== undefined) this.#bySocket.set(socket, connection);
    }
    return connection?.isOpen === true ? connection : undefined;
  }

  #portOf(portNumber: number): PortUsage {
    const port =
      this.#usageByPort.get(portNumber) ??
      new PortUsage(new CapacityLimiter(Math.floor(this.#connectionsPerPortMax * TOKEN_QUOTA_FRACTION)));
    this.#usageByPort.set(portNumber, port);
    return port;
  }

  /**
   * Evicts unauthenticated connections, oldest first. Above half the port limit, any of them is evicted. Above
   * #unauthenticatedMax, only those that have had AUTH_GRACE_MS to authenticate are.
   */
  #evictUnauthenticated(): void {
    const hardMax = Math.floor(this.#connectionsPerPortMax / 2);
    const graceCutoffMs = performance.now() - AUTH_GRACE_MS;
    for (const oldest of this.#unauthenticated) {
      const count = this.#unauthenticated.size;
      if (count <= hardMax && (count <= this.#unauthenticatedMax || oldest.acceptedAtMs > graceCutoffMs))
        return;
      this.#close(oldest);
      this.#onEvicted();
    }
  }

  #evictOne(port: PortUsage): void {
    const [overQuota] = port.overQuota;
    const victim = overQuota ?? [...this.#unauthenticated].find((candidate) => candidate.port === port);
    if (victim === undefined) return;
    this.#close(victim);
    this.#onEvicted();
  }

  #close(connection: TrackedConnection): void {
    this.#untrack(connection);
    connection.socket.destroy();
  }

  #untrack(connection: TrackedConnection): void {
    if (!connection.isOpen) return;
    connection.isOpen = false;
    this.#release(connection);
    connection.port.open -= 1;
    this.#byEndpoints.delete(connection.endpoints);
  }

  /** Removes the connection from all quotas and eviction lists. */
  #release(connection: TrackedConnection): void {
    this.#unauthenticated.delete(connection);
    connection.port.overQuota.delete(connection);
    connection.releaseQuota?.();
    connection.releaseQuota = null;
  }
}

function endpointsOf({ remoteAddress = '', remotePort = 0, localPort = 0 }: Socket): string {
  return `${remoteAddress} ${remotePort} ${localPort}`;
}
