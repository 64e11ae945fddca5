/**
 * Ballots, ordered by counter, then replica, then incarnation. The incarnation is the random id of a replica's data
 * directory. A replica that lost its disk does not know its last counter, but it has a new incarnation, so it cannot
 * use an old ballot again.
 */
import type { Ballot, Identity } from './types.js';

/**
 * Below every ballot that can be used. It is the promise of an acceptor that has not promised anything yet.
 */
export const ZERO_BALLOT: Ballot = { counter: 0, replicaId: 0, incarnation: '0'.repeat(32) };

/** Negative if a < b, 0 if they are the same ballot, positive if a > b. */
export function compareBallots(a: Ballot, b: Ballot): number {
  if (a === b) return 0;
  if (a.counter !== b.counter) return a.counter - b.counter;
  if (a.replicaId !== b.replicaId) return a.replicaId - b.replicaId;
  if (a.incarnation === b.incarnation) return 0;
  return a.incarnation < b.incarnation ? -1 : 1;
}

export function sameBallot(a: Ballot, b: Ballot): boolean {
  return compareBallots(a, b) === 0;
}

/** The lowest ballot of `owner` above `above`. */
export function ballotAbove(above: Ballot, owner: Identity): Ballot {
  return { counter: above.counter + 1, replicaId: owner.replicaId, incarnation: owner.incarnation };
}

/** Formats a ballot for display: counter and replica, as in `3.1`. */
export function formatBallot(ballot: Pick<Ballot, 'counter' | 'replicaId'>): string {
  return `${ballot.counter}.${ballot.replicaId}`;
}
