/** Tests that the scrub after startup yields to client traffic. */
import { test } from 'tap';
import { scrubThrottle } from '../src/storage/scrub-throttle.js';

test('the scrub continues immediately while there are no writes, and pauses when there are', async (t) => {
  const state = { appliedThrough: 7 };
  const pause = scrubThrottle(state);
  let pages = 0;
  pause(() => (pages += 1));
  t.equal(pages, 1);
  state.appliedThrough += 1;
  const goneOn = new Promise((resolve) => pause(() => resolve((pages += 1))));
  t.equal(pages, 1);
  t.equal(await goneOn, 2);
});
