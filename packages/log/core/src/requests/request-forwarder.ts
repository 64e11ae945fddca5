/**
 * Forwards clients' requests from a follower to the leader, and tracks each until its response arrives or it may have
 * been lost. Methods named `take…` hand requests back to the caller (request-router.ts), which answers or retries them.
 *
 * A request that must not be sent twice waits for its response until it times out. The leader deduplicates
 * forwarded requests (forward-deduplicator.ts), and each response is deferred until this replica's state has caught up
 * (deferred-responses.ts).
 */
import type { ReplicaId } from '@kvd/paxos';
import { UsageByOwner, type LogRequest, type LogResponse } from '@kvd/protocol/base';
import type { PendingRequest } from './pending-request.js';
import type { ReplicaContext } from '../replica-context.js';
import { RoundRobinQueue } from './round-robin-queue.js';

/** The leader gets this many election timeouts to respond before a request is retransmitted. */
const RESEND_ELECTIONS = 4;
/**
 * All clients share one connection (link) to the leader. While several tenants are active (`scheduler.isActive`), each
 * may have about this many bytes outstanding on it. A read also counts its expected response.
 */
const LINK_SHARE_BYTES = 1.5 * 1024 * 1024;

interface SentForward {
  readonly pending: PendingRequest;
  readonly to: ReplicaId;
  /** The bytes that it is charged on the connection. */
  bytes: number;
}

export type ForwardingDependencies = Pick<
  ReplicaContext,
  'identity' | 'options' | 'steps' | 'service' | 'traffic' | 'toTicks'
>;

export class RequestForwarder {
  /** The requests in flight, by forward id. */
  private readonly sent = new Map<number, SentForward>();
  private readonly bytesOnLink = new UsageByOwner();
  /** By tenant, the size of the last response to a read, as the estimate for the next. */
  private readonly responseBytes = new Map<string, number>();
  /** Requests whose tenant had used up its share of the connection. */
  private readonly waiting = new RoundRobinQueue<PendingRequest>();
  private readonly resendTicks: number;

  constructor(
    private readonly deps: ForwardingDependencies,
    /**
     * The id of the next forwarded request. It starts at a random number, so that a late response to a request from
     * before our restart is not mistaken for the response to a new one.
     */
    public nextId: number,
  ) {
    this.resendTicks = deps.toTicks(deps.options.electionTimeoutMs) * RESEND_ELECTIONS;
  }

  /**
   * Queues the request for takeNext() if its tenant has used up its share of the connection. Returns false if it may be
   * sent now.
   */
  queueIfThrottled(pending: PendingRequest): boolean {
    if (pending.isLongPoll || this.isWithinShare(pending.tenant)) return false;
    this.waiting.add(pending.tenant, pending);
    return true;
  }

  /** A request that was held back and may be sent now. */
  takeNext(): PendingRequest | undefined {
    return this.waiting.skipBlocked(this.isWithinShare) ? this.waiting.take() : undefined;
  }

  private get isContended(): boolean {
    return this.deps.service.scheduler?.isActive === true;
  }

  private readonly isWithinShare = (tenant: string): boolean =>
    !this.isContended || this.bytesOnLink.get(tenant) < LINK_SHARE_BYTES;

  private bytesOf({ tenant, request, isLongPoll }: PendingRequest): number {
    if (!this.isContended || tenant === '' || isLongPoll) return 0;
    const responseBytes = request.type === 'mutate' ? 0 : (this.responseBytes.get(tenant) ?? 0);
    return this.deps.service.codec.protocol.requestBytesHint(request) + responseBytes;
  }

  /**
   * Forwards the request to the leader `to` (0 if none is known). `attempt` is what is sent: the client's request, with
   * a shorter timeout if this is a retry. Returns false if it was definitely not sent.
   */
  send(pending: PendingRequest, to: ReplicaId, attempt: LogRequest, nowTick: number): boolean {
    const forwardId = this.nextId++;
    const isLeaderKnown = to !== 0 && to !== this.deps.identity.replicaId;
    if (!isLeaderKnown || !this.transmit(to, forwardId, attempt, pending)) return false;
    if (pending.traced !== null) this.deps.steps.onForwarded(pending.traced.name, to, forwardId);
    pending.attempts += 1;
    pending.forwardId = forwardId;
    pending.sentTick = nowTick;
    const bytes = this.bytesOf(pending);
    if (bytes > 0) this.bytesOnLink.add(pending.tenant, bytes);
    this.sent.set(forwardId, { pending, to, bytes });
    return true;
  }

  private transmit(to: ReplicaId, forwardId: number, request: LogRequest, pending: PendingRequest): boolean {
    const { traffic, service } = this.deps;
    const tenant = service.forwardedTenantOf?.(pending, to);
    if (tenant === undefined) return traffic.send(to, { type: 'forward', forwardId, request });
    return traffic.send(to, { type: 'forward-asked', forwardId, tenant, request });
  }

  /** The request that a response belongs to, or null if none is waiting for it. */
  takeForResponse(from: ReplicaId, forwardId: number, response: LogResponse): PendingRequest | null {
    const forward = this.sent.get(forwardId);
    if (forward?.to !== from) return null;
    const { pending, bytes } = forward;
    this.forget(pending);
    if (!this.isContended && this.responseBytes.size > 0) this.responseBytes.clear();
    if (bytes > 0 && pending.request.type !== 'mutate')
      this.responseBytes.set(pending.tenant, this.deps.service.codec.protocol.responseBytesHint(response));
    return pending;
  }

  /** Called when `to` no longer leads or has disconnected. Returns the requests sent to it that are safe to retry. */
  takeLost(to: ReplicaId): PendingRequest[] {
    const lost: PendingRequest[] = [];
    for (const forward of this.sent.values()) {
      if (forward.to !== to) continue;
      this.releaseLinkBytes(forward);
      if (forward.pending.retrySafe) lost.push(this.markLost(forward.pending));
    }
    return lost;
  }

  /** True if the leader has not responded in time, so that the request is to be retried. */
  takeIfTimedOut(pending: PendingRequest, nowTick: number): boolean {
    if (pending.forwardId === 0 || !pending.retrySafe) return false;
    // On a slow network link the request may still be in flight, so each attempt gets twice as long as the previous
    // one.
    if (nowTick - pending.sentTick < this.resendTicks * 2 ** pending.timeouts) return false;
    pending.timeouts += 1;
    this.markLost(pending);
    return true;
  }

  forget(pending: PendingRequest): void {
    this.releaseLinkBytes(this.sent.get(pending.forwardId));
    this.sent.delete(pending.forwardId);
    pending.forwardId = 0;
  }

  private releaseLinkBytes(forward: SentForward | undefined): void {
    if (forward === undefined || forward.bytes === 0) return;
    this.bytesOnLink.add(forward.pending.tenant, -forward.bytes);
    forward.bytes = 0;
  }

  private markLost(pending: PendingRequest): PendingRequest {
    this.forget(pending);
    pending.mayHaveEffect = true;
    return pending;
  }

  clear(): void {
    for (const { pending } of this.sent.values()) this.forget(pending);
    this.waiting.takeAll();
  }
}
