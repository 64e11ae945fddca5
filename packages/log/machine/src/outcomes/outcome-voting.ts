/**
 * Decides from the voters' outcomes which one is right.
 *
 * Rule O3: an outcome is agreed if a majority of the voters with a state has computed it, or if every voter has answered, and
 *   those that have an outcome all have the same. As in the comparison of digests (S12), a copy of a peer's state is no part of a majority.
 * Why safe: in either case, no majority can have another outcome. Without the second, a command that most voters have got in
 *   a snapshot would never be decided.
 */
import { majorityOf } from '@kvd/paxos';
import type { IndexRange, IndexSet } from './index-set.js';
import type { OutcomeRun, OutcomeTable } from './outcome-runs.js';

export interface Voter {
  readonly votes: OutcomeTable;
  /** The commands for which it has said all that it knows. Null stands for all. */
  readonly answered: IndexSet | null;
  readonly isCopy: boolean;
}

/** What the tally says of this replica's votes. */
export interface Tally {
  readonly agreed: readonly OutcomeRun[];
  /** The votes that are among the agreed outcomes. */
  readonly confirmed: readonly IndexRange[];
  /** The first vote that differs from another outcome. */
  readonly difference: Difference | null;
}

export interface Difference {
  readonly index: number;
  readonly type: 'overruled' | 'contested' | 'split';
}

export function tally(
  own: OutcomeTable,
  range: IndexRange,
  known: OutcomeTable,
  voters: readonly Voter[],
): Tally {
  const agreed: OutcomeRun[] = [];
  const confirmed: IndexRange[] = [];
  let difference: Difference | null = null;
  for (const part of own.known.rangesIn(range).flatMap((each) => uniformParts(each, own, known, voters))) {
    const isRejected = own.get(part.first)?.isRejected;
    const verdict = known.known.has(part.first) ? known : decide(part.first, own, voters);
    if (verdict === 'open') continue;
    if (typeof verdict === 'string') {
      difference ??= { index: part.first, type: verdict };
      continue;
    }
    agreed.push(...verdict.runsIn(part));
    const last = confirmed.at(-1);
    if (verdict.get(part.first)?.isRejected !== isRejected) {
      if (difference?.type !== 'overruled') difference = { index: part.first, type: 'overruled' };
    } else if (last?.end === part.first)
      confirmed[confirmed.length - 1] = { first: last.first, end: part.end };
    else confirmed.push(part);
  }
  return { agreed, confirmed, difference };
}

/** Splits the range into parts in which the same voters have answered, and the same agree with `own`. One decision holds for a whole part. */
function uniformParts(
  range: IndexRange,
  own: OutcomeTable,
  known: OutcomeTable,
  voters: readonly Voter[],
): readonly IndexRange[] {
  const others = [known, ...voters.map(({ votes }) => votes)].filter((table) => table !== own);
  const sets = [...others.map((table) => table.known), ...voters.flatMap(({ answered }) => answered ?? [])];
  const bounds = new Set([
    ...[range, ...sets.flatMap((set) => set.rangesIn(range))].flatMap(({ first, end }) => [first, end]),
    ...others.flatMap((table) => own.differencesFrom(table, range)).flatMap((index) => [index, index + 1]),
  ]);
  const sorted = [...bounds].sort((a, b) => a - b);
  return sorted.slice(1).map((end, at) => ({ first: sorted[at] as number, end }));
}

/** Returns a table that has the agreed outcome, if there is one. */
function decide(
  index: number,
  own: OutcomeTable,
  voters: readonly Voter[],
): OutcomeTable | 'open' | 'contested' | 'split' {
  const isRejected = own.get(index)?.isRejected;
  const cast = voters.filter(({ votes }) => votes.known.has(index));
  const same = cast.filter(({ votes }) => votes.get(index)?.isRejected === isRejected);
  const others = cast.filter((voter) => !same.includes(voter));
  const isMajority = (side: typeof cast): boolean =>
    side.filter(({ isCopy }) => !isCopy).length >= majorityOf(voters.length);
  const isComplete = voters.every(
    ({ votes, answered }) => votes.known.has(index) || (answered?.has(index) ?? true),
  );
  const [other] = others;
  if (isMajority(same)) return own;
  if (other === undefined) return isComplete ? own : 'open';
  if (isMajority(others) || (isComplete && same.length === 0)) return other.votes;
  // A copy may yet be found to be right, and then counts.
  return isComplete && !cast.some(({ isCopy }) => isCopy) ? 'split' : 'contested';
}
