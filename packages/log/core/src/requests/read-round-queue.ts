/**
 * The leader's queue of requests that need an up-to-date state: linearizable reads, and mutations that appear to be
 * forbidden or too large, which are checked again before they are rejected. Each waits until a read round (Raft:
 * ReadIndex) has confirmed this leader, and the state machine has applied the slot that the round returned (safety rule
 * S7 of PROTOCOL.md).
 *
 * Requests that arrive in one turn of the event loop share one read token: a number that identifies them to the Paxos
 * core.
 */
import type { ConfirmedRead, Slot } from '@kvd/paxos';
import type { PendingRequest } from './pending-request.js';

/** The requests that share one read token. */
interface ReadGroup {
  readonly requests: readonly PendingRequest[];
  /**
   * The end of the leader's log when the requests were submitted: the last slot that was chosen, reported in phase 1,
   * or proposed by this leader. Writes that arrive later are proposed above it.
   */
  readonly claimedThrough: Slot;
}

interface ConfirmedGroup extends ReadGroup {
  /** The slot that must be applied before the requests are served (Raft: the read index). */
  readonly slot: Slot;
}

export class ReadRoundQueue {
  // A request moves through these three in order: it waits to be submitted to the Paxos core, then for its read round
  // to be confirmed, and then for the state to reach its read index.
  unsubmitted: PendingRequest[] = [];
  private readonly byReadToken = new Map<number, ReadGroup>();
  private confirmed: ConfirmedGroup[] = [];
  private nextReadToken = 1;

  add(pending: PendingRequest): void {
    this.unsubmitted.push(pending);
  }

  /** Assigns one read token to the requests in `unsubmitted`, and returns it. */
  takeReadToken(claimedThrough: Slot): number {
    const readToken = this.nextReadToken++;
    recordReadPhase(this.unsubmitted, 'asked');
    this.byReadToken.set(readToken, { requests: this.unsubmitted, claimedThrough });
    this.unsubmitted = [];
    return readToken;
  }

  onConfirmed(reads: readonly ConfirmedRead[]): void {
    for (const { token: readToken, slot } of reads) {
      const group = this.byReadToken.get(readToken);
      this.byReadToken.delete(readToken);
      if (!group) continue;
      recordReadPhase(group.requests, 'confirmed');
      this.confirmed.push({ slot, ...group });
    }
  }

  /** Removes and returns the requests whose read round failed because this replica no longer leads. */
  takeRefused(readTokens: readonly number[]): PendingRequest[] {
    const refused: PendingRequest[] = [];
    for (const readToken of readTokens) {
      refused.push(...(this.byReadToken.get(readToken)?.requests ?? []));
      this.byReadToken.delete(readToken);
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
   * Calls `serve` for each confirmed request whose read index is applied. The `slot` passed to `serve` is the request's
   * place in the log: writes acknowledged before the request arrived are at or below it, and writes that arrived later
   * are above it.
   *
   * `mayProceed` says whether a request may be served now. The others are throttled, and stay
   * queued. Returns true if no request was throttled.
   */
  pump(
    appliedThrough: Slot,
    serve: (pending: PendingRequest, slot: Slot) => void,
    mayProceed: (pending: PendingRequest) => boolean = () => true,
  ): boolean {
    if (this.confirmed.length === 0) return true;
    const remainingGroups: ConfirmedGroup[] = [];
    let isAnyThrottled = false;
    for (const group of this.confirmed) {
      if (group.slot > appliedThrough) {
        remainingGroups.push(group);
        continue;
      }
      const throttled: PendingRequest[] = [];
      const placeInLog = Math.min(group.slot, group.claimedThrough);
      for (const pending of group.requests) {
        if (mayProceed(pending)) serve(pending, placeInLog);
        else throttled.push(pending);
      }
      if (throttled.length > 0) {
        remainingGroups.push({ ...group, requests: throttled });
        isAnyThrottled = true;
      }
    }
    this.confirmed = remainingGroups;
    return !isAnyThrottled;
  }
}

/** Reports the progress of sampled requests to the console's live trace. */
function recordReadPhase(requests: readonly PendingRequest[], phase: 'asked' | 'confirmed'): void {
  for (const { traced } of requests)
    if (traced !== null) traced.record({ type: 'read', request: traced.name, phase });
}
