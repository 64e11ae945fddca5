/** Ballot comparison and formatting for the invariant checkers. */
import type { Ballot } from '@kvd/paxos';

export function isLowerBallot(a: Ballot, b: Ballot): boolean {
  if (a.counter !== b.counter) return a.counter < b.counter;
  if (a.replicaId !== b.replicaId) return a.replicaId < b.replicaId;
  return a.incarnation < b.incarnation;
}

export function higherBallot(a: Ballot | null, b: Ballot): Ballot {
  return a === null || isLowerBallot(a, b) ? b : a;
}

export function ballotKey(ballot: Ballot): string {
  return `${ballot.counter}.${ballot.replicaId}.${ballot.incarnation}`;
}

export function showBallot(ballot: Ballot): string {
  return `${ballot.counter}.${ballot.replicaId}`;
}
