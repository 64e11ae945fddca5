/**
 * The regression list: bugs that the product had until the simulator found them. Each is planted again and must be
 * found again. The seeds that found them must now run without a violation. A seed maps to a different plan whenever the
 * simulator is extended, so the planted bug is the durable test.
 */
import { REGRESSION_BUGS, planOf, simulate } from '@kvd/sim';
import t from 'tap';
import { mustBeFound } from './support/hunt.js';

/** Seed, replicas and scenario of the runs that found the bugs. */
const SEEDS: readonly (readonly [number, number | null, string | null])[] = [
  [184, null, null],
  [7301100193, null, null],
  [7301100713, null, null],
  [1133, 3, null],
  [10218, null, null],
  [20028, null, null],
  [20462, null, null],
  [44, 3, null],
  [100683, null, null],
  [9, null, 'disk-full'],
  [107669, null, null],
  [207457, null, null],
  [213067, null, null],
  [514023, null, null],
  [520197, null, null],
  [520921, null, null],
  [526079, null, null],
  [529220, null, null],
  [533063, null, null],
  [548634, null, null],
  [574995, null, null],
  [592408, null, null],
  [599788, null, null],
  [708281, null, null],
  [161, null, null],
  [2000740, null, null],
  [2001771, null, null],
  [3007111, null, null],
  [3007566, null, null],
  [5003596, null, null],
  [5006111, null, null],
  [5006815, null, null],
  [1689033469, null, null],
  [2104968186, null, null],
  [2339356502, null, null],
  [7201087, null, null],
  [54184803, null, null],
  [54185831, null, null],
  [300006893, null, null],
  [300008710, null, null],
  [3818997767, null, null],
  [1512580446, null, null],
  [810000327, null, null],
  [197368476, null, null],
  [1016283861, null, null],
  [960000167, null, null],
  [3363616969, null, null],
  [236767788, null, null],
  [669141378, null, null],
  [4287456660, null, null],
  [1658821090, null, null],
  [371561724, null, null],
  [64, 3, 'joiner-crashes'],
  [6, null, 'witness-joins'],
  [4, null, 'members-come-and-go'],
  [6, null, 'members-come-and-go'],
  [42, 3, 'members-come-and-go'],
  [1, null, 'leaders-take-turns'],
  [2, null, 'leaders-take-turns'],
  [5, null, null],
  [5000000011, null, null],
  [6165305101, null, null],
  [6857158118, null, null],
  [7000000982, null, null],
  [8263745746, null, null],
  [9100000199, null, null],
  [4481598262, null, null],
  [5838624959, null, null],
  [4294967694, null, null],
  [91000750, null, null],
  [91001170, null, null],
  [92000570, null, 'bit-rot'],
];

t.test('the seeds that once found a bug now run without a violation', async (t) => {
  for (const [seed, replicas, scenario] of SEEDS) {
    const { violation } = await simulate(planOf(seed, replicas, scenario));
    t.equal(violation, null, `seed ${seed}`);
  }
});

for (const bug of REGRESSION_BUGS) mustBeFound(t, bug);
