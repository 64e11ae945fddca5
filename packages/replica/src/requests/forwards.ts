/**
 * Request forwarding to the leader. Each forwarded request is tracked here until its response arrives or it may have
 * been lost.
 *
 * A request that must not be sent twice waits for its response until it times out. The other two classes in this file
 * cover the later stages of a forwarded request: the leader deduplicates it, and its response is deferred until this
 * replica's state has caught up.
 */
import type { ReplicaId, Slot } from '@kvd/paxos';
import {
  UsageByOwner,
  NO_TOKEN,
  type Request,
  requestBytesHint,
  type Response,
  responseBytesHint,
  sentIdOf,
  type TokenId,
  TOKENS_LEVEL,
} from '@kvd/protocol';
import type { FairScheduler } from '../flow-control/fair-scheduler.js';
import type { Pending } from './pending.js';
import { RoundRobinQueue } from '../flow-control/concurrency-limiter.js';
import type { ReplicaContext } from '../replica-context.js';

/** The leader gets this many election timeouts to respond before a request is retransmitted. */
const RESEND_ELECTIONS = 4;
/**
 * All tokens share the connection to the leader. While several are active, each may have about this many bytes on it,
 * counting its requests and, for each read, a response the size of its last one.
 */
const LINK_SHARE_BYTES = 1.5 * 1024 * 1024;

interface SentForward {
  readonly pending: Pending;
  readonly to: ReplicaId;
  /** The bytes that it is charged on the connection. */
  bytes: number;
}

export class Forwards {
  private readonly sent = new Map<number, SentForward>();
  private readonly bytesOnLink = new UsageByOwner();
  private readonly responseBytes = new Map<TokenId, number>();
  /** Requests whose token had used up its share of the connection. */
  private readonly waiting = new RoundRobinQueue<Pending>();
  private readonly resendTicks: number;

  constructor(
    private readonly replica: ReplicaContext,
    /**
     * Starts at a random number. The leader may still respond over the current connection to a request from before our
     * restart, and that must not be mistaken for the response to a new one.
     */
    public nextId: number,
    private readonly shares: Pick<FairScheduler, 'areOn'>,
  ) {
    this.resendTicks = replica.ticks(replica.options.electionTimeoutMs) * RESEND_ELECTIONS;
  }

  /**
   * Queues the request for takeNext() if its token has used up its share of the connection. Returns false if it may be
   * sent now.
   */
  holdsBack(pending: Pending): boolean {
    if (mayLastLong(pending.request) || this.hasRoom(pending.token)) return false;
    this.waiting.add(pending.token, pending);
    return true;
  }

  /** A request that was held back and may be sent now. */
  takeNext(): Pending | undefined {
    return this.waiting.passOver(this.hasRoom) ? this.waiting.take() : undefined;
  }

  private readonly hasRoom = (token: TokenId): boolean =>
    !this.shares.areOn || this.bytesOnLink.of(token) < LINK_SHARE_BYTES;

  private bytesOf({ token, request }: Pending): number {
    if (!this.shares.areOn || token === NO_TOKEN || mayLastLong(request)) return 0;
    const responseBytes = request.type === 'mutate' ? 0 : (this.responseBytes.get(token) ?? 0);
    return requestBytesHint(request) + responseBytes;
  }

  /**
   * Forwards the request, in the form given by `attempt`.
   * @returns false if the request was definitely not sent
   */
  send(pending: Pending, to: ReplicaId, attempt: Request, nowTick: number): boolean {
    const forwardId = this.nextId++;
    const isKnown = to !== 0 && to !== this.replica.identity.replicaId;
    if (!isKnown || !this.transmit(to, forwardId, attempt, pending)) return false;
    if (pending.watched !== null) this.replica.steps.onForwarded(pending.watched.name, to, forwardId);
    pending.attempts += 1;
    pending.forwardId = forwardId;
    pending.sentTick = nowTick;
    const bytes = this.bytesOf(pending);
    if (bytes > 0) this.bytesOnLink.add(pending.token, bytes);
    this.sent.set(forwardId, { pending, to, bytes });
    return true;
  }

  /** The token is not sent to a replica that does not support tokens. Authentication cannot be enabled in that case. */
  private transmit(to: ReplicaId, forwardId: number, request: Request, { token }: Pending): boolean {
    const { traffic, levels, neighbours } = this.replica;
    if (token === NO_TOKEN || neighbours.of(to).some(({ level }) => level < TOKENS_LEVEL))
      return traffic.send(to, { type: 'forward', forwardId, request });
    const sentToken = sentIdOf(token, levels.present);
    return traffic.send(to, { type: 'forward-asked', forwardId, token: sentToken, request });
  }

  /** The request that a response belongs to, or null if none is waiting for it. */
  take(from: ReplicaId, forwardId: number, response: Response): Pending | null {
    const forward = this.sent.get(forwardId);
    if (forward?.to !== from) return null;
    const { pending, bytes } = forward;
    this.forget(pending);
    if (!this.shares.areOn && this.responseBytes.size > 0) this.responseBytes.clear();
    if (bytes > 0 && pending.request.type !== 'mutate')
      this.responseBytes.set(pending.token, responseBytesHint(response));
    return pending;
  }

