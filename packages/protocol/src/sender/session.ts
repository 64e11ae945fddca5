/**
 * The numbers of one session, by which the cluster does each mutation once (PROTOCOL, "Exactly once").
 *
 * Rule: a number is never given twice, and a mutation never moves to another session. A number counts as unanswered
 *   until the outcome of its mutation is known.
 * Why safe: the replicas keep every result from the lowest unanswered number on. So each attempt that somebody waits for
 *   finds the result of an earlier one, and so does a question about its outcome. (S8)
 */
import type { Origin, SessionId } from '../commands/commands.js';
import { SESSION_TTL_MS } from '../limits.js';
import { Fifo } from './fifo.js';

/** A session that was idle for longer, as when this machine slept, has expired or is about to. */
const STALE_MS = SESSION_TTL_MS / 2;

/** The place of a mutation in its session. */
export interface Place extends Origin {
  /** `unknown`: the mutation has ended with an unknown outcome, and the cluster may yet be asked about it. */
  state: 'under-way' | 'unknown' | 'known';
}

export class Session {
  /** The lowest unanswered number that the replicas were told last. They keep all results from there on. */
  toldLowest = 0;
  private sequence = 0;
  /** Places in the order of their numbers. Known ones are dropped from the front. */
  private readonly places = new Fifo<Place>();

  /** `usedMs`: when the last request began that the cluster has answered. Only those keep the session alive. */
  constructor(
    readonly id: SessionId,
    public usedMs: number,
  ) {}

  /** Gives a mutation the next number. */
  number(): Place {
    const { session, sequence, lowestUnanswered } = this.tell();
    const place: Place = { session, sequence, lowestUnanswered, state: 'under-way' };
    this.sequence = sequence;
    this.places.push(place);
    return place;
  }

  /** The origin of the next command. It tells the replicas which results they may forget. */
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

  /** Is it an unknown outcome that keeps the replicas from forgetting? */
  get isPinned(): boolean {
    return this.kept > 0 && this.places.peek()?.state === 'unknown';
  }

  isStale(nowMs: number): boolean {
    return nowMs - this.usedMs >= STALE_MS;
  }

  has(state: Place['state']): boolean {
    return [...this.places].some((place) => place.state === state);
  }

  /** Called when the cluster has answered a request that began at this time. */
  used(begunMs: number): void {
    this.usedMs = Math.max(this.usedMs, begunMs);
  }

  /** Called when the cluster has told the outcome of a mutation that had ended. */
  resolved(sequence: number): void {
    for (const place of this.places)
      if (place.sequence === sequence && place.state === 'unknown') place.state = 'known';
  }
}
