/** A link to one replica of a log, with its outstanding requests. */
import type { Capability } from '@kvd/protocol';
import { type ClientRequest, type ClientResponse, STATUS_QUERY } from '@kvd/protocol/machine';
import { ReplicaLink, SILENT_MS } from '../connection/replica-link.js';
import type { Exchange, QueryChannel } from '../core/log-call.js';
import type { LogSocket } from './log-socket.js';

/** A query follows a ping if nothing was received for this long. A link in constant use is spared that. */
const PING_BEFORE_QUERY_MS = 20;
const STATUS_REQUEST = { type: 'query', name: STATUS_QUERY, args: new Uint8Array(0) } as const;

export class LogLink extends ReplicaLink<LogSocket> implements QueryChannel {
  readonly outstanding = new Map<number, Exchange>();
  /** How many readers of entries keep it open between their requests. */
  readers = 0;
  isLost = false;
  private lastRequestId = 0;
  /** True if the last response was a refusal. A retry then does not restart the time without progress. */
  private isRefusing = false;
  /** Infinity while a probe is outstanding. */
  private nextProbeMs = 0;

  get isReady(): boolean {
    const { welcome } = this;
    return welcome !== null && welcome.leaderId !== 0 && welcome.isCatchingUp !== true;
  }

  override get isInUse(): boolean {
    return this.readers > 0 || super.isInUse;
  }

  override get mayBeBusy(): boolean {
    return this.outstanding.values().some((exchange) => this.mayBeRunning(exchange));
  }

  /** A replica answers a ping as it reads it, so it has not read what follows an unanswered one. */
  mayBeRunning(exchange: Exchange): boolean {
    return this.isReady && this.samples >= (exchange.pingsBefore ?? Number.POSITIVE_INFINITY);
  }

  request(request: ClientRequest, exchange: Exchange, nowMs: number): () => void {
    if (request.type === 'query' && request.name !== STATUS_QUERY) {
      if (nowMs - this.heardMs >= PING_BEFORE_QUERY_MS) this.ping();
      exchange.pingsBefore = this.samples + Number(this.isSampling);
    }
    const requestId = ++this.lastRequestId;
    const { lastProgressMs } = this;
    this.outstanding.set(requestId, exchange);
    this.onRequestSent(nowMs);
    if (this.isRefusing) this.lastProgressMs = lastProgressMs;
    this.socket?.send(requestId, request);
    return () => this.abandon(requestId);
  }

  supports(capability: Capability): boolean {
    return this.socket?.supports(capability) === true;
  }

  /** The replica ends a query that nobody waits for. */
  private abandon(requestId: number): void {
    const isQuery = this.outstanding.get(requestId)?.pingsBefore !== undefined;
    this.outstanding.delete(requestId);
    if (isQuery && this.supports('query-cancellation'))
      this.socket?.send(++this.lastRequestId, { type: 'cancel-query', query: requestId });
  }

  /** Sends the requests of this turn now. */
  flush(): void {
    this.socket?.flush();
  }

  onResponse(requestId: number, response: ClientResponse, nowMs: number): void {
    this.recordActivity(nowMs);
    this.isRefusing = response.type === 'error';
    const exchange = this.outstanding.get(requestId);
    if (exchange === undefined) return;
    exchange.pingsBefore = undefined;
    if (exchange.onResponse(response, nowMs)) this.outstanding.delete(requestId);
  }

  onLost(nowMs: number): void {
    this.isLost = true;
    for (const exchange of this.outstanding.values()) exchange.onLost(nowMs);
    this.outstanding.clear();
  }

  /** Gives up on every request but the queries that the replica may be running. */
  onUnresponsive(nowMs: number): void {
    for (const [requestId, exchange] of this.outstanding) {
      if (this.mayBeRunning(exchange)) continue;
      this.abandon(requestId);
      exchange.onLost(nowMs);
    }
  }

  protected get idleSilenceMs(): number {
    return Number.POSITIVE_INFINITY;
  }

  protected sendLivenessPing(): void {
    this.ping();
  }

  override checkLiveness(nowMs: number, nextRequestId: () => number): boolean {
    const isDue = nowMs >= Math.max(this.nextProbeMs, this.lastProgressMs + SILENT_MS);
    if (isDue && !this.isUnresponsive && this.mayBeBusy) this.probe(nowMs);
    return super.checkLiveness(nowMs, nextRequestId);
  }

  /** A replica that still serves reads is making progress, however long an asynchronous query takes. */
  private probe(nowMs: number): void {
    this.nextProbeMs = Number.POSITIVE_INFINITY;
    const onLost = (atMs: number): void => void (this.nextProbeMs = atMs + SILENT_MS);
    const onResponse = ({ type }: ClientResponse, atMs: number): boolean => {
      if (type === 'outcomes') this.lastProgressMs = atMs;
      onLost(atMs);
      return true;
    };
    this.request(STATUS_REQUEST, { onResponse, onLost }, nowMs);
  }
}
