/** A test runs only the pinned seed of a bug, and only an update searches. */
import { test } from 'tap';
import { type PinnedBug, Pins } from '../src/bugs/pins.js';

/** Seed 2 causes another violation than the expected one. */
function bugExposedBy(exposing: number): PinnedBug & { readonly tried: number[] } {
  const tried: number[] = [];
  const run = async (seed: number): Promise<string | undefined> => {
    tried.push(seed);
    return { 2: 'exception', [exposing]: 'agreement' }[seed];
  };
  return { name: 'bug', search: { count: 5 }, expected: /^agreement/, run, tried };
}

test('a missing or stale pin fails without a search', async (t) => {
  const directory = t.testdir({ 'stale.json': '{ "bug": 2 }' });
  const bug = bugExposedBy(3);
  await t.rejects(new Pins('missing', directory, false).expose(bug), /has no pin.*npm run test:pin/);
  await t.rejects(new Pins('stale', directory, false).expose(bug), /stale pin: seed 2 gives exception/);
  t.strictSame(bug.tried, [2]);
});

test('an update saves the first seed with the expected violation, and leaves a valid pin alone', async (t) => {
  const directory = t.testdir({ 'pins.json': '{ "bug": 9 }' });
  const bug = bugExposedBy(3);
  for (const mayUpdate of [true, true, false])
    t.equal(await new Pins('pins', directory, mayUpdate).expose(bug), 'seed 3: agreement');
  t.strictSame(bug.tried, [9, 1, 2, 3, 3, 3]);
  await t.rejects(new Pins('pins', directory, true).expose(bugExposedBy(6)), /none of 5 seeds/);
});
