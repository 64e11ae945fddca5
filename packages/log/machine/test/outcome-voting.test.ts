/** The voters' outcomes decide which one is agreed, and tables of outcomes behave like a map. */
import { test } from 'tap';
import { ALL, type IndexRange, IndexSet } from '../src/outcomes/index-set.js';
import { type OutcomeRun, OutcomeTable } from '../src/outcomes/outcome-runs.js';
import { tally, type Voter } from '../src/outcomes/outcome-voting.js';

function runOf({ first, end }: IndexRange, rejects: (index: number) => boolean = () => false): OutcomeRun {
  const offsets = Array.from({ length: end - first }, (_, offset) => offset);
  const rejected = offsets.filter((offset) => rejects(first + offset));
  return { firstIndex: first, count: end - first, rejected, rejections: [] };
}

const COMMAND = { first: 7, end: 8 };

/** `a` has accepted and `r` rejected the command, in capitals as a copy. `-` has no outcome, and `?` has not answered. */
function voterOf(letter: string): Voter {
  const [votes, answered] = [new OutcomeTable(), new IndexSet()];
  if (/[ar]/i.test(letter)) votes.add([runOf(COMMAND, () => /r/i.test(letter))]);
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
    t.equal(new OutcomeTable(agreed).get(7)?.isRejected, { agreed: false, overruled: true }[expected]);
  });

test('a tally finds the one command that differs among a trillion', async (t) => {
  const voters = ['?', '?', '?'].map(voterOf);
  for (const { votes } of voters)
    votes.add([{ firstIndex: 1, count: 1e12 - 1, rejected: [], rejections: [] }]);
  const { votes: own } = voters[0] as Voter;
  own.add([runOf(COMMAND, () => true)]);
  const { confirmed, difference } = tally(own, ALL, new OutcomeTable(), voters);
  t.strictSame(difference, { index: 7, type: 'overruled' });
  t.strictSame(confirmed, [
    { first: 1, end: 7 },
    { first: 8, end: 1e12 },
  ]);
});

test('one decision covers any number of rejections on which the voters agree', async (t) => {
  const voters = ['?', '?', '?'].map(voterOf);
  const range = { first: 1, end: 100_000 };
  for (const { votes } of voters.slice(0, 2)) votes.add([runOf(range, (index) => index % 2 === 0)]);
  const { agreed, confirmed } = tally((voters[0] as Voter).votes, ALL, new OutcomeTable(), voters);
  t.strictSame([agreed.length, agreed[0]?.rejected.length, confirmed], [1, 49_999, [range]]);
});

test('a table that is too large gives up the oldest Rejections, and only then the oldest outcomes', async (t) => {
  const table = new OutcomeTable();
  const rejections = [{ offset: 0, outcome: new Uint8Array(1000) }];
  for (let firstIndex = 0; firstIndex < 1e6; firstIndex += 1e4)
    table.add([{ firstIndex, count: 1e4, rejected: [0], rejections }]);
  t.equal(table.shrink(200_000).end, 0);
  t.strictSame(table.get(0), { isRejected: true, rejection: null });
  t.strictSame(table.get(99e4), { isRejected: true, rejection: new Uint8Array(1000) });
  const { end } = table.shrink(50_000);
  t.ok(end > 5e5 && end < 7e5);
  t.strictSame(table.known.rangesIn(ALL), [{ first: end, end: 1e6 }]);
});

test('after any three changes, a table and a copy of its runs have the outcomes that a map has', async (t) => {
  // They span two pages.
  const indexes = [4094, 4095, 4096, 4097];
  const changes = indexes.flatMap((first) =>
    indexes
      .filter((last) => last >= first)
      .flatMap((last) =>
        [false, true, undefined].map((isRejected) => ({ first, end: last + 1, isRejected })),
      ),
  );
  const wrong = changes
    .flatMap((a) => changes.flatMap((b) => changes.map((c) => [a, b, c])))
    .find((sequence) => {
      const table = new OutcomeTable();
      const expected: (boolean | undefined)[] = [];
      for (const { isRejected, ...range } of sequence) {
        if (isRejected === undefined) table.delete(range);
        else table.add([runOf(range, () => isRejected)]);
        for (let index = range.first; index < range.end; index += 1) expected[index - 4094] = isRejected;
      }
      return [table, new OutcomeTable(table.runsIn(ALL))].some((each) =>
        indexes.some((index, at) => each.get(index)?.isRejected !== expected[at]),
      );
    });
  t.equal(wrong, undefined);
});
