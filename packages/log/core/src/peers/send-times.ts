/**
 * Remembers when recent messages were sent, by an id that their responses repeat. The time itself is never sent, so no
 * two clocks are compared. Ids start at a random number, so that a response to a message from before a restart matches
 * nothing.
 */
import type { Random } from '../ports.js';

const REMEMBERED_MAX = 64;

export class SendTimes {
  private readonly sentMsById = new Map<number, number>();
  /** 0 until the first message. */
  private lastId = 0;

  constructor(private readonly random: Random) {}

  /** Returns the id for a message that is sent at `nowMs`. */
  add(nowMs: number): number {
    this.lastId ||= Math.floor(this.random() * 2 ** 48);
    this.lastId += 1;
    this.sentMsById.set(this.lastId, nowMs);
    this.sentMsById.delete(this.lastId - REMEMBERED_MAX);
    return this.lastId;
  }

  /** Undefined if the message is not one of the recent ones. */
  get(id: number): number | undefined {
    return this.sentMsById.get(id);
  }
}
