/**
 * Keeps the client connected. Opens links, chooses the one in use (the leader's, if it can be reached), and
 * replaces a link whose replica is gone, silent or of no use.
 *
 * There is at most one link per address. A link that was replaced stays open until its last answer has
 * arrived. Time passes only through tick(). What becomes of operations is decided by the Sender.
 */
import {
  type ErrorCode,
  errorMessage,
  KvdError,
  type Response,
  type SenderHost,
  type WatchMessage,
  type Welcome,
  withCause,
} from '@kvd/protocol';
import { Link, type OpenSocket } from './link.js';
import { Roster } from './roster.js';

export interface ConnectorHost {
  /**
   * Called when `link` takes the place of the one in use. `overtake`: also send on it what is unanswered on other
   * links.
   */
  linkReady(link: Link, overtake: boolean): void;
  /** Called when the link broke. Its outstanding requests will not be answered. */
  linkLost(link: Link): void;
  answered(link: Link, requestId: number, response: Response): void;
  watchTold(link: Link, watchId: number, message: WatchMessage): void;
  /** Called when another cluster has taken the place of this client's. */
  displaced(error: KvdError): void;
}

export interface ConnectorOptions {
  readonly endpoints: readonly string[];
  readonly name: string;
  /** Returns the token to show; empty: none. */
  readonly token?: () => string;
  readonly handshakeTimeoutMs: number;
  readonly openSocket: OpenSocket;
  readonly random: () => number;
}

/** While one address does not answer, the next is tried after this time. */
const DIAL_STAGGER_MS = 300;
const DIALS_MAX = 3;
/** A replica that gives no useful answer for this time is left for another. Doubled with every change. */
const USELESS_MS = 1_500;
const USELESS_DOUBLINGS_MAX = 3;
/** A replica that has answered nothing but "unavailable" for this time may be cut off from the others. */
const REFUSING_MS = 500;
/** How long a replica that was left is not chosen again. */
const AVOID_MS = 1_000;
/** Ticks that are further apart mean that this process was held up. */
export const HELD_UP_MS = 250;

export class Connector implements SenderHost<Link> {
  /** The link in use. */
  current: Link | null = null;
  clusterId = '';
  readonly roster: Roster;
  private readonly links = new Map<string, Link>();
  /** Links that were closed and whose sockets still exist. */
  private readonly ending = new Set<Promise<void>>();
  private lastRequestId = 0;
  private rotations = 0;
  private tickedMs = 0;
  private closed = false;

  constructor(
    readonly options: ConnectorOptions,
    private readonly host: ConnectorHost,
    private readonly now: () => number,
  ) {
    this.roster = new Roster(options.endpoints, options.random);
  }

  /** No two requests of a client have the same id, whatever link they go on. */
  nextRequestId(): number {
    return ++this.lastRequestId;
  }

  /** True when ticks are not needed: the link in use is the only one, and needs no ping. */
  get settled(): boolean {
    if (this.current === null) return this.links.size === 0;
    return this.links.size === 1 && !this.current.isSilent(this.now());
  }

  /** To be called when ticks begin again after a pause. */
  startTicking(): void {
    this.tickedMs = this.now();
  }

  /** `wanted`: there is something to send, so connect if necessary. */
  tick(wanted: boolean): void {
    const nowMs = this.now();
    const heldUp = nowMs - this.tickedMs > HELD_UP_MS;
    this.tickedMs = nowMs;
    for (const link of this.links.values()) {
      // This process did not listen, so silence says nothing about the replica.
      if (heldUp) link.hear(nowMs);
      else if (!link.checkLife(nowMs, () => this.nextRequestId())) {
        this.roster.avoid(link.address, nowMs, AVOID_MS * 2);
        this.drop(link, new KvdError('KVD_UNAVAILABLE', `${link.address} does not answer`), true);
      } else if (link !== this.current && link.welcome !== null && link.outstanding.size === 0) {
        this.drop(link, new KvdError('KVD_CLOSED', 'replaced'), false);
      }
    }
    if (this.current !== null) {
      this.followLeader(nowMs);
      this.leaveUseless(this.current, nowMs);
    } else if (wanted) this.dialMore(nowMs);
  }

  /**
   * `link` has refused a request. Closes it if the program's token is no longer the one that it has shown, and returns
   * whether it did.
   */
  refused(link: Link, code: ErrorCode): boolean {
    if (!this.leave(link, code)) this.useful(link, this.now());
    if (code !== 'KVD_UNAUTHENTICATED') return false;
    const token = this.presentToken();
    if (token === link.token || token instanceof KvdError) return false;
    this.drop(link, new KvdError(code, 'its token is out of date'), false);
    return true;
  }

  /**
   * Returns whether `code` says that the replica cannot help at the moment. If so, changes to another one: at once if
   * the fault is certainly its own, else if it has refused for a while.
   */
  leave(link: Link, code: ErrorCode): boolean {
    const ownFault = code === 'KVD_STORAGE' || code === 'KVD_STATE_DIVERGED';
    if (!ownFault && code !== 'KVD_UNAVAILABLE') return false;
    const nowMs = this.now();
    if (link === this.current && (ownFault || nowMs - link.usefulMs >= REFUSING_MS)) this.rotate(link, nowMs);
    return true;
  }

  /** `link` gave a useful answer. */
  useful(link: Link, nowMs: number): void {
    link.usefulMs = nowMs;
    this.rotations = 0;
  }

  /** Is the first look-up of some replica's name still under way? */
  get isLookingUp(): boolean {
    const errors = this.roster.errors();
    return [...this.links.values()].some(
      (link) => link.isLookingUp && errors.get(link.address) === undefined,
    );
  }

