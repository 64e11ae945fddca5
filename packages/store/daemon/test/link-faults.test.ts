/** Tests that injected link faults heal automatically. */
import { test } from 'tap';
import { LinkFaults } from '../src/faults/link-faults.js';
import { FakeClock } from './fake-clock.js';

test('each cut link heals after its own duration', async (t) => {
  const clock = new FakeClock();
  const mesh = { blockedPeers: new Set<number>() as ReadonlySet<number> };
  const cuts = new LinkFaults(mesh, clock);
  const cut = () => [...mesh.blockedPeers].sort((a, b) => a - b);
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
