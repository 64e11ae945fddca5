/**
 * Tests that the steps of several replicas are merged into a causally consistent order: with fixed examples, and with
 * random runs that have clock skew, slow disks and delayed or lost reports.
 */
import { type OrderedStep, CAUSE_TIMEOUT_MS, StepOrder, type ReportedStep } from '@kvd/store-service/order';
import * as fc from 'fast-check';
import { test } from 'tap';
import { testSeed } from '../../../../test/support/random.js';

/** The steps of a slot that replica 1 proposes, all timed by the same clock. The disk of replica 3 is slow. */
const SLOT: readonly ReportedStep[] = [
  { type: 'proposed', at: 10, replica: 1, slot: 7, ballot: '1.1' },
  { type: 'accepted', at: 10, replica: 1, slot: 7, ballot: '1.1' },
  { type: 'accepted', at: 11, replica: 2, slot: 7, ballot: '1.1' },
  { type: 'accepted', at: 11, replica: 3, slot: 7, ballot: '1.1' },
  { type: 'durable', at: 12, replica: 2, slot: 7, ballot: '1.1' },
  { type: 'durable', at: 13, replica: 1, slot: 7, ballot: '1.1' },
  { type: 'chosen', at: 14, replica: 1, slot: 7, ballot: '1.1', votes: [2] },
  { type: 'applied', at: 15, replica: 1, slot: 7 },
  { type: 'chosen', at: 60, replica: 3, slot: 7 },
  { type: 'applied', at: 61, replica: 3, slot: 7 },
  { type: 'durable', at: 512, replica: 3, slot: 7, ballot: '1.1' },
];

const ahead = (replica: number, ms: number): ReportedStep[] =>
  SLOT.map((step) => (step.replica === replica ? { ...step, at: step.at + ms } : step));
const told = (steps: readonly ReportedStep[]): string[] =>
  steps.map(({ type, replica }) => `${type} ${replica}`);

function inOrder(steps: readonly ReportedStep[]): OrderedStep<ReportedStep>[] {
  const order = new StepOrder();
  order.add(steps, 0);
  return order.take(Number.POSITIVE_INFINITY);
}

test('steps keep their order when the clocks agree', async (t) => {
  t.match(inOrder([...SLOT].reverse().sort((a, b) => a.at - b.at)), [{ at: 10 }, { at: 10.001 }]);
  t.same(told(inOrder(SLOT)), told(SLOT));
});

test('clock skew is corrected, and a slow disk still appears slow', async (t) => {
  for (const ms of [3_000, -3_000]) {
    const ordered = inOrder(ahead(2, ms));
    const at = (name: string): number => ordered[told(ordered).indexOf(name)]?.at ?? Number.NaN;
    t.ok(at('proposed 1') < at('accepted 2') && at('durable 2') < at('chosen 1'), `${ms} ms ahead`);
    t.ok(at('chosen 1') - at('proposed 1') < 5, 'nothing takes 3 s');
    t.equal(Math.round(at('durable 3') - at('accepted 3')), 501);
  }
});

test('a step waits for its cause, and is shown without it if the cause was lost', async (t) => {
  const order = new StepOrder();
  const of = (id: number): ReportedStep[] => SLOT.filter(({ replica }) => replica === id);
  order.add(of(2), 0);
  t.same(order.take(900), []);
  order.add(of(1), 900);
  t.match(told(order.take(1_100)), /proposed 1,accepted 1,accepted 2,durable 2,durable 1,chosen 1,applied 1/);
  t.ok(order.isEmpty);

  const lossy = new StepOrder();
  lossy.add(of(3), 0);
  t.same(lossy.take(CAUSE_TIMEOUT_MS - 1), []);
  t.match(lossy.take(CAUSE_TIMEOUT_MS), [
    { type: 'accepted', untold: true },
    { type: 'chosen', untold: true },
  ]);
  lossy.add(of(1), 5_000);
  const [late] = lossy.take(6_000);
  t.ok(late?.type === 'proposed' && late.at < 11, 'what comes very late gets its place in time');
});

// Random runs

interface Event extends ReportedStep {
  readonly replica: number;
  readonly id: number;
  /** The true time, which no replica's clock shows. */
  readonly trueMs: number;
}

interface Run {
  readonly events: readonly Event[];
  /**
   * Pairs of event ids: the first caused the second. The dependency can be inferred only if the third event, if any,
   * was reported.
   */
  readonly pairs: readonly (readonly [cause: number, effect: number, link?: number])[];
}

