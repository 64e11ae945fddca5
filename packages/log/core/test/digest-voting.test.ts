/** Which state counts as the right one, given the voters' digests (S12). */
import { test } from 'tap';
import { decodeVote, decodeVerdict, encodeVerdict, tally, type Verdict } from '../src/state/digest-voting.js';

/** The verdict for digests in their wire format. */
function verdictOf(voters: number, ...digests: string[]): string {
  const result = tally(
    digests.flatMap((text) => decodeVote(text) ?? []),
    voters,
  );
  return result.type === 'majority' ? encodeVerdict(result) : result.type;
}

test('the majority of all voters decides, whichever responds first', async (t) => {
  t.equal(verdictOf(3, 'b', 'a', 'a'), 'a');
  t.equal(verdictOf(3, 'a:y', 'a:x', 'a:x'), 'a:x');
  t.equal(verdictOf(1, 'a:x'), 'a:x');
  t.equal(verdictOf(5, 'a', 'a'), 'undecided');
  t.equal(verdictOf(5, 'a', 'a', 'b'), 'contested');
});

test('there is a split only when every vote is in', async (t) => {
  t.equal(verdictOf(3, 'a', 'b'), 'contested');
  t.equal(verdictOf(3, 'a', 'b', ''), 'contested');
  t.equal(verdictOf(3, 'a', 'b', 'c'), 'split');
  t.equal(verdictOf(2, 'a:x', 'a:y'), 'split');
  t.equal(verdictOf(3, 'a:x', 'a:y', 'b:x'), 'split');
});

test('a replica without a hash of its contents votes only on the hash chain', async (t) => {
  t.equal(verdictOf(3, 'a:x', 'a', 'a'), 'a');
  t.equal(verdictOf(3, 'a:x', 'a:x', 'a'), 'a:x');
  t.equal(verdictOf(3, 'a:x', 'a:y', 'a'), 'contested');
});

test('a copy overrules nothing, and counts only if all voters agree', async (t) => {
  t.equal(verdictOf(3, 'a:x', 'a:y', '=a:x'), 'contested');
  t.equal(verdictOf(3, 'a', '=a', '=b'), 'contested');
  t.equal(verdictOf(3, 'a', 'a', '=b'), 'a');
  t.equal(verdictOf(3, 'a', '=a'), 'undecided');
  t.equal(verdictOf(5, 'a', '=a', '=a', '=a'), 'undecided');
  t.equal(verdictOf(3, 'a:x', '=a:x', '=a'), 'undecided');
  t.equal(verdictOf(3, 'a:x', '=a:x', '=a:x'), 'a:x');
});

test('verdicts survive the wire', async (t) => {
  const digest = { chain: 'a', contents: 'x' };
  const verdicts: Verdict[] = [
    { type: 'undecided' },
    { type: 'split' },
    { type: 'majority', digest },
    { type: 'contested', isAboutContents: false },
    { type: 'contested', isAboutContents: true },
    { type: 'uncontested', digest },
  ];
  t.strictSame(
    verdicts.map((verdict) => decodeVerdict(encodeVerdict(verdict))),
    verdicts,
  );
  t.strictSame(decodeVerdict('00ff'), { type: 'majority', digest: { chain: '00ff', contents: null } });
});
