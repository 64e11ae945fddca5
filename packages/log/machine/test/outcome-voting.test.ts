/** The voters' outcomes decide which one is agreed, and tables of outcomes behave like a map. */
import { test } from 'tap';
import { ALL, IndexSet } from '../src/outcomes/index-set.js';
import { ACCEPTED, OutcomeTable, type RecordedOutcome } from '../src/outcomes/outcome-runs.js';
import { tally, type Voter } from '../src/outcomes/outcome-voting.js';

const REJECTED: RecordedOutcome = { isRejected: true, rejection: null };
const COMMAND = { first: 7, end: 8 };

/** `a` has accepted and `r` rejected the command, in capitals as a copy. `-` has no outcome, and `?` has not answered. */
function voterOf(letter: string): Voter {
  const [votes, answered] = [new OutcomeTable(), new IndexSet()];
  if (/[ar]/i.test(letter)) votes.set(COMMAND, /a/i.test(letter) ? ACCEPTED : REJECTED);
  if (letter === '-') answered.add(COMMAND);
  return { votes, answered, isCopy: /[AR]/.test(letter) };
}

for (const [letters, expected] of Object.entries({
  a: 'agreed',
  'a?': 'open',
  'a??': 'open',
  'aa?': 'agreed',
  aar: 'agreed',
  'a-?': 'open',
  'a--': 'agreed',
  'aA?': 'open',
  aAA: 'agreed',
  'ar?': 'contested',
  arr: 'overruled',
  arR: 'contested',
  ar: 'split',
  'ar-': 'split',
  'aarr?': 'contested',
}))
  test(`the first of the votes ${letters} is ${expected}`, async (t) => {
    const voters = letters.split('').map(voterOf);
    const { agreed, confirmed, difference } = tally(
      (voters[0] as Voter).votes,
      ALL,
      new OutcomeTable(),
      voters,
    );
    t.equal(difference?.type ?? (confirmed.length > 0 ? 'agreed' : 'open'), expected);
    t.equal(agreed.get(7)?.isRejected, { agreed: false, overruled: true }[expected]);
  });

test('a tally finds the one command that differs among a trillion', async (t) => {
  const voters = ['?', '?', '?'].map(voterOf);
  for (const { votes } of voters) votes.set({ first: 1, end: 1e12 }, ACCEPTED);
  const { votes: own } = voters[0] as Voter;
  own.set(COMMAND, REJECTED);
  const { confirmed, difference } = tally(own, ALL, new OutcomeTable(), voters);
  t.strictSame(difference, { index: 7, type: 'overruled' });
  t.strictSame(confirmed, [
    { first: 1, end: 7 },
    { first: 8, end: 1e12 },
  ]);
});

test('after any three changes, a table and a copy of its runs have the outcomes that a map has', async (t) => {
  const indexes = [0, 1, 2, 3];
  const changes = indexes.flatMap((first) =>
    indexes
      .slice(first)
      .flatMap((last) =>
        [ACCEPTED, REJECTED, undefined].map((outcome) => ({ first, end: last + 1, outcome })),
      ),
  );
  const wrong = changes
    .flatMap((a) => changes.flatMap((b) => changes.map((c) => [a, b, c])))
    .find((sequence) => {
      const table = new OutcomeTable();
      const expected: (RecordedOutcome | undefined)[] = indexes.map(() => undefined);
      for (const { outcome, ...range } of sequence) {
        if (outcome === undefined) table.delete(range);
        else table.set(range, outcome);
        expected.fill(outcome, range.first, range.end);
      }
      return [table, new OutcomeTable(table.runsIn(ALL))].some((each) =>
        indexes.some((index) => each.get(index)?.isRejected !== expected[index]?.isRejected),
      );
    });
  t.equal(wrong, undefined);
});