const plans = fc.record({
  replicas: fc.constantFrom(3, 5),
  leader: fc.integer({ min: 1, max: 3 }),
  clocks: fc.array(fc.double({ min: -5_000, max: 5_000, noNaN: true }), { minLength: 5, maxLength: 5 }),
  lines: fc.array(fc.double({ min: 0.05, max: 30, noNaN: true }), { minLength: 5, maxLength: 5 }),
  disks: fc.array(fc.oneof(fc.constant(1), fc.constant(500), fc.double({ min: 0.1, max: 20, noNaN: true })), {
    minLength: 5,
    maxLength: 5,
  }),
  requests: fc.array(
    fc.record({
      at: fc.double({ min: 0, max: 1_500, noNaN: true }),
      through: fc.integer({ min: 1, max: 3 }),
    }),
    { minLength: 1, maxLength: 15 },
  ),
  /** The delay of each report, in ms; null means that it is lost. */
  reports: fc.array(fc.integer({ min: 0, max: 500 }), { minLength: 5, maxLength: 40 }),
  troubles: fc.array(fc.record({ at: fc.nat(39), ms: fc.constantFrom(null, 3_000) }), { maxLength: 4 }),
});

type Plan = typeof plans extends fc.Arbitrary<infer P> ? P : never;

/** Generates the replicas' steps from the checker's own hand-written model of Multi-Paxos. */
function runOf({ replicas, leader, clocks, lines, disks, requests }: Plan): Run {
  const events: Event[] = [];
  const pairs: [number, number, number?][] = [];
  const others = Array.from({ length: replicas }, (_, i) => i + 1).filter((id) => id !== leader);
  const line = (id: number): number => lines[id - 1] ?? 1;
  const diskFree = new Map<number, number>();
  let chosenMs = 0;
  const happen = (
    trueMs: number,
    replica: number,
    type: string,
    more: object,
    after: readonly number[] = [],
  ) => {
    const id = events.length;
    const at = Math.round((trueMs + (clocks[replica - 1] ?? 0)) * 1000) / 1000;
    events.push({ id, trueMs, at, replica, type, ...more });
    for (const cause of after) pairs.push([cause, id]);
    return id;
  };
  const write = (replica: number, fromMs: number): number => {
    const doneMs = Math.max(fromMs, diskFree.get(replica) ?? 0) + (disks[replica - 1] ?? 1);
    diskFree.set(replica, doneMs);
    return doneMs;
  };
  [...requests]
    .sort(
      (a, b) =>
        a.at +
        (a.through === leader ? 0 : line(a.through)) -
        b.at -
        (b.through === leader ? 0 : line(b.through)),
    )
    .forEach(({ at, through }, i) => {
      const [slot, ballot, request] = [i + 1, `1.${leader}`, `${through}:${i}`];
      const isPassedOn = through !== leader;
      const as = isPassedOn ? `${through}:f${i}` : request;
      happen(at, through, 'received', { request, from: 'client' });
      let now = at;
      let passed = -1;
      if (isPassedOn) {
        passed = happen(at + 0.01, through, 'forwarded', { request, as, to: leader });
        now = at + 0.01 + line(through);
        happen(now, leader, 'received', { request: as, from: through }, [passed]);
      }
      const proposed = happen(now + 0.01, leader, 'proposed', { slot, ballot });
      happen(now + 0.02, leader, 'accepted', { slot, ballot });
      const ownMs = write(leader, now + 0.02);
      happen(ownMs, leader, 'durable', { slot, ballot });
      const votes = others.map((id) => {
        const arrivedMs = now + 0.01 + line(id);
        happen(arrivedMs, id, 'accepted', { slot, ballot }, [proposed]);
        const durableMs = write(id, arrivedMs);
        return {
          id,
          event: happen(durableMs, id, 'durable', { slot, ballot }),
          countedMs: durableMs + line(id),
        };
      });
      const counts = [ownMs, ...votes.map(({ countedMs }) => countedMs)].sort((a, b) => a - b);
      chosenMs = Math.max(chosenMs + 0.01, counts[(replicas - 1) / 2] ?? 0);
      const counted = votes.filter(({ countedMs }) => countedMs <= chosenMs);
      const before = counted.map(({ event }) => event);
      const chosen = happen(
        chosenMs + 0.001,
        leader,
        'chosen',
        { slot, ballot, votes: counted.map(({ id }) => id) },
        before,
      );
      happen(chosenMs + 0.002, leader, 'applied', { slot });
      const answered = happen(chosenMs + 0.003, leader, 'answered', { request: as });
      for (const id of others) {
        const heardMs = chosenMs + 0.01 + line(id);
        happen(heardMs, id, 'chosen', { slot }, [chosen]);
        happen(heardMs + 0.001, id, 'applied', { slot });
      }
      if (isPassedOn)
        pairs.push([
          answered,
          happen(chosenMs + 0.02 + line(through), through, 'answered', { request }),
          passed,
        ]);
    });
  return { events, pairs };
}

