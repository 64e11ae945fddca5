/**
 * Tests that counterexample minimization is sound: a linearizable history stays linearizable after removable parts are
 * removed. A non-linearizable counterexample therefore proves that the whole history is not linearizable. A bug would
 * show up on linearizable histories.
 */
import { test } from 'tap';
import { partition } from '../src/linearizability/partition.js';
import { SearchProblem } from '../src/search/problem.js';
import { effectOf, withoutKeys, withoutUnobserved } from '../src/search/removal.js';
import { search } from '../src/search/search.js';
import { linearizableHistory, Random } from './support/random.js';
import { transactionalHistory } from './support/transactions.js';
import { scaled } from '../../../../test/support/scale.js';
import { testSeed } from '../../../../test/support/random.js';

const baseSeed = testSeed();
const unlimited = { spend: () => true };

/** Returns a random range of indices. */
function stretch(random: Random, length: number): [number, number] {
  const from = random.below(length);
  return [from, from + 1 + random.below(length - from)];
}

test('removing removable steps of a single key preserves linearizability', (t) => {
  let removed = 0;
  for (let seed = baseSeed; seed < baseSeed + scaled(1_500, 3_000); seed++) {
    const random = new Random(seed);
    const { operations } = linearizableHistory(random, {
      operations: 4 + random.below(20),
      clients: 1 + random.below(5),
      keys: 1,
      values: random.below(4),
      unknownShare: random.pick([0, 0.2]),
      overlap: random.pick([0.1, 1, 5]),
      kinds: random.pick([
        ['get', 'put', 'cas', 'delete'],
        ['get', 'append', 'append', 'cas'],
        ['get', 'get', 'append', 'delete'],
      ]),
    });
    for (const { steps } of partition({ operations }).groups) {
      const byStart = [...steps].sort((a, b) => a.start - b.start);
      const smaller = withoutUnobserved(byStart, ...stretch(random, byStart.length));
      removed += byStart.length - smaller.length;
      if (search(new SearchProblem(smaller, 1, null), unlimited).answer !== 'yes')
        t.fail(`seed ${seed}`, { byStart, smaller });
    }
  }
  t.ok(removed > 3_000, `${removed} steps were removed`);
  t.end();
});

test('removing removable steps, preconditions and keys of a group preserves linearizability', (t) => {
  let removed = 0;
  for (let seed = baseSeed; seed < baseSeed + scaled(2_100, 3_000); seed++) {
    const random = new Random(seed);
    const history = transactionalHistory(random, {
      operations: 4 + random.below(20),
      clients: 1 + random.below(5),
      keys: 1 + random.below(4),
      values: 1 + random.below(4),
      unknownShare: random.pick([0, 0.2]),
      overlap: random.pick([0.1, 1, 5]),
      txnShare: random.pick([0.2, 0.8]),
      toldShare: random.pick([0.3, 1]),
      versions: true,
    });
    for (const { keys, steps } of partition(history).groups) {
      const byStart = [...steps].sort((a, b) => a.start - b.start);
      const weaker = byStart.map((step) =>
        step.ways.length === 1 && random.chance(0.3) ? effectOf(step) : step,
      );
      const dropped = new Set(keys.map((_, place) => place).filter(() => random.chance(0.2)));
      const fewer = withoutKeys(weaker, dropped);
      if (fewer.length === 0) continue;
      const smaller = withoutUnobserved(fewer, ...stretch(random, fewer.length));
      removed += fewer.length - smaller.length;
      const { answer } = search(new SearchProblem(smaller, keys.length, null), unlimited, 1);
      if (answer !== 'yes') t.fail(`seed ${seed}: ${answer}`, { byStart, smaller });
    }
  }
  t.ok(removed > 3_000, `${removed} steps were removed`);
  t.end();
});
