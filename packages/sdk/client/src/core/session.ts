/**
 * The sequence numbers of one client session, by which the cluster applies each mutation only once (PROTOCOL, "Exactly
 * once").
 *
 * Rule: a sequence number is never issued twice, and a mutation never moves to another session. A number counts as
 *   unanswered until the outcome of its mutation is known.
 * Why safe: the replicas retain every result from the lowest unanswered number on. Every attempt that the client is
 *   waiting for therefore finds the result of an earlier attempt, and so does an outcome query. (Safety rule S8 in
 *   PROTOCOL.md)
 */
import { Fifo, type Origin, SESSION_TTL_MS, type SessionId } from '@kvd/store-protocol';

/** A session that was idle for longer, as when this machine slept, has expired or is about to. */
const STALE_MS = SESSION_TTL_MS / 2;

/** A mutation's sequence number in its session, and the state of that mutation. */
export interface SequenceNumber extends Origin {
  /**
   * `under-way`: the mutation is in flight. `unknown`: it failed with an unknown outcome, which may still be queried
   * from the cluster. `known`: its outcome is definite.
   */
  state: 'under-way' | 'unknown' | 'known';
}

export class Session {
  /** The lowest unanswered number last reported to the replicas. They retain all results from there on. */
  reportedLowest = 0;
  /** The last sequence number issued. */
  private sequence = 0;
  /** The issued sequence numbers, in order. Those with a known outcome are dropped from the front. */
  private readonly issued = new Fifo<SequenceNumber>();

  /**
   * `usedMs`: the start time of the last request to which the cluster has responded. Only such requests keep the
   * session alive.
   */
  constructor(
    readonly id: SessionId,
    public usedMs: number,
  ) {}

  /** Issues the next sequence number for a mutation. */
  nextSequenceNumber(): SequenceNumber {
    const { session, sequence, lowestUnanswered } = this.reportOrigin();
    const sequenceNumber: SequenceNumber = { session, sequence, lowestUnanswered, state: 'under-way' };
    this.sequence = sequence;
    this.issued.push(sequenceNumber);
    return sequenceNumber;
  }

  /**
   * Returns the origin (session and sequence number) of the next command. Its `lowestUnanswered` tells the replicas
   * which results they may discard.
   */
  reportOrigin(): Origin {
    this.reportedLowest = this.lowestUnanswered();
    return { session: this.id, sequence: this.sequence + 1, lowestUnanswered: this.reportedLowest };
  }

  lowestUnanswered(): number {
    while (this.issued.peek()?.state === 'known') this.issued.shift();
    return this.sequence + 1 - this.issued.length;
  }

  /** How many results the replicas keep for this session. */
  get retainedResults(): number {
    return this.sequence + 1 - this.lowestUnanswered();
  }

  /**
   * Whether the oldest unanswered mutation has an unknown outcome, which keeps the replicas from discarding results.
   */
  get isPinned(): boolean {
    return this.retainedResults > 0 && this.issued.peek()?.state === 'unknown';
  }

  isStale(nowMs: number): boolean {
    return nowMs - this.usedMs >= STALE_MS;
  }

  hasMutationInState(state: SequenceNumber['state']): boolean {
    return [...this.issued].some((sequenceNumber) => sequenceNumber.state === state);
  }

  /** Called when the cluster has answered a request that began at this time. */
  recordUse(startedMs: number): void {
    this.usedMs = Math.max(this.usedMs, startedMs);
  }

  /** Called when the cluster has reported the outcome of a mutation that had already failed. */
  markResolved(sequence: number): void {
    for (const sequenceNumber of this.issued)
      if (sequenceNumber.sequence === sequence && sequenceNumber.state === 'unknown')
        sequenceNumber.state = 'known';
  }
}
