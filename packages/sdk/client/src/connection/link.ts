/** A link to one replica of the store, with its outstanding requests and its watches. */
import type { SenderLink } from '../core/sender.js';
import type { Operation } from '../core/operation.js';
import type { WatchMessage, WatchRequest } from '@kvd/store-protocol';
import { ClientSocket, type ClientSocketEvents, type ClientSocketOptions } from './client-socket.js';
import { type LinkSocket, PING_TIMEOUT_MS, ReplicaLink } from './replica-link.js';

/** Opens a connection to a replica. Tests inject their own. */
export type OpenSocket = (
  address: string,
  options: ClientSocketOptions,
  events: ClientSocketEvents,
) => LinkSocket & Pick<ClientSocket, 'send' | 'watch' | 'unwatch'>;

export const openSocket: OpenSocket = (address, options, events) =>
  new ClientSocket(address, options, events);

/** Receives the messages of one watch. */
export interface WatchTarget {
  onMessage(message: WatchMessage): void;
}

/**
 * How long a replica may be silent when only watches are open. An idle watch receives a progress message every five seconds, so this
 * allows for three missed messages.
 */
const WATCH_SILENT_MS = 15_000;
/**
 * The key that a ping reads. The read is stale, so that even a replica without a quorum answers it. The key need not
 * exist.
 */
const PING_KEY = new Uint8Array([0]);

export class Link extends ReplicaLink<ReturnType<OpenSocket>> implements SenderLink {
  readonly outstanding = new Map<number, Operation>();
  readonly watches = new Map<number, WatchTarget>();

  send(operation: Operation, nowMs: number): void {
    this.onRequestSent(nowMs);
    this.socket?.send(operation.requestId, operation.request(nowMs));
  }

  watch(watchId: number, request: WatchRequest, target: WatchTarget): void {
    this.watches.set(watchId, target);
    this.socket?.watch(watchId, request);
  }

  unwatch(watchId: number): void {
    if (this.watches.delete(watchId)) this.socket?.unwatch(watchId);
  }

  /** Returns the watch that a message is for, or undefined if the application has closed it. */
  targetOfWatchMessage(watchId: number, nowMs: number): WatchTarget | undefined {
    this.recordActivity(nowMs);
    return this.watches.get(watchId);
  }

  override hasStaleReadSince(sinceMs: number): boolean {
    return [...this.outstanding.values()].some((read) => read.usesNearest && read.startedMs <= sinceMs);
  }

  protected get idleSilenceMs(): number {
    return this.watches.size > 0 ? WATCH_SILENT_MS : Number.POSITIVE_INFINITY;
  }

  protected sendLivenessPing(nextRequestId: () => number): void {
    this.socket?.send(nextRequestId(), {
      type: 'get',
      timeoutMs: PING_TIMEOUT_MS,
      consistency: 'stale',
      key: PING_KEY,
      revision: 0,
    });
  }
}
