/**
 * Requests on their way to the leader. Each waits here for its answer, or until it may have got lost.
 *
 * A request that must not be sent twice waits for its answer until its time is over. Below are the other two
 * stations of such a request: the leader takes it once, and its answer waits for this replica's state.
 */
import type { ReplicaId, Slot } from '@kvd/paxos';
import {
  Holdings,
  NO_TOKEN,
  type Request,
  requestBytesHint,
  type Response,
  responseBytesHint,
  sentIdOf,
  type TokenId,
  TOKENS_LEVEL,
} from '@kvd/protocol';
import type { FairShares } from './fair-shares.js';
import type { Pending } from './pending.js';
import { TurnQueue } from './turns.js';
import type { Ground } from '../ground.js';

/** The leader gets this many election time-outs to answer before a request is sent again. */
const RESEND_ELECTIONS = 4;
/**
 * All tokens share the connection to the leader. While several ask, each has about this many bytes on it: its requests,
 * and for each read an answer like its last one.
 */
const LINE_SHARE = 1.5 * 1024 * 1024;

interface Sent {
  readonly pending: Pending;
  readonly to: ReplicaId;
  /** What it counts on the line. */
  bytes: number;
}

export class Forwards {
  private readonly sent = new Map<number, Sent>();
  private readonly onLine = new Holdings();
  private readonly answerBytes = new Map<TokenId, number>();
  /** Requests whose token has had no room on the line. */
  private readonly waiting = new TurnQueue<Pending>();
  private readonly resendTicks: number;

  constructor(
    private readonly replica: Ground,
    /**
     * Begins with a random number. The leader may still answer a request of our last life over the present
     * connection, and that must not be taken for an answer to a new one.
     */
    public nextId: number,
    private readonly shares: Pick<FairShares, 'areOn'>,
  ) {
    this.resendTicks = replica.ticks(replica.options.electionTimeoutMs) * RESEND_ELECTIONS;
  }

  /** Keeps the request for takeNext(), if its token has no room on the line. Returns false if it may go now. */
  holdsBack(pending: Pending): boolean {
    if (mayLastLong(pending.request) || this.hasRoom(pending.token)) return false;
    this.waiting.add(pending.token, pending);
    return true;
  }

  /** A request that was held back, and has room now. */
  takeNext(): Pending | undefined {
    return this.waiting.passOver(this.hasRoom) ? this.waiting.take() : undefined;
  }

  private readonly hasRoom = (token: TokenId): boolean =>
    !this.shares.areOn || this.onLine.of(token) < LINE_SHARE;

  private bytesOf({ token, request }: Pending): number {
    if (!this.shares.areOn || token === NO_TOKEN || mayLastLong(request)) return 0;
    const answerBytes = request.type === 'mutate' ? 0 : (this.answerBytes.get(token) ?? 0);
    return requestBytesHint(request) + answerBytes;
  }

  /**
   * Passes the request on, as `attempt` says it.
   * @returns false if the request certainly did not leave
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
    if (bytes > 0) this.onLine.add(pending.token, bytes);
    this.sent.set(forwardId, { pending, to, bytes });
    return true;
  }

  /** A replica that does not know tokens gets none. Rights cannot be on then. */
  private transmit(to: ReplicaId, forwardId: number, request: Request, { token }: Pending): boolean {
    const { traffic, levels, neighbours } = this.replica;
    if (token === NO_TOKEN || neighbours.of(to).some(({ level }) => level < TOKENS_LEVEL))
      return traffic.send(to, { type: 'forward', forwardId, request });
    const sentToken = sentIdOf(token, levels.present);
    return traffic.send(to, { type: 'forward-asked', forwardId, token: sentToken, request });
  }

  /** The request that an answer is for; null: nobody waits for it. */
  take(from: ReplicaId, forwardId: number, response: Response): Pending | null {
    const forward = this.sent.get(forwardId);
    if (forward?.to !== from) return null;
    const { pending, bytes } = forward;
    this.forget(pending);
    if (!this.shares.areOn && this.answerBytes.size > 0) this.answerBytes.clear();
    if (bytes > 0 && pending.request.type !== 'mutate')
      this.answerBytes.set(pending.token, responseBytesHint(response));
    return pending;
  }

