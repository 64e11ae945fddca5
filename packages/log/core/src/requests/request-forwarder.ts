/**
 * Forwards clients' requests from a follower to the leader, and tracks each until its response arrives or it may have
 * been lost. Methods named `take…` hand requests back to the caller (request-router.ts), which answers or retries them.
 *
 * A request that must not be sent twice waits for its response until it times out. The leader deduplicates
 * forwarded requests (forward-deduplicator.ts), and each response is deferred until this replica's state has caught up
 * (deferred-responses.ts).
 */
import type { ReplicaId } from '@kvd/paxos';
import type { LogRequest, LogResponse } from '@kvd/protocol';
import type { PendingRequest } from './pending-request.js';
import type { ReplicaContext } from '../replica-context.js';
import type { ForwardScheduler } from './scheduler.js';

/** The leader gets this many election timeouts to respond before a request is retransmitted. */
const RESEND_ELECTIONS = 4;

interface SentForward {
  readonly pending: PendingRequest;
  readonly to: ReplicaId;
  /** The bytes that the scheduler has charged it. */
  bytes: number;
}

export type ForwardingDependencies = Pick<
  ReplicaContext,
  'identity' | 'options' | 'steps' | 'service' | 'traffic' | 'toTicks'
>;

export class RequestForwarder {
  /** The requests in flight, by forward id. */
  private readonly sent = new Map<number, SentForward>();
  private readonly scheduler: ForwardScheduler | undefined;
  private readonly resendTicks: number;

  constructor(
    private readonly deps: ForwardingDependencies,
    /**
     * The id of the next forwarded request. It starts at a random number, so that a late response to a request from
     * before our restart is not mistaken for the response to a new one.
     */
    public nextId: number,
  ) {
    this.scheduler = deps.service.scheduler?.forwards;
    this.resendTicks = deps.toTicks(deps.options.electionTimeoutMs) * RESEND_ELECTIONS;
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
    this.sent.set(forwardId, { pending, to, bytes: this.scheduler?.charge(pending) ?? 0 });
    return true;
  }

  private transmit(to: ReplicaId, forwardId: number, request: LogRequest, pending: PendingRequest): boolean {
    const { traffic, service } = this.deps;
    const senderId = service.senderIdOf?.(pending);
    if (senderId === undefined) return traffic.send(to, { type: 'forward', forwardId, request });
    return traffic.send(to, { type: 'forward-asked', forwardId, senderId, request });
  }

  /** The request that a response belongs to, or null if none is waiting for it. */
  takeForResponse(from: ReplicaId, forwardId: number, response: LogResponse): PendingRequest | null {
    const forward = this.sent.get(forwardId);
    if (forward?.to !== from) return null;
    const { pending, bytes } = forward;
    this.forget(pending);
    this.scheduler?.onResponse(pending, bytes, response);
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
    this.scheduler?.release(forward.pending, forward.bytes);
    forward.bytes = 0;
  }

  private markLost(pending: PendingRequest): PendingRequest {
    this.forget(pending);
    pending.mayHaveEffect = true;
    return pending;
  }

  clear(): void {
    for (const { pending } of this.sent.values()) this.forget(pending);
    this.scheduler?.clear();
  }
}
