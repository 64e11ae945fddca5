/**
 * Tests of the simulator's own tools: clock, random numbers, plans, journal, network, shrinking and the command
 * line.
 */
import { CLUSTER_VERSION } from '@kvd/store-protocol';
import { test } from 'tap';
import { VirtualClock } from '../src/run/clock.js';
import { randomPlan } from '../src/plan/generate.js';
import { EXTENDED_SEEDS_FROM } from '../src/plan/generate-sites.js';
import { Network } from '../src/network/network.js';
import type { NetworkNode } from '../src/network/network-node.js';
import { EventLog } from '../src/run/event-log.js';
import { formatIndices, parseOptions } from '../src/command/options.js';
import { type Plan, select } from '../src/plan/plan.js';
import { SeedProgress } from '../src/command/progress.js';
import { Random } from '../src/run/random.js';
import { planOf, SCENARIOS } from '../src/scenarios/index.js';
import { shrink } from '../src/command/shrink.js';
import { safety } from '../src/checkers/violation.js';
import type { RunOutcome } from '../src/run/outcome.js';

test('events run in order of time, and in the order they were added when times are equal', (t) => {
  const clock = new VirtualClock();
  const random = new Random(1, 'times');
  const seen: { at: number; order: number }[] = [];
  for (let order = 0; order < 500; order++) {
    const at = random.integer(0, 50);
    clock.at(at, () => seen.push({ at, order }));
  }
  while (clock.step(1000));
  t.equal(seen.length, 500);
  t.strictSame(
    seen,
    seen.toSorted((a, b) => a.at - b.at || a.order - b.order),
  );
  t.equal(clock.nowMs, 1000, 'time goes to the end when nothing is left');
  t.end();
});

test('an event scheduled by another event runs after it, and no event runs early', (t) => {
  const clock = new VirtualClock();
  const seen: string[] = [];
  clock.after(5, () => {
    seen.push(`first at ${clock.nowMs}`);
    clock.at(1, () => seen.push(`late at ${clock.nowMs}`));
    clock.after(0, () => seen.push(`next at ${clock.nowMs}`));
  });
  clock.after(7, () => seen.push('after the end'));
  while (clock.step(6));
  t.strictSame(seen, ['first at 5', 'late at 5', 'next at 5']);
  t.end();
});

test('the random streams of a seed are distinct and deterministic', (t) => {
  const draw = (seed: number, name: string) => {
    const random = new Random(seed, name);
    return Array.from({ length: 20 }, () => random.integer(0, 999));
  };
  t.strictSame(draw(1, 'a'), draw(1, 'a'));
  t.notSame(draw(1, 'a'), draw(1, 'b'));
  t.notSame(draw(1, 'a'), draw(2, 'a'));
  t.notSame(draw(1, 'a'), draw(1 + 2 ** 32, 'a'), 'the upper half of a large seed counts');
  const random = new Random(5);
  const numbers = Array.from({ length: 10_000 }, random.next);
  t.ok(numbers.every((number) => number >= 0 && number < 1));
  t.ok(Math.abs(numbers.reduce((a, b) => a + b) / 10_000 - 0.5) < 0.02, 'their mean is a half');
  t.strictSame(
    new Random(3).sample([1, 2, 3], 5).toSorted((a, b) => a - b),
    [1, 2, 3],
    'a sample has nothing twice',
  );
  t.match(new Random(4).identifier(), /^[0-9a-f]{32}$/);
  t.end();
});

test('plans are deterministic, stay within their bounds and contain every kind of fault', (t) => {
  const kinds = new Set<string>();
  const sizes = new Set<number>();
  for (let seed = 1; seed <= 300; seed++) {
    const plan = randomPlan(seed, null);
    t.strictSame(randomPlan(seed, null), plan);
    sizes.add(plan.replicas);
    for (const { kind, atMs } of plan.faults) {
      kinds.add(kind);
      if (atMs > plan.faultsEndMs) t.fail(`seed ${seed}: a fault after the calm`);
    }
  }
  t.strictSame(
    [...sizes].toSorted((a, b) => a - b),
    [1, 2, 3, 4, 5, 6, 7, 8, 9],
  );
  t.equal(kinds.size, 20, [...kinds].join(' '));
  t.equal(randomPlan(1, 6).replicas, 6);
  t.end();
});

