/** A leader has a term only once its state has the slots of earlier leaders. */
import { type Ballot, ZERO_BALLOT } from '@kvd/paxos';
import { test } from 'tap';
import { Term } from '../src/leadership/term.js';

test('a term begins when the inherited slots are applied, and ends with the leadership', async (t) => {
  const node = { leadingBallot: null as Ballot | null, isEstablished: false, claimedThrough: 4 };
  const state = { appliedThrough: 4 };
  const term = new Term(node, state);
  const termAfter = (change: Partial<typeof node>): number => {
    Object.assign(node, change);
    term.update();
    return term.current;
  };
  t.equal(termAfter({ leadingBallot: { ...ZERO_BALLOT, counter: 7 } }), 0, 'it is not established');
  t.equal(termAfter({ isEstablished: true, claimedThrough: 5 }), 0, 'slot 5 is not applied');
  state.appliedThrough = 5;
  t.equal(termAfter({ claimedThrough: 6 }), 7, 'its own proposals do not count');
  t.equal(termAfter({ isEstablished: false }), 7, 'nor does a change of members');
  t.equal(termAfter({ leadingBallot: null }), 0);
  t.equal(
    termAfter({ leadingBallot: { ...ZERO_BALLOT, counter: 9 }, isEstablished: true }),
    0,
    'slot 6 is inherited now',
  );
});
