/** When a replica counts as stuck on an apply failure. */
import { test } from 'tap';
import { ApplyError, ApplyFailureTracker } from '../src/state/apply-failure.js';

const failureAt = (slot: number): ApplyError =>
  new ApplyError({ slot, index: 0, type: 'put', error: 'Error' });

test('a replica is stuck from the second failure at one slot until its state has passed that slot', async (t) => {
  const state = { appliedThrough: 4 };
  const tracker = new ApplyFailureTracker(state);
  t.same(
    [5, 6].map((slot) => tracker.onFailure(failureAt(slot))),
    [false, false],
  );
  t.equal(tracker.stuckOn, null, 'single failures at different slots');
  t.same(
    [6, 6].map((slot) => tracker.onFailure(failureAt(slot))),
    [true, false],
    'it is announced once',
  );
  t.equal(tracker.stuckOn?.failure.slot, 6);
  state.appliedThrough = 6;
  t.equal(tracker.stuckOn, null);
});
