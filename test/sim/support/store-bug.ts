/** Tests that the simulator of the store finds a planted bug with its pinned seed. */
import { type Bug, EXTENDED_SEEDS_FROM, requireCalls, runWithBug } from '@kvd/sim';
import { test } from 'tap';
import { Pins } from '../../../packages/verify/sim/src/bugs/pins.js';
import { describeViolation } from '../../support/pinned-bug.js';
import { say } from './say.js';

export function testStoreBug(pins: string, bug: Bug): void {
  void test(`a planted bug is found: ${bug.name}: ${bug.title}`, async (t) => {
    const finding = await requireCalls(bug, () =>
      new Pins(pins).expose({
        name: bug.name,
        search: { count: 2_000, first: bug.needsExtendedSeed ? EXTENDED_SEEDS_FROM : 1 },
        // An invariant checker must find the bug. A crash of the planted code does not count.
        expected: /^(?!exception:)/,
        run: async (seed) => describeViolation(await runWithBug(bug, seed)),
      }),
    );
    say(`${bug.name.padEnd(30)}${finding.split(': ', 2).join(': ')}`);
    t.pass(finding);
  });
}
