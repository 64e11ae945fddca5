/** The scrub after a start must not take the time of clients. */
import { test } from 'tap';
import { scrubThrottle } from '../src/storage/directory-markers.js';

test('the scrub goes on at once while nobody writes, and pauses when somebody does', async (t) => {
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