  /** The requests that the replica will perhaps never answer, to be sent again. */
  takeLost(to: ReplicaId): Pending[] {
    const lost: Pending[] = [];
    for (const forward of this.sent.values()) {
      if (forward.to !== to) continue;
      this.takeOffLine(forward);
      if (forward.pending.retrySafe) lost.push(this.lose(forward.pending));
    }
    return lost;
  }

  /** Has the leader had the request for too long? Then it is to be sent again. */
  takeLate(pending: Pending, nowTick: number): boolean {
    if (pending.forwardId === 0 || !pending.retrySafe) return false;
    // Over a slow line the request may still be on its way, so each attempt gets twice the time of the one
    // before.
    if (nowTick - pending.sentTick < this.resendTicks * 2 ** pending.lateTimes) return false;
    pending.lateTimes += 1;
    this.lose(pending);
    return true;
  }

  forget(pending: Pending): void {
    this.takeOffLine(this.sent.get(pending.forwardId));
    this.sent.delete(pending.forwardId);
    pending.forwardId = 0;
  }

  private takeOffLine(forward: Sent | undefined): void {
    if (forward === undefined || forward.bytes === 0) return;
    this.onLine.add(forward.pending.token, -forward.bytes);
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

/** The leader may keep these for a long time, while nothing of them is on the line. */
const mayLastLong = ({ type }: Request): boolean => type === 'jobs' || type === 'members';

/** A replica numbers its forwards one by one, so a repeated one is among the last of them. */
const REMEMBERED = 1024;

/**
 * Remembers which requests of other replicas were taken, so that each is taken once.
 *
 * Rule: a second delivery of the same frame is dropped, without an answer.
 * Why: an attempt may have one answer only. The first delivery may be in a slot already when the second is
 *   refused, because leadership or the state was lost in between. Then "nothing was done" would be said of a
 *   command that may yet be chosen. (PROTOCOL, "Exactly once")
 *
 * Connections of kvd do not repeat frames, but safety must not depend on that.
 */
export class ForwardsTaken {
  /**
   * For each peer, the last number taken at each place, which is the number modulo REMEMBERED. 0 is no
   * number.
   */
  private readonly byPeer = new Map<ReplicaId, Float64Array>();

  /**
   * Returns false if this request was taken before. After a restart, a peer begins with another random number.
   */
  take(from: ReplicaId, forwardId: number): boolean {
    let taken = this.byPeer.get(from);
    if (taken === undefined) {
      taken = new Float64Array(REMEMBERED);
      this.byPeer.set(from, taken);
    }
    const place = forwardId % REMEMBERED;
    if (taken[place] === forwardId) return false;
    taken[place] = forwardId;
    return true;
  }
}

interface ToldAnswer {
  readonly pending: Pending;
  /** The leader had applied this slot when it answered. */
  readonly slot: Slot;
}

/**
 * Answers of the leader to requests that this replica passed on. Each waits here until this replica has applied
 * the slots that it depends on.
 *
 * Rule: what a replica tells a client is never newer than its own state.
 * Why it matters: the client may read here next, without asking the leader, or watch from now on. It would miss its own
 *   change, or be told of it as if it were new.
 *
 * A request whose time ends first is answered with what is known by then. A replica that is far behind, because it joins
 * or was away, holds nobody up: it answers at once.
 */
export class ToldAnswers {
  /** The answers that wait, by slot, ascending. */
  private waiting: ToldAnswer[] = [];

  /** @param isApplied false: a read of this replica's state would not show the slot, and will soon */
  constructor(readonly isApplied: (slot: Slot) => boolean) {}

  /** The request knows its answer, and gives it once the slot is applied. */
  add(pending: Pending, slot: Slot): void {
    if (this.isApplied(slot)) {
      pending.tellKnown();
      return;
    }
    // Nearly always at the end: only a new leader may be behind the one before.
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

  /** Forgets the requests that have been answered since, or that nobody waits for. */
  sweep(): void {
    if (this.waiting.some(({ pending }) => pending.answered))
      this.waiting = this.waiting.filter(({ pending }) => !pending.answered);
  }
}
