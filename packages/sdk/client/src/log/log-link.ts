/** A link to one replica of a log, with its outstanding requests. */
import type { ClientRequest, ClientResponse } from '@kvd/protocol/machine';
import { ReplicaLink } from '../connection/replica-link.js';
import type { Exchange, LogChannel } from '../core/log-call.js';
import type { LogSocket } from './log-socket.js';

export class LogLink extends ReplicaLink<LogSocket> implements LogChannel {
  readonly outstanding = new Map<number, Exchange>();
  /** How many readers of entries keep it open between their requests. */
  readers = 0;
  isLost = false;
  private lastRequestId = 0;
  /** True if the last response was a refusal. A retry then does not restart the time without progress. */
  private isRefusing = false;

  get isReady(): boolean {
    const { welcome } = this;
    return welcome !== null && welcome.leaderId !== 0 && welcome.isCatchingUp !== true;
  }

  override get isInUse(): boolean {
    return this.readers > 0 || super.isInUse;
  }

  request(request: ClientRequest, exchange: Exchange, nowMs: number): () => void {
    const requestId = ++this.lastRequestId;
    const { lastProgressMs } = this;
    this.outstanding.set(requestId, exchange);
    this.onRequestSent(nowMs);
    if (this.isRefusing) this.lastProgressMs = lastProgressMs;
    this.socket?.send(requestId, request);
    return () => void this.outstanding.delete(requestId);
  }

  /** Sends the requests of this turn now. */
  flush(): void {
    this.socket?.flush();
  }

  onResponse(requestId: number, response: ClientResponse, nowMs: number): void {
    this.recordActivity(nowMs);
    this.isRefusing = response.type === 'error';
    if (this.outstanding.get(requestId)?.onResponse(response, nowMs) === true)
      this.outstanding.delete(requestId);
  }

  onLost(nowMs: number): void {
    this.isLost = true;
    for (const exchange of this.outstanding.values()) exchange.onLost(nowMs);
    this.outstanding.clear();
  }

  protected get idleSilenceMs(): number {
    return Number.POSITIVE_INFINITY;
  }

  protected sendLivenessPing(): void {
    this.ping();
  }
}
