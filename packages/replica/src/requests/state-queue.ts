/**
 * Requests that need the state as it is now, or later: linearizable reads, and mutations that have to be judged or
 * prepared first. Each waits until a round has confirmed this leader, and the state has applied the slot that it needs
 * (S7). Those that arrive in one turn share one token.
 */
import type { ConfirmedRead, Slot } from '@kvd/paxos';
import type { TokenId } from '@kvd/protocol';
import type { Pending } from './pending.js';

interface Group {
  readonly requests: readonly Pending[];
  /** Everything that was proposed before the requests came is in a slot up to this one. */
  readonly claimedThrough: Slot;
}

interface ConfirmedGroup extends Group {
  readonly slot: Slot;
}

export class StateQueue {
  private gathering: Pending[] = [];
  private readonly byToken = new Map<number, Group>();
  private confirmed: ConfirmedGroup[] = [];
  private nextToken = 1;

  add(pending: Pending): void {
    this.gathering.push(pending);
  }

  get isGathering(): boolean {
    return this.gathering.length > 0;
  }

  /** Gives the waiting requests a common token, and returns it; null: none are waiting. */
  takeToken(claimedThrough: Slot): number | null {
    if (this.gathering.length === 0) return null;
    const token = this.nextToken++;
    tellOf(this.gathering, 'asked');
    this.byToken.set(token, { requests: this.gathering, claimedThrough });
    this.gathering = [];
    return token;
  }

  onConfirmed(reads: readonly ConfirmedRead[]): void {
    for (const { token, slot } of reads) {
      const group = this.byToken.get(token);
      this.byToken.delete(token);
      if (!group) continue;
      tellOf(group.requests, 'confirmed');
      this.confirmed.push({ slot, ...group });
    }
  }

  /** The requests with these tokens, to be sent elsewhere. */
  takeRefused(tokens: readonly number[]): Pending[] {
    const refused: Pending[] = [];
    for (const token of tokens) {
      refused.push(...(this.byToken.get(token)?.requests ?? []));
      this.byToken.delete(token);
    }
    return refused;
  }

  /**
   * The confirmed requests that wait for the state. The state is not trusted any more, so they are sent elsewhere.
   */
  takeConfirmed(): Pending[] {
    const { confirmed } = this;
    this.confirmed = [];
    return confirmed.flatMap(({ requests }) => requests);
  }

  /**
   * Calls `serve` for each request whose slot is applied. What was acknowledged before it came in is at or below `slot`,
   * and what came in later is above. Returns false if some have to wait only because their token may not go on.
   */
  pump(
    appliedThrough: Slot,
    serve: (pending: Pending, slot: Slot) => void,
    mayGoOn: (token: TokenId) => boolean = () => true,
  ): boolean {
    if (this.confirmed.length === 0) return true;
    const rest: ConfirmedGroup[] = [];
    let isThrough = true;
    for (const group of this.confirmed) {
      if (group.slot > appliedThrough) {
        rest.push(group);
        continue;
      }
      const requests: Pending[] = [];
      for (const pending of group.requests)
        if (mayGoOn(pending.token)) serve(pending, Math.min(group.slot, group.claimedThrough));
        else requests.push(pending);
      if (requests.length > 0) rest.push({ ...group, requests });
      isThrough &&= requests.length === 0;
    }
    this.confirmed = rest;
    return isThrough;
  }
}

function tellOf(requests: readonly Pending[], phase: 'asked' | 'confirmed'): void {
  for (const { watched } of requests)
    if (watched !== null) watched.tell({ type: 'read', request: watched.name, phase });
}
