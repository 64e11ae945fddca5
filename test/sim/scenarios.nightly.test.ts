/** Runs every scenario with three seeds. */
import { planOf, SCENARIOS, simulate } from '@kvd/sim';
import { test } from 'tap';

const SEEDS = 3;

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

test('sessions expire in the scenario expired-session', async (t) => {
  let expired = 0;
  for (let seed = 1; seed <= 20 && expired === 0; seed++) {
    const { trace } = await simulate(planOf(seed, 3, 'expired-session'), { trace: true });
    expired += trace.filter((line) => line.includes('KVD_SESSION_EXPIRED')).length;
  }
  t.ok(expired > 0, `${expired} answers said so`);
});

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

test('long promises are sent in pages', async (t) => {
  let paged = 0;
  for (let seed = 1; seed <= 100 && paged === 0; seed++) {
    const plan = planOf(seed, null, null);
    if (plan.promiseEntries > 8) continue;
    const { trace } = await simulate(plan, { trace: true });
    paged += trace.filter((line) => / receives from .*promise .*more after slot/.test(line)).length;
  }
  t.ok(paged > 0, `${paged} promises had more than one page`);
});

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

/** Seeds that currently cover most changes. If their plans change, the test continues with other seeds. */
const CHANGEFUL = [602, 607, 613, 616, 619, 648, 950];

test('seeds with spare machines cover every kind of membership change', async (t) => {
  const missing = new Set(Object.keys(CHANGED));
  const others = Array.from({ length: 600 }, (_, i) => 601 + i);
  for (const seed of [...CHANGEFUL, ...others]) {
    if (missing.size === 0) break;
    const plan = planOf(seed, null, null);
    if (plan.spares === 0) continue;
    const { trace } = await simulate(plan, { trace: true });
    for (const what of missing)
      if (trace.some((line) => (CHANGED[what] as RegExp).test(line))) missing.delete(what);
  }
  t.strictSame([...missing], []);
});

test('the scenario data-model reaches every situation of the data model', async (t) => {
  const missing = new Set(Object.keys(REACHED));
  for (let seed = 1; seed <= 20 && missing.size > 0; seed++) {
    const { trace } = await simulate(planOf(seed, 3, 'data-model'), { trace: true });
    for (const what of missing)
      if (trace.some((line) => (REACHED[what] as RegExp).test(line))) missing.delete(what);
  }
  t.strictSame([...missing], []);
});
