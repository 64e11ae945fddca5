/** The hold-down time of a site that loses leadership repeatedly. */
import { test } from 'tap';
import { HoldDown } from '../src/sites/hold-down.js';

test('the time doubles from the second failure on, up to a limit, and only for that site', async (t) => {
  const holdDown = new HoldDown(5);
  const durations = Array.from({ length: 9 }, (_, nowMs) => {
    holdDown.recordFailure('a', nowMs);
    return holdDown.durationMs('a', nowMs);
  });
  t.strictSame(durations, [5, 10, 20, 40, 80, 160, 320, 320, 320]);
  t.equal(holdDown.durationMs('b', 8), 5);
  t.equal(holdDown.durationMs('a', 8 + 640), 320, 'it is remembered for longer than it lasts');
  t.equal(holdDown.durationMs('a', 8 + 641), 5);
});