test('every scenario has enough replicas, faults and operations', (t) => {
  for (const scenario of SCENARIOS) {
    for (let seed = 1; seed <= 30; seed++) {
      const { replicas, faults, operations } = planOf(seed, null, scenario.name);
      if (replicas < (scenario.replicasMin ?? 3)) t.fail(`${scenario.name} with ${replicas}`);
      if (scenario.name !== 'bad-network' && faults.length === 0) t.fail(`${scenario.name} without a fault`);
      if (operations.length === 0) t.fail(`${scenario.name} without operations`);
    }
  }
  t.end();
});

test('high seeds add bounded stale reads, sites and held upgrades, and low seeds never do', (t) => {
  const plansFrom = (first: number): Plan[] =>
    Array.from({ length: 100 }, (_, i) => randomPlan(first + i, null));
  const high = plansFrom(EXTENDED_SEEDS_FROM);
  t.ok(high.every(({ operations }) => operations.some(({ maxStalenessMs }) => maxStalenessMs !== undefined)));
  t.ok(high.filter(({ sites }) => sites !== undefined).length > 30);
  t.ok(high.filter(({ holdsUpgrade }) => holdsUpgrade === true).length > 3);
  t.notOk(plansFrom(EXTENDED_SEEDS_FROM - 100).some(({ hasSteadyClocks }) => hasSteadyClocks === true));
  t.end();
});

test('the journal digest distinguishes runs by their events, the affected nodes and the order', (t) => {
  const digest = (...marks: [number, number, number][]) => {
    const clock = new VirtualClock();
    const journal = new EventLog(clock, false);
    for (const mark of marks) journal.mark(...mark);
    return journal.digest;
  };
  t.equal(digest([1, 2, 3], [1, 2, 4]), digest([1, 2, 3], [1, 2, 4]));
  const others = [
    digest([1, 2, 3], [1, 2, 4]),
    digest([1, 2, 4], [1, 2, 3]),
    digest([1, 2, 3]),
    digest([1, 2, 3], [1, 3, 4]),
    digest([1, 2, 3], [2, 2, 4]),
    digest(),
  ];
  t.equal(new Set(others).size, others.length);
  t.end();
});

/** The outcome of a fake run. */
function outcomeOf(plan: Plan, fails: boolean): RunOutcome {
  return {
    plan,
    violation: fails ? safety('made-up', 'it fails') : null,
    atMs: 0,
    digest: '',
    events: 0,
    slots: 0,
    operations: { ok: 0, failed: 0, unknown: 0 },
    trace: [],
  };
}

/** A stub network node. The length of each frame that it receives is appended to `heard`. */
const machine = (number: number, heard: number[] = []): NetworkNode => ({
  number,
  id: number,
  identity: { replicaId: number, incarnation: `${number}` },
  processNumber: 1,
  address: `${number}`,
  clusterId: '',
  supportedVersion: CLUSTER_VERSION,
  holdsUpgrade: false,
  siteDelayMs: () => 0,
  dials: () => true,
  deliver: (run) => run(),
  onFrame: (_, bytes) => void heard.push(bytes.length),
  onConnected: () => undefined,
  onDisconnected: () => undefined,
  accepts: () => true,
});

test('an urgent frame may overtake long ones', (t) => {
  const clock = new VirtualClock();
  const heard: number[] = [];
  const [one, two] = [machine(1), machine(2, heard)] as const;
  const conditions = { loss: 0, duplication: 0, reordering: 0, delayMs: 10, jitterMs: 100 };
  const network = new Network(
    [one, two],
    conditions,
    clock,
    new Random(1),
    new EventLog(clock, false),
    false,
    false,
  );
  for (const station of [one, two]) network.onNodeUp(station);
  while (clock.step(50));
  t.notOk(network.isBacklogged(one, two));
  for (let i = 0; i < 20; i += 1) network.send(one, two, new Uint8Array(5000 + i));
  t.strictSame([network.isBacklogged(one, two), network.isBacklogged(two, one)], [true, false]);
  for (let i = 0; i < 3; i += 1) network.send(one, two, new Uint8Array(i), 'urgent');
  while (clock.step(5000));
  const urgent = heard.filter((length) => length < 5000);
  t.strictSame(urgent, [0, 1, 2], 'they keep their order among each other');
  t.strictSame(
    heard.filter((length) => length >= 5000),
    Array.from({ length: 20 }, (_, i) => 5000 + i),
  );
  t.ok(heard.indexOf(2) < heard.length - 1, heard.join());
  t.notOk(network.isBacklogged(one, two));
  t.end();
});

