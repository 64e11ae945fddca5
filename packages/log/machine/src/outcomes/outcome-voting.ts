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
import { OutcomeTable, type RecordedOutcome } from './outcome-runs.js';

export interface Voter {
  readonly votes: OutcomeTable;
  /** The commands for which it has said all that it knows. Null stands for all. */
  readonly answered: IndexSet | null;
  readonly isCopy: boolean;
}

/** What the tally says of this replica's votes. */
export interface Tally {
  readonly agreed: OutcomeTable;
  /** The votes that are among the agreed outcomes. */
  readonly confirmed: readonly IndexRange[];
  /** The first vote that differs from another outcome. */
  readonly difference: { readonly index: number; readonly type: 'overruled' | 'contested' | 'split' } | null;
}

export function tally(
  own: OutcomeTable,
  range: IndexRange,
  known: OutcomeTable,
  voters: readonly Voter[],
): Tally {
  const agreed = new OutcomeTable();
  const confirmed: IndexRange[] = [];
  let difference: Tally['difference'] = null;
  for (const part of own.known.rangesIn(range).flatMap((each) => uniformParts(each, [own, known], voters))) {
    const vote = own.get(part.first) as RecordedOutcome;
    const verdict = known.get(part.first) ?? decide(part.first, vote, voters);
    if (verdict === 'open') continue;
    if (typeof verdict === 'string') {
      difference ??= { index: part.first, type: verdict };
      continue;
    }
    agreed.set(part, verdict);
    const last = confirmed.at(-1);
    if (verdict.isRejected !== vote.isRejected) {
      if (difference?.type !== 'overruled') difference = { index: part.first, type: 'overruled' };
    } else if (last?.end === part.first)
      confirmed[confirmed.length - 1] = { first: last.first, end: part.end };
    else confirmed.push(part);
  }
  return { agreed, confirmed, difference };
}

/** Splits the range wherever an outcome or an answer changes, so that the cost does not grow with the accepted commands. */
function uniformParts(
  range: IndexRange,
  tables: readonly OutcomeTable[],
  voters: readonly Voter[],
): readonly IndexRange[] {
  const bounds = new Set([
    ...[...new Set([...tables, ...voters.map(({ votes }) => votes)])].flatMap((table) =>
      table.boundsIn(range),
    ),
    ...voters
      .flatMap(({ answered }) => answered?.rangesIn(range) ?? [])
      .flatMap(({ first, end }) => [first, end]),
  ]);
  const sorted = [...bounds].sort((a, b) => a - b);
  return sorted.slice(1).map((end, at) => ({ first: sorted[at] as number, end }));
}

function decide(
  index: number,
  own: RecordedOutcome,
  voters: readonly Voter[],
): RecordedOutcome | 'open' | 'contested' | 'split' {
  const cast = voters.flatMap(({ votes, isCopy }) => {
    const outcome = votes.get(index);
    return outcome === undefined ? [] : { outcome, isCopy };
  });
  const same = cast.filter(({ outcome }) => outcome.isRejected === own.isRejected);
  const others = cast.filter(({ outcome }) => outcome.isRejected !== own.isRejected);
  const isMajority = (side: typeof cast): boolean =>
    side.filter(({ isCopy }) => !isCopy).length >= majorityOf(voters.length);
  const isComplete = voters.every(
    ({ votes, answered }) => votes.known.has(index) || (answered?.has(index) ?? true),
  );
  const [other] = others;
  if (isMajority(same)) return own;
  if (other === undefined) return isComplete ? own : 'open';
  if (isMajority(others) || (isComplete && same.length === 0)) return other.outcome;
  // A copy may yet be found to be right, and then counts.
  return isComplete && !cast.some(({ isCopy }) => isCopy) ? 'split' : 'contested';
}
