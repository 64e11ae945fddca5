/** Runs every scenario, and checks that the simulator reaches the situations that it is meant to. */
import { planOf, SCENARIOS, simulate } from '@kvd/sim';
import { test } from 'tap';
import { testPinnedSituation } from '../support/pinned-bug.js';
import { scaled } from '../support/scale.js';

const SEEDS = scaled(1, 3);

test('the names of scenarios are unique', async (t) => {
  t.equal(new Set(SCENARIOS.map(({ name }) => name)).size, SCENARIOS.length);
});

for (const { name, title } of SCENARIOS) {
  test(`${name}: ${title}`, async (t) => {
    for (let seed = 1; seed <= SEEDS; seed++) {
      const { violation, operations } = await simulate(planOf(seed, null, name));
      t.equal(violation, null, `bin/kvd-sim --scenario ${name} --seed ${seed}`);
      t.ok(operations.ok > 20, 'the clients got something done');
    }
  });
}

/** Tests that each situation occurs in the trace of its pinned seed. `planFor` returns null for a seed that cannot have them. */
function testSituations(
  situations: Readonly<Record<string, RegExp>>,
  planFor: (seed: number) => ReturnType<typeof planOf> | null,
  first = 1,
): void {
  const linesOfSeeds = new Map<number, string>();
  const run = async (seed: number): Promise<string | undefined> => {
    const plan = planFor(seed);
    if (plan === null || linesOfSeeds.has(seed)) return linesOfSeeds.get(seed);
    const { trace } = await simulate(plan, { trace: true });
    const lines = Object.values(situations).flatMap(
      (pattern) => trace.find((line) => pattern.test(line)) ?? [],
    );
    return linesOfSeeds.set(seed, lines.join('\n')).get(seed);
  };
  for (const [name, expected] of Object.entries(situations))
    testPinnedSituation('situations', { name, search: { first, count: 600 }, expected, run });
}

testSituations({ 'a session expires': /KVD_SESSION_EXPIRED/ }, (seed) => planOf(seed, 3, 'expired-session'));

/** Situations that the scenario data-model must reach, each with a line of the trace that shows it. */
const REACHED: Readonly<Record<string, RegExp>> = {
  'a watcher is notified': /notifies watcher \d+ .*"type":"events"/,
  'a watcher is behind': /notifies watcher \d+ .*"behind":true/,
  'a watch fails as compacted': /notifies watcher \d+ .*KVD_COMPACTED/,
  'a read fails as compacted': /responds to client .*KVD_COMPACTED/,
  'a transaction takes its first branch': /"type":"txn".*"succeeded":true/,
  'a transaction takes its other branch': /"type":"txn".*"succeeded":false/,
  'a transaction cannot be done': /KVD_NOT_AN_INTEGER/,
  'a lease is due': /lease \d+ expired/,
  'a lease is gone': /KVD_LEASE_NOT_FOUND/,
  'an operation was applied': /"status":"applied"/,
  'an operation will never be applied': /"status":"never"/,
  'a late duplicate is fenced off': /KVD_FENCED/,
};

testSituations(REACHED, (seed) => planOf(seed, 3, 'data-model'));

testSituations(
  { 'a long promise is sent in pages': / receives from .*promise .*more after slot/ },
  (seed) => {
    const plan = planOf(seed, null, null);
    return plan.promiseEntries <= 8 ? plan : null;
  },
);

/** Membership changes that must occur, each with the trace line that shows it. */
const CHANGED: Readonly<Record<string, RegExp>> = {
  'a replica joins': /members-change .*as a learner/,
  'a learner becomes a voter': /members-change .*make replica \d a voter/,
  'a learner becomes a witness': /members-change .*make replica \d a witness/,
  'a replica is removed': /members-change .*"remove replica/,
  'a voter becomes a learner': /members-change .*make replica \d a learner/,
  'a replica that lost its disk is readmitted': /members-change .*readmit replica \d/,
  'the accept quorum changes': /members-change .*accept quorum/,
  'a change that would leave no quorum is refused': /KVD_MEMBERS_REFUSED.*would leave no quorum/,
  'a removed replica stops': /exits: it was removed/,
  'a removed replica is not started again': /cannot start: .*removed/,
  'a witness skips slots': /snapshot-installed .*"stateHash":""/,
  'the operator readmits a replica': /operator .*requests .*readmit/,
};

testSituations(
  CHANGED,
  (seed) => {
    const plan = planOf(seed, null, null);
    return plan.spares > 0 ? plan : null;
  },
  601,
);
