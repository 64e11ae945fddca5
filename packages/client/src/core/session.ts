/**
 * The sequence numbers of one client session, by which the cluster applies each mutation only once (PROTOCOL, "Exactly
 * once").
 *
 * Rule: a sequence number is never issued twice, and a mutation never moves to another session. A number counts as
 *   unanswered until the outcome of its mutation is known.
 * Why safe: the replicas retain every result from the lowest unanswered number on. Every attempt that the client is
 *   waiting for therefore finds the result of an earlier attempt, and so does an outcome query. (S8)
 */
import { Fifo, type Origin, SESSION_TTL_MS, type SessionId } from '@kvd/protocol';

/** A session that was idle for longer, as when this machine slept, has expired or is about to. */
const STALE_MS = SESSION_TTL_MS / 2;

/** A mutation's sequence number in its session, and the state of that mutation. */
export interface SequenceNumber extends Origin {
  /** `unknown`: the mutation failed with an unknown outcome, which may still be queried from the cluster. */
  state: 'under-way' | 'unknown' | 'known';
}

export class Session {
  /** The lowest unanswered number last reported to the replicas. They retain all results from there on. */
  toldLowest = 0;
  private sequence = 0;
  /** The issued sequence numbers, in order. Those with a known outcome are dropped from the front. */
  private readonly places = new Fifo<SequenceNumber>();

  /**
   * `usedMs`: the start time of the last request to which the cluster has responded. Only such requests keep the
   * session alive.
   */
  constructor(
    readonly id: SessionId,
    public usedMs: number,
  ) {}

  /** Issues the next sequence number for a mutation. */
  number(): SequenceNumber {
    const { session, sequence, lowestUnanswered } = this.tell();
    const place: SequenceNumber = { session, sequence, lowestUnanswered, state: 'under-way' };
    this.sequence = sequence;
    this.places.push(place);
    return place;
  }

  /** Returns the origin of the next command, which informs the replicas which results they may discard. */
  tell(): Origin {
    this.toldLowest = this.lowestUnanswered();
    return { session: this.id, sequence: this.sequence + 1, lowestUnanswered: this.toldLowest };
  }

  lowestUnanswered(): number {
    while (this.places.peek()?.state === 'known') this.places.shift();
    return this.sequence + 1 - this.places.length;
  }

  /** How many results the replicas keep for this session. */
  get kept(): number {
    return this.sequence + 1 - this.lowestUnanswered();
  }

  /** Whether an unknown outcome prevents the replicas from discarding results. */
  get isPinned(): boolean {
    return this.kept > 0 && this.places.peek()?.state === 'unknown';
  }

  isStale(nowMs: number): boolean {
    return nowMs - this.usedMs >= STALE_MS;
  }

  has(state: SequenceNumber['state']): boolean {
    return [...this.places].some((place) => place.state === state);
  }

  /** Called when the cluster has answered a request that began at this time. */
  used(begunMs: number): void {
    this.usedMs = Math.max(this.usedMs, begunMs);
  }

  /** Called when the cluster has reported the outcome of a mutation that had already failed. */
  resolved(sequence: number): void {
    for (const place of this.places)
      if (place.sequence === sequence && place.state === 'unknown') place.state = 'known';
  }
}
