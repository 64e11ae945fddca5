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
import type { Slot } from '@kvd/paxos';
import type { PendingRequest } from './pending-request.js';

interface DeferredResponse {
  readonly pending: PendingRequest;
  /** The leader had applied this slot when it responded. */
  readonly slot: Slot;
}

export class DeferredResponses {
  /** The deferred responses, in ascending order of slot. */
  private waiting: DeferredResponse[] = [];

  /** @param isApplied true if a response need not wait for the slot: it is applied here, or will not be soon */
  constructor(readonly isApplied: (slot: Slot) => boolean) {}

  /** Sends the response stored in the request once the slot is applied. */
  add(pending: PendingRequest, slot: Slot): void {
    if (this.isApplied(slot)) {
      pending.sendHeldResponse();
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
      pending.sendHeldResponse();
  }

  /** Drops the requests that have since been answered or abandoned. */
  sweep(): void {
    if (this.waiting.some(({ pending }) => pending.answered))
      this.waiting = this.waiting.filter(({ pending }) => !pending.answered);
  }
}
