/** Tests that injected link faults heal automatically. */
import { test } from 'tap';
import { LinkFaults } from '../src/faults/link-faults.js';
import { FakeClock } from './fake-clock.js';

test('each cut link heals after its own duration', async (t) => {
  const clock = new FakeClock();
  let forbidden: number[] = [];
  const cuts: LinkFaults = new LinkFaults(clock, () => {
    forbidden = [2, 3].filter((id) => cuts.whyForbidden(id) !== null);
  });
  const cut = () => forbidden;
  cuts.cut([2, 3], 30);
  clock.pass(20);
  cuts.cut([3], 30);
  t.same(
    [cut(), cuts.ids],
    [
      [2, 3],
      [2, 3],
    ],
  );
  clock.pass(10);
  t.same(cut(), [3], 'the link to 3 was cut again');
  clock.pass(20);
  t.same(cut(), []);
  cuts.cut([2], 30);
  cuts.heal();
  t.same([cut(), clock.waiting], [[], 0]);
});

test('an isolation forbids every connection, and leaves the cut links as they are', async (t) => {
  const faults = new LinkFaults(new FakeClock(), () => undefined);
  const forbidden = () => [null, 2, 3].filter((id) => faults.whyForbidden(id) !== null);
  faults.cut([2], 30);
  faults.isIsolated = true;
  t.same(forbidden(), [null, 2, 3]);
  faults.isIsolated = false;
  t.same(forbidden(), [2]);
});
