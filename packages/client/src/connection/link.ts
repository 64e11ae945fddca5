/**
 * A connection to one replica. Tracks its outstanding requests and checks the replica's liveness with pings.
 * connector.ts opens links and selects the active one.
 */
import type { SenderLink } from '../core/sender.js';
import type { Operation } from '../core/operation.js';
import type { WatchMessage, WatchRequest, Welcome } from '@kvd/protocol';
import { ClientSocket, type ClientSocketEvents, type ClientSocketOptions } from '@kvd/socket';

/** Opens a connection to a replica. Tests inject their own. */
export type OpenSocket = (
  address: string,
  options: ClientSocketOptions,
  events: ClientSocketEvents,
) => Pick<ClientSocket, 'send' | 'watch' | 'unwatch' | 'isTransferring' | 'close' | 'whenClosed'> & {
  readonly isLookingUp?: boolean;
};

export const openSocket: OpenSocket = (address, options, events) =>
  new ClientSocket(address, options, events);

/** Receives the messages of one watch. */
export interface WatchTarget {
  onMessage(message: WatchMessage): void;
}

/** A replica that is silent for this long while requests are outstanding is pinged. */
const SILENT_MS = 500;
/** A replica that does not answer a ping within this time is considered dead. */
const PING_TIMEOUT_MS = 1_000;
/**
 * Replaces SILENT_MS when only watches are open. An idle watch receives a progress message every five seconds, so this
 * allows for three missed messages.
 */
const WATCH_SILENT_MS = 15_000;
/**
 * The key that a ping reads. The read is stale, so that even a replica without a quorum answers it. The key need not
 * exist.
 */
const PING_KEY = new Uint8Array([0]);

export class Link implements SenderLink {
  readonly outstanding = new Map<number, Operation>();
  readonly watches = new Map<number, WatchTarget>();
  /** The replica's latest welcome (its handshake response). Null until the handshake has completed. */
  welcome: Welcome | null = null;
  /** When anything was last received. */
  private lastReceivedMs: number;
  /** When the last useful response arrived, or when waiting for one began. */
  lastProgressMs: number;
  /** When the outstanding ping was sent, or null if there is none. */
  private pingSentMs: number | null = null;
  private socket: ReturnType<OpenSocket> | null = null;

  constructor(
    readonly address: string,
    /** Why the link was opened: to reach any replica, to reach the leader, or to fail over ('rotate'). */
    readonly purpose: 'any' | 'leader' | 'rotate',
    readonly openedMs: number,
    /** The token that the link authenticates with, or empty for none. */
    readonly token = '',
  ) {
    this.lastReceivedMs = openedMs;
    this.lastProgressMs = openedMs;
  }

  attach(socket: ReturnType<OpenSocket>): void {
    this.socket = socket;
  }

  /** Whether the DNS lookup of the replica's host name is in progress. */
  get isLookingUp(): boolean {
    return this.socket?.isLookingUp ?? false;
  }

  get isLeader(): boolean {
    return this.welcome !== null && this.welcome.leaderId === this.welcome.replicaId;
  }

  get ignoresBounds(): boolean {
    return this.welcome?.supportsBounds !== true;
  }

  send(operation: Operation, nowMs: number): void {
    // The sender has already added this operation, so it is the only one. Silence counts from now, because no response
    // was expected before.
    if (this.outstanding.size === 1) {
      this.lastReceivedMs = nowMs;
      this.lastProgressMs = nowMs;
    }
    this.socket?.send(operation.requestId, operation.request(nowMs, this.ignoresBounds));
  }

  watch(watchId: number, request: WatchRequest, target: WatchTarget): void {
    this.watches.set(watchId, target);
    this.socket?.watch(watchId, request);
  }

  unwatch(watchId: number): void {
    if (this.watches.delete(watchId)) this.socket?.unwatch(watchId);
  }

  /** Records a sign of life. */
  recordActivity(nowMs: number): void {
    this.lastReceivedMs = nowMs;
    this.pingSentMs = null;
  }

  /**
   * Records that a large message is being received. That takes time on a slow network link, and the response to a ping
   * is queued behind it.
   */
  onTransferProgress(nowMs: number): void {
    this.recordActivity(nowMs);
    this.lastProgressMs = nowMs;
  }

  /** Returns the watch that a message is for, or undefined if the application has closed it. */
  targetOfWatchMessage(watchId: number, nowMs: number): WatchTarget | undefined {
    this.recordActivity(nowMs);
    return this.watches.get(watchId);
  }

  /** Whether the replica has been silent long enough to be pinged. */
  isSilent(nowMs: number): boolean {
    return this.pingSentMs !== null || nowMs - this.lastReceivedMs >= this.silenceMs;
  }

  /** Sends a ping when one is due. Returns false when the replica did not answer one in time. */
  checkLiveness(nowMs: number, nextRequestId: () => number): boolean {
    const { silenceMs } = this;
    if (silenceMs === Number.POSITIVE_INFINITY) {
      this.pingSentMs = null;
      return true;
    }
    if (this.socket?.isTransferring()) this.onTransferProgress(nowMs);
    if (this.pingSentMs !== null) return nowMs - this.pingSentMs < PING_TIMEOUT_MS;
    if (nowMs - this.lastReceivedMs < silenceMs) return true;
    this.pingSentMs = nowMs;
    const ping = {
      type: 'get',
      timeoutMs: PING_TIMEOUT_MS,
      consistency: 'stale',
      key: PING_KEY,
      revision: 0,
    } as const;
    this.socket?.send(nextRequestId(), ping);
    return true;
  }

  /** Resolves when no socket and no timer is left. */
  async close(): Promise<void> {
    this.socket?.close();
    await this.socket?.whenClosed;
  }

  /** How long the replica may be silent. Unlimited while no message is expected from it. */
  private get silenceMs(): number {
    if (this.welcome === null) return Number.POSITIVE_INFINITY;
    if (this.outstanding.size > 0) return SILENT_MS;
    return this.watches.size > 0 ? WATCH_SILENT_MS : Number.POSITIVE_INFINITY;
  }
}