  /** The requests that the given replica may never answer, to be retried. */
  takeLost(to: ReplicaId): Pending[] {
    const lost: Pending[] = [];
    for (const forward of this.sent.values()) {
      if (forward.to !== to) continue;
      this.releaseLinkBytes(forward);
      if (forward.pending.retrySafe) lost.push(this.lose(forward.pending));
    }
    return lost;
  }

  /** True if the leader has not responded in time, so that the request is to be retried. */
  takeLate(pending: Pending, nowTick: number): boolean {
    if (pending.forwardId === 0 || !pending.retrySafe) return false;
    // On a slow network link the request may still be in flight, so each attempt gets twice as long as the previous
    // one.
    if (nowTick - pending.sentTick < this.resendTicks * 2 ** pending.lateTimes) return false;
    pending.lateTimes += 1;
    this.lose(pending);
    return true;
  }

  forget(pending: Pending): void {
    this.releaseLinkBytes(this.sent.get(pending.forwardId));
    this.sent.delete(pending.forwardId);
    pending.forwardId = 0;
  }

  private releaseLinkBytes(forward: SentForward | undefined): void {
    if (forward === undefined || forward.bytes === 0) return;
    this.bytesOnLink.add(forward.pending.token, -forward.bytes);
    forward.bytes = 0;
  }

  private lose(pending: Pending): Pending {
    this.forget(pending);
    pending.entered = true;
    return pending;
  }

  clear(): void {
    for (const { pending } of this.sent.values()) this.forget(pending);
    this.waiting.takeAll();
  }
}

/** The leader may hold these requests for a long time, during which they put no load on the connection. */
const mayLastLong = ({ type }: Request): boolean => type === 'jobs' || type === 'members';

/** A replica numbers its forwards consecutively, so a duplicate is among the most recent ones. */
const DEDUPLICATION_WINDOW = 1024;

/**
 * Deduplicates requests forwarded by other replicas, so that each is processed once.
 *
 * Rule: a second delivery of the same frame is dropped without a response.
 * Why: an attempt may have only one response. The first delivery may already be in a slot when the second is rejected,
 *   because leadership or the state was lost in between. Then "nothing was done" would be reported for a command that
 *   may yet be chosen. (PROTOCOL, "Exactly once")
 *
 * kvd's connections do not duplicate frames, but safety must not depend on that.
 */
export class ForwardDeduplicator {
  /**
   * For each peer, a ring buffer of the most recent forward ids, indexed by the id modulo the buffer's size. 0 marks an
   * empty entry.
   */
  private readonly byPeer = new Map<ReplicaId, Float64Array>();

  /** Returns false if this request was seen before. After a restart, a peer starts from another random number. */
  take(from: ReplicaId, forwardId: number): boolean {
    let taken = this.byPeer.get(from);
    if (taken === undefined) {
      taken = new Float64Array(DEDUPLICATION_WINDOW);
      this.byPeer.set(from, taken);
    }
    const index = forwardId % DEDUPLICATION_WINDOW;
    if (taken[index] === forwardId) return false;
    taken[index] = forwardId;
    return true;
  }
}

interface DeferredResponse {
  readonly pending: Pending;
  /** The leader had applied this slot when it responded. */
  readonly slot: Slot;
}

/**
 * The leader's responses to requests that this replica forwarded. Each is deferred until this replica has applied the
 * slots that it depends on.
 *
 * Rule: a replica's response to a client is never newer than the replica's own state.
 * Why it matters: the client may next do a stale read here, or start a watch from the current revision. It would miss
 *   its own change, or be notified of it as if it were new.
 *
 * A request that times out first gets the response that is known by then. A replica that is far behind, because it is
 * joining or was offline, delays nothing: it responds immediately.
 */
export class DeferredResponses {
  /** The deferred responses, in ascending order of slot. */
  private waiting: DeferredResponse[] = [];

  /** @param isApplied returns false if a read of this replica's state would not reflect the slot yet, but soon will */
  constructor(readonly isApplied: (slot: Slot) => boolean) {}

  /** Sends the response stored in the request once the slot is applied. */
  add(pending: Pending, slot: Slot): void {
    if (this.isApplied(slot)) {
      pending.tellKnown();
      return;
    }
    // Almost always appends: only a new leader may be behind its predecessor.
    const before = this.waiting.findLastIndex((each) => each.slot <= slot);
    this.waiting.splice(before + 1, 0, { pending, slot });
  }

  /** Called when slots were applied, or this replica's state cannot be read any more. */
  pump(): void {
    const [first] = this.waiting;
    if (first === undefined || !this.isApplied(first.slot)) return;
    const next = this.waiting.findIndex(({ slot }) => !this.isApplied(slot));
    for (const { pending } of this.waiting.splice(0, next < 0 ? this.waiting.length : next))
      pending.tellKnown();
  }

  /** Drops the requests that have since been answered or abandoned. */
  sweep(): void {
    if (this.waiting.some(({ pending }) => pending.answered))
      this.waiting = this.waiting.filter(({ pending }) => !pending.answered);
  }
}
