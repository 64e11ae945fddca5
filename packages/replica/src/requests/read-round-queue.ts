/**
 * The queue of requests that need an up-to-date state: linearizable reads, and mutations that must first be authorized
 * or prefetched. Each waits until a read round (Raft: ReadIndex) has confirmed this leader, and the state machine has
 * applied the slot that it needs (S7). Requests that arrive in one turn of the event loop share one read token: a
 * number that identifies them to the Paxos core, unrelated to authentication tokens.
 */
import type { ConfirmedRead, Slot } from '@kvd/paxos';
import type { TokenId } from '@kvd/protocol';
import type { PendingRequest } from './pending-request.js';

interface ReadGroup {
  readonly requests: readonly PendingRequest[];
  /** Everything that was proposed before the requests arrived is in a slot up to this one. */
  readonly claimedThrough: Slot;
}

interface ConfirmedGroup extends ReadGroup {
  readonly slot: Slot;
}

export class ReadRoundQueue {
  private unsubmitted: PendingRequest[] = [];
  private readonly byReadToken = new Map<number, ReadGroup>();
  private confirmed: ConfirmedGroup[] = [];
  private nextReadToken = 1;

  add(pending: PendingRequest): void {
    this.unsubmitted.push(pending);
  }

  get hasUnsubmitted(): boolean {
    return this.unsubmitted.length > 0;
  }

  /** Assigns one read token to the waiting requests and returns it, or returns null if none are waiting. */
  takeReadToken(claimedThrough: Slot): number | null {
    if (this.unsubmitted.length === 0) return null;
    const token = this.nextReadToken++;
    recordReadPhase(this.unsubmitted, 'asked');
    this.byReadToken.set(token, { requests: this.unsubmitted, claimedThrough });
    this.unsubmitted = [];
    return token;
  }

  onConfirmed(reads: readonly ConfirmedRead[]): void {
    for (const { token, slot } of reads) {
      const group = this.byReadToken.get(token);
      this.byReadToken.delete(token);
      if (!group) continue;
      recordReadPhase(group.requests, 'confirmed');
      this.confirmed.push({ slot, ...group });
    }
  }

  /** Removes the requests with these read tokens, to be retried elsewhere. */
  takeRefused(tokens: readonly number[]): PendingRequest[] {
    const refused: PendingRequest[] = [];
    for (const token of tokens) {
      refused.push(...(this.byReadToken.get(token)?.requests ?? []));
      this.byReadToken.delete(token);
    }
    return refused;
  }

  /**
   * Removes the confirmed requests that are waiting for the state. The state is no longer trusted, so they are retried
   * elsewhere.
   */
  takeConfirmed(): PendingRequest[] {
    const { confirmed } = this;
    this.confirmed = [];
    return confirmed.flatMap(({ requests }) => requests);
  }

  /**
   * Calls `serve` for each request whose slot is applied. Everything acknowledged before the request arrived is at or
   * below `slot`, and everything that arrived later is above it. Returns false if some requests must wait only because
   * their authentication token is throttled.
   */
  pump(
    appliedThrough: Slot,
    serve: (pending: PendingRequest, slot: Slot) => void,
    mayProceed: (token: TokenId) => boolean = () => true,
  ): boolean {
    if (this.confirmed.length === 0) return true;
    const rest: ConfirmedGroup[] = [];
    let isDrained = true;
    for (const group of this.confirmed) {
      if (group.slot > appliedThrough) {
        rest.push(group);
        continue;
      }
      const requests: PendingRequest[] = [];
      for (const pending of group.requests)
        if (mayProceed(pending.token)) serve(pending, Math.min(group.slot, group.claimedThrough));
        else requests.push(pending);
      if (requests.length > 0) rest.push({ ...group, requests });
      isDrained &&= requests.length === 0;
    }
    this.confirmed = rest;
    return isDrained;
  }
}

function recordReadPhase(requests: readonly PendingRequest[], phase: 'asked' | 'confirmed'): void {
  for (const { traced } of requests)
    if (traced !== null) traced.record({ type: 'read', request: traced.name, phase });
}
