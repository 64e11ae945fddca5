/** Membership in the simulator: which changes the plans contain, and which disks may be lost at the same time. */
import { test } from 'tap';
import { randomPlan } from '../src/plan/generate.js';
import type { Fault, Plan } from '../src/plan/plan.js';
import { planOf } from '../src/scenarios/index.js';
import { simulate } from '../src/run/world.js';

test('two in five seeds have spare machines, and plans have few witnesses and every kind of membership change', (t) => {
  const asked = new Set<string>();
  let withSpares = 0;
  for (let seed = 1; seed <= 500; seed++) {
    const { replicas, spares, witnesses, acceptQuorum, clockRates, faults } = randomPlan(seed, null);
    if (spares > 0) withSpares += 1;
    if (replicas + spares > 9 || clockRates.length !== replicas + spares)
      t.fail(`seed ${seed}: too many machines`);
    if (acceptQuorum > replicas) t.fail(`seed ${seed}: an accept quorum of ${acceptQuorum}`);
    const initialMembers = witnesses.filter((id) => id <= replicas).length;
    if (initialMembers > Math.floor((replicas - 1) / 2)) t.fail(`seed ${seed}: ${initialMembers} witnesses`);
    for (const fault of faults) asked.add(fault.kind === 'members' ? fault.change.type : fault.kind);
  }
  t.ok(withSpares > 150 && withSpares < 250, `${withSpares} of 500`);
  for (const type of [
    'add',
    'replace',
    'remove',
    'demote',
    'promote',
    'accept-quorum',
    'move-leader',
    'readmit',
  ])
    t.ok(asked.has(type), type);
  t.ok(asked.has('join') && asked.has('return'));
  t.end();
});

/** A plan with three replicas, a healthy network, a light workload and these faults. */
function quiet(...faults: readonly Fault[]): Plan {
  const plan = planOf(1, 3, 'leader-wiped');
  const operations = plan.operations.filter((_, i) => i % 10 === 0);
  return { ...plan, scenario: 'random', faults, operations };
}

const wipe = (replica: number, atMs: number): Fault => ({ kind: 'wipe', replica, downMs: 1, atMs });

/** Runs the plan and returns which disks were lost, and when. */
async function losses(plan: Plan): Promise<string[]> {
  const { trace, violation } = await simulate(plan, { trace: true });
  if (violation !== null) throw violation;
  return trace.flatMap((line) => {
    const match = /([\d.]+) ms {2}replica (\d) +its disk is damaged/.exec(line);
    return match === null ? [] : [`${match[2]} at ${Number(match[1]).toFixed(0)}`];
  });
}

test('one of three disks may be lost at a time, and the next one after the first was replaced', async (t) => {
  t.strictSame(
    await losses(quiet(wipe(1, 5000), wipe(2, 5010), wipe(1, 5020), wipe(2, 15_000), wipe(3, 22_000))),
    ['1 at 5000', '1 at 5020', '2 at 15000', '3 at 22000'],
  );
});

test('no disk may be lost when the accept quorum is one replica or all of them', async (t) => {
  for (const acceptQuorum of [1, 3])
    t.strictSame(await losses({ ...quiet(wipe(1, 5000), wipe(2, 12_000)), acceptQuorum }), []);
});

test('with manual readmission, a disk counts as lost until the operator has readmitted its replica', async (t) => {
  const plan: Plan = { ...quiet(wipe(1, 5000), wipe(2, 5600), wipe(2, 15_000)), readmit: 'manual' };
  t.strictSame(await losses(plan), ['1 at 5000', '2 at 15000']);
});

test('no other disk may be lost while a voter is being removed', async (t) => {
  const remove: Fault = { kind: 'members', change: { type: 'remove', replica: 3 }, atMs: 5000 };
  t.strictSame(await losses(quiet(remove, wipe(1, 5001), wipe(1, 15_000), wipe(3, 15_000))), ['3 at 15000']);
});