interface Shown {
  readonly step: OrderedStep<Event>;
  readonly heardMs: number;
  readonly shownMs: number;
}

/** Replicas report every 100 ms. The page polls every 50 ms. */
function watch(run: Run, { replicas, reports, troubles }: Plan): Shown[] {
  const heard: { readonly atMs: number; readonly steps: Event[] }[] = [];
  for (let id = 1; id <= replicas; id += 1) {
    const own = run.events
      .filter(({ replica }) => replica === id)
      .sort((a, b) => a.trueMs - b.trueMs || a.id - b.id);
    let lastMs = 0;
    for (let turn = 0; own.length > 0; turn += 1) {
      const endMs = turn * 100 + id * 17;
      const count = own.findIndex(({ trueMs }) => trueMs > endMs);
      const steps = own.splice(0, count < 0 ? own.length : count);
      const place = turn * replicas + id;
      const trouble = troubles.find(({ at }) => at === place);
      if (steps.length === 0 || trouble?.ms === null) continue;
      // Reports of one replica arrive in the order in which they were sent.
      lastMs = Math.max(lastMs, endMs + (trouble?.ms ?? reports[place % reports.length] ?? 0));
      heard.push({ atMs: lastMs, steps });
    }
  }
  const order = new StepOrder<Event>();
  const heardAt = new Map<number, number>();
  const shown: Shown[] = [];
  heard.sort((a, b) => a.atMs - b.atMs);
  for (let now = 0; heard.length > 0 || !order.isEmpty; now += 50) {
    while (heard[0] !== undefined && heard[0].atMs <= now) {
      const { steps } = heard.shift() ?? { steps: [] };
      for (const { id } of steps) heardAt.set(id, now);
      order.add(steps, now);
    }
    for (const step of order.take(now))
      shown.push({ step, heardMs: heardAt.get(step.id) ?? 0, shownMs: now });
  }
  return shown;
}

/** @throws Error that describes the violation */
function judge(plan: Plan): void {
  const run = runOf(plan);
  const shown = watch(run, plan);
  const place = new Map(shown.map(({ step }, i) => [step.id, i]));
  for (let id = 1; id <= plan.replicas; id += 1) {
    const own = shown.filter(({ step }) => step.replica === id);
    own.reduce<Shown | null>((before, now) => {
      if (before !== null && (before.step.trueMs > now.step.trueMs || before.step.at >= now.step.at))
        throw new Error(`the order of replica ${id} has changed: ${JSON.stringify([before, now])}`);
      return now;
    }, null);
  }
  const slow = shown.find(({ heardMs, shownMs }) => shownMs > heardMs + CAUSE_TIMEOUT_MS + 50);
  if (slow !== undefined) throw new Error(`waited for too long: ${JSON.stringify(slow)}`);
  const isWhole = plan.troubles.length === 0;
  for (const [cause, effect, link = effect] of run.pairs) {
    if (!place.has(link)) continue;
    const [before, after] = [shown[place.get(cause) ?? -1], shown[place.get(effect) ?? -1]];
    if (before === undefined || after === undefined || before.heardMs > after.shownMs) {
      if (after !== undefined && after.step.untold !== true)
        throw new Error(`does not say that its cause was not told: ${JSON.stringify(after)}`);
      continue;
    }
    if (isWhole && after.step.untold === true) throw new Error(`all was told: ${JSON.stringify(after)}`);
    if ((place.get(cause) ?? 0) > (place.get(effect) ?? 0) || before.step.at >= after.step.at)
      throw new Error(`an effect before its cause: ${JSON.stringify([before, after])}`);
  }
}

test('no effect is shown before its cause, whatever the clock skew, disk latency and report delays', async (t) => {
  const seed = testSeed();
  t.comment(`KVD_TEST_SEED=${seed}`);
  let runs = 0;
  await fc.assert(
    fc.property(plans, (plan) => {
      runs += 1;
      judge(plan);
    }),
    { seed, numRuns: 1_500 },
  );
  t.ok(runs >= 1_500);
});

test('a request id that is reused after a restart causes no clock correction', async (t) => {
  const order = new StepOrder();
  const passedOn = (at: number): ReportedStep[] => [
    { type: 'received', at: at + 1, replica: 1, request: '2:f1', from: 2 },
    { type: 'forwarded', at, replica: 2, request: '2:1', as: '2:f1', to: 1 },
  ];
  for (const at of [1_000, 121_000]) {
    order.add(passedOn(at), at);
    t.same(
      order.take(at + CAUSE_TIMEOUT_MS).map((step) => step.at),
      [at, at + 1],
    );
  }
});