test('a long frame counts as arriving until its sender dies or the connection ends', (t) => {
  const clock = new VirtualClock();
  const [one, two, three] = [machine(1), machine(2), machine(3)] as const;
  const conditions = { loss: 0, duplication: 0, reordering: 0, delayMs: 100, jitterMs: 0 };
  const random = new Random(1);
  const journal = new EventLog(clock, false);
  const network = new Network([one, two, three], conditions, clock, random, journal, false, true);
  const pass = (ms: number): void => {
    const untilMs = clock.nowMs + ms;
    while (clock.step(untilMs));
  };
  for (const station of [one, two, three]) network.onNodeUp(station);
  pass(50);
  for (const sender of [two, three]) t.ok(network.send(sender, one, new Uint8Array(5000)));
  t.strictSame(network.peersWithPartialFrames(one), [2, 3]);
  network.onNodeDown(two);
  t.strictSame(
    network.peersWithPartialFrames(one),
    [3],
    'the machine is gone for good, and nothing more comes from it',
  );
  network.onNodeDown(one);
  network.onNodeUp(one);
  t.strictSame(
    network.peersWithPartialFrames(one),
    [],
    'a new process does not see what was sent to the one before',
  );
  pass(50);
  t.ok(network.send(three, one, new Uint8Array(5000)));
  t.strictSame(network.peersWithPartialFrames(one), [3]);
  pass(3000);
  t.strictSame(network.peersWithPartialFrames(one), [], 'it is here');
  t.end();
});

test('a failing run is shrunk to the faults and operations that it needs', async (t) => {
  const plan: Plan = {
    ...randomPlan(1, 3),
    faults: Array.from({ length: 20 }, (_, i) => ({ kind: 'campaign', replica: 1, atMs: i })),
    operations: Array.from({ length: 50 }, (_, i) => ({
      atMs: i,
      client: 0,
      kind: 'put',
      key: 0,
      span: 1,
      valueBytes: 0,
    })),
  };
  // The run fails with faults 3 and 17 and operation 30 together.
  const run = (part: Plan) => {
    const needed = [3, 17].every((at) => part.faults.some(({ atMs }) => atMs === at));
    return Promise.resolve(outcomeOf(part, needed && part.operations.some(({ atMs }) => atMs === 30)));
  };
  const { selection, runs } = await shrink(plan, await run(plan), run, 1000);
  t.strictSame(selection, { faults: [3, 17], operations: [30] });
  t.equal((await run(select(plan, selection))).violation?.rule, 'made-up');
  t.ok(runs < 200, `${runs} runs`);
  const limited = await shrink(plan, await run(plan), run, 5);
  t.equal(limited.runs, 5, 'it gives up in time');
});

test('shrinking does not accept a different failure', async (t) => {
  const plan = randomPlan(2, 3);
  const run = (part: Plan) =>
    Promise.resolve({
      ...outcomeOf(part, true),
      violation: safety(part.operations.length > 5 ? 'first' : 'second', ''),
    });
  const { outcome, selection } = await shrink(plan, await run(plan), run, 500);
  t.equal(outcome.violation?.rule, 'first');
  t.equal(selection.operations?.length, 6);
});

test('printed lists of faults and operations can be parsed back', (t) => {
  for (const list of [[], [0], [1, 2, 3], [0, 2, 3, 9], [5, 7]]) {
    const text = formatIndices(list);
    const { selection } = parseOptions(['--seed', '1', '--faults', text, '--operations', text]);
    t.strictSame(selection, { faults: list, operations: list }, text);
  }
  t.strictSame(parseOptions(['--seed', '1']).selection, { faults: null, operations: null });
  for (const text of ['', 'x', '1-', '-1', '1,,2', '1;2'])
    t.throws(() => parseOptions(['--seed', '1', '--faults', text]), /--faults/, text);
  t.end();
});

test('progress is printed as a plain line when there is no terminal', (t) => {
  const lines: string[] = [];
  const plain = new SeedProgress(2, { write: (text: string) => lines.push(text) });
  plain.add(null);
  plain.add('safety');
  plain.end();
  t.match(lines.join(''), /^2 of 2 seeds, [\d.]+ per second, 1 safety violations, 0 liveness violations\n$/);
  t.end();
});
