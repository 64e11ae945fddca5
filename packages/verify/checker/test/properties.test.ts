/**
 * Compares the search with two oracles: a store that is linearizable by construction, whose histories must be accepted,
 * and a brute-force search of all orderings, which must agree on small, randomly corrupted histories. Failures print
 * their seed.
 */
import {
  checkHistory,
  checkLinearizability,
  type History,
  type Operation,
  type Violation,
} from '@kvd/checker';
import { test } from 'tap';
import { bruteForce, type Kind, linearizableHistory, Random, type Shape, spoil } from './support/random.js';
import { scaled } from '../../../../test/support/scale.js';
import { testSeed } from '../../../../test/support/random.js';

const baseSeed = testSeed();

const KINDS: readonly (readonly Kind[])[] = [
  ['get', 'put'],
  ['get', 'put', 'cas'],
  ['get', 'put', 'cas', 'delete'],
  ['get', 'append', 'put'],
  ['get', 'append', 'cas', 'delete'],
  ['get', 'put', 'cas', 'delete', 'append', 'scan', 'delete-prefix'],
];

function shapeOf(random: Random, operations: number, keys: number): Shape {
  const kinds = random.pick(KINDS);
  // The search is slow when appends with unknown outcomes are combined with comparisons (CHECKER.md).
  const unknownShare = random.pick(kinds.includes('append') ? [0, 0.05] : [0, 0.1, 0.4]);
  return {
    operations,
    clients: 1 + random.below(6),
    keys,
    values: random.below(5),
    unknownShare,
    overlap: random.pick([0.1, 1, 5, 30]),
    kinds,
  };
}

/** Regression seeds: wrongly rejected when a step that was taken lost its bit to a step that was backtracked. */
const REGRESSIONS = [90093];

test('every history of a linearizable store is accepted', (t) => {
  const seeds = Array.from({ length: scaled(150, 400) }, (_, i) => baseSeed + i);
  for (const seed of [...REGRESSIONS, ...seeds]) {
    const random = new Random(seed);
    const shape = shapeOf(random, 300, 1 + random.below(4));
    const result = checkLinearizability(linearizableHistory(random, shape), { stepLimit: 1_000_000 });
    if (result.verdict === 'linearizable') continue;
    t.fail(`seed ${seed}: ${result.verdict}`, { shape, violations: result.violations });
  }
  t.end();
});

test('corrupted histories, and their reported counterexamples, get the same verdict as from brute force', (t) => {
  const verdicts = { linearizable: 0, violated: 0, undecided: 0 };
  for (let seed = baseSeed; seed < baseSeed + scaled(2_000, 4_000); seed++) {
    const random = new Random(seed);
    const shape = shapeOf(random, 4 + random.below(7), 1);
    const history = spoil(random, linearizableHistory(random, shape), 1 + random.below(4));
    const result = checkLinearizability(history);
    const expected = bruteForce(history) ? 'linearizable' : 'violated';
    verdicts[result.verdict]++;
    if (result.verdict !== expected) {
      t.fail(`seed ${seed}: ${result.verdict}, trying every order: ${expected}`, { history });
      break;
    }
    const [violation] = result.violations;
    if (violation === undefined) continue;
    if (bruteForce(pieceOf(history, violation, violation.operations))) {
      t.fail(`seed ${seed}: the piece can be ordered`, { history, violation });
      break;
    }
    if (hasSpare(history, violation)) {
      t.fail(`seed ${seed}: the piece has a read that it does not need`, { history, violation });
      break;
    }
    const others = violation.operations.filter((index) => index !== violation.culprit);
    if (!bruteForce(pieceOf(history, violation, others))) {
      t.fail(`seed ${seed}: the piece cannot be ordered without its culprit either`, { history, violation });
      break;
    }
  }
  t.ok(
    verdicts.linearizable > 500 && verdicts.violated > 500,
    `both verdicts occur: ${JSON.stringify(verdicts)}`,
  );
  t.end();
});

test('final values get the same verdict as from brute force with a final read appended', (t) => {
  const verdicts = { ok: 0, violated: 0, undecided: 0 };
  for (let seed = baseSeed; seed < baseSeed + scaled(1_000, 2_000); seed++) {
    const random = new Random(seed);
    const { operations } = linearizableHistory(random, shapeOf(random, 3 + random.below(6), 1));
    const value = random.pick([null, 'v0', 'v1', `v${random.below(8)}`]);
    const latest = operations.reduce((time, { start, end }) => Math.max(time, end ?? start), 0);
    const times = { start: latest + 1, end: latest + 2 };
    const read: Operation = { client: 'end', op: 'get', key: 'k0', value, outcome: 'ok', ...times };
    const { verdict } = checkHistory({ operations, finals: [{ replica: '1', key: 'k0', value }] });
    const expected = bruteForce({ operations: [...operations, read] }) ? 'ok' : 'violated';
    verdicts[verdict]++;
    if (verdict !== expected)
      t.fail(`seed ${seed}: ${verdict}, trying every order: ${expected}`, { operations });
  }
  t.ok(verdicts.ok > 200 && verdicts.violated > 200, JSON.stringify(verdicts));
  t.end();
});

/** True if a minimal counterexample contains a redundant get: without it, there is still no valid ordering. */
function hasSpare(history: History, violation: Violation): boolean {
  return violation.operations.some((index) => {
    const operation = history.operations[index];
    if (operation?.op !== 'get' || !violation.minimal) return false;
    const others = violation.operations.filter((other) => other !== index);
    return !bruteForce(pieceOf(history, violation, others));
  });
}

/** Returns the history of only these operations, in the form in which the violation uses them. */
function pieceOf(history: History, { open, effectOnly }: Violation, indices: readonly number[]): History {
  const operations = indices.map((index) => {
    let operation = history.operations[index] as Operation;
    if (effectOnly.includes(index)) operation = effectOf(operation);
    return open.includes(index) ? ({ ...operation, outcome: 'unknown' } as const) : operation;
  });
  return { ...history, operations };
}

/** Returns the operation with its effect but without its precondition. */
function effectOf(operation: Operation): Operation {
  const { client, start, end, outcome } = operation;
  const common = { client, start, end, outcome };
  if (operation.op === 'cas' && operation.value !== null) {
    return { ...common, op: 'put', key: operation.key, value: operation.value };
  }
  return { ...common, op: 'delete', key: 'k0' };
}