  /** Resolves when no socket is left. */
  async close(): Promise<void> {
    this.closed = true;
    for (const link of this.links.values()) this.drop(link, new KvdError('KVD_CLOSED', 'closed'), false);
    await Promise.all(this.ending);
  }

  private dialMore(nowMs: number): void {
    let newestMs = Number.NEGATIVE_INFINITY;
    let dials = 0;
    for (const link of this.links.values()) {
      if (link.welcome !== null) continue;
      dials++;
      newestMs = Math.max(newestMs, link.openedMs);
    }
    if (dials >= DIALS_MAX || nowMs - newestMs < DIAL_STAGGER_MS) return;
    const address = this.roster.pick(nowMs, (a) => this.links.has(a));
    if (address !== null) this.open(address, 'any', nowMs);
  }

  private followLeader(nowMs: number): void {
    const address = this.roster.leaderAddress;
    if (address === null || this.current === null || this.current.leads) return;
    if (this.current.address === address || !this.roster.mayTry(address, nowMs)) return;
    const link = this.links.get(address);
    if (link === undefined) this.open(address, 'leader', nowMs);
    else if (link.leads) this.use(link, false);
  }

  private leaveUseless(link: Link, nowMs: number): void {
    if (link.outstanding.size === 0) return;
    const patienceMs = USELESS_MS * 2 ** Math.min(this.rotations, USELESS_DOUBLINGS_MAX);
    if (nowMs - link.usefulMs < patienceMs) return;
    link.usefulMs = nowMs;
    this.rotate(link, nowMs);
  }

  /** Changes to another replica if there is one, over a link that is already open if possible. */
  private rotate(from: Link, nowMs: number): void {
    this.roster.avoid(from.address, nowMs, AVOID_MS);
    for (const link of this.links.values()) if (link.purpose === 'rotate' && link.welcome === null) return;
    const address = this.roster.pick(nowMs, (a) => a === from.address);
    if (address === null) return;
    this.rotations++;
    const link = this.links.get(address);
    if (link === undefined) this.open(address, 'rotate', nowMs);
    else if (link.welcome !== null) this.use(link, true);
  }

  private open(address: string, purpose: Link['purpose'], nowMs: number): void {
    if (this.closed) return;
    const { name, handshakeTimeoutMs, openSocket } = this.options;
    const token = this.presentToken();
    if (token instanceof KvdError) return this.onFailed(address, token);
    const link = new Link(address, purpose, nowMs, token);
    this.links.set(address, link);
    const socketOptions = { clusterId: this.clusterId, name, handshakeTimeoutMs, token };
    link.attach(
      openSocket(address, socketOptions, {
        onWelcome: (welcome) => this.onWelcome(link, welcome),
        onResponse: (requestId, response) => this.host.answered(link, requestId, response),
        onWatchMessage: (watchId, message) => this.host.watchTold(link, watchId, message),
        onMoving: () => link.onMoving(this.now()),
        onClosed: (error) => this.drop(link, error, true),
      }),
    );
  }

  /** The program's present token; empty: none. An error: the function for it returned something else. */
  private presentToken(): string | KvdError {
    try {
      return this.options.token?.() ?? '';
    } catch (error) {
      return error instanceof KvdError
        ? error
        : withCause(new KvdError('KVD_BAD_REQUEST', `token: ${errorMessage(error)}`), error);
    }
  }

  private onWelcome(link: Link, welcome: Welcome): void {
    if (this.links.get(link.address) !== link) return;
    if (this.clusterId === '') this.clusterId = welcome.clusterId;
    // The link was opened before the client knew which cluster is its own.
    if (welcome.clusterId !== '' && welcome.clusterId !== this.clusterId) {
      const message = `${link.address} belongs to cluster ${welcome.clusterId}, not ${this.clusterId}`;
      this.drop(link, new KvdError('KVD_WRONG_CLUSTER', message), true);
      return;
    }
    const first = link.welcome === null;
    link.welcome = welcome;
    if (first) this.roster.succeeded(link.address, welcome.clusterId === this.clusterId);
    // A replica that is not in use may know an older leader than the client does.
    if (this.current === null || link === this.current || link.leads) this.roster.learn(welcome);
    if (first && this.current === null) this.use(link, true);
    else if (first && link.purpose === 'rotate') this.use(link, true);
    else if (link.leads && link !== this.current && this.current?.leads !== true) this.use(link, false);
    else if (link === this.current) this.followLeader(this.now());
  }

  private use(link: Link, overtake: boolean): void {
    link.usefulMs = this.now();
    this.current = link;
    this.host.linkReady(link, overtake);
    this.followLeader(this.now());
  }

  /** Closes a link. `failed`: the link broke or was refused, and the client did not want it closed. */
  private drop(link: Link, error: KvdError, failed: boolean): void {
    if (this.links.get(link.address) !== link) return;
    this.links.delete(link.address);
    if (this.current === link) this.current = null;
    this.end(link);
    this.host.linkLost(link);
    if (failed) this.onFailed(link.address, error);
    if (this.current !== null || this.closed) return;
    for (const other of this.links.values()) {
      if (other.welcome === null) continue;
      this.use(other, false);
      return;
    }
  }

  private onFailed(address: string, error: KvdError): void {
    const nowMs = this.now();
    this.roster.failed(address, nowMs, error);
    if (!this.closed && this.roster.isDisplaced(nowMs)) this.host.displaced(error);
  }

  private end(link: Link): void {
    const ended = link.close().finally(() => this.ending.delete(ended));
    this.ending.add(ended);
  }
}
