/**
 * A handler observes the same whether or not a worker was running when its events happened, and so does every replay
 * (docs/guide/WORKFLOWS.md, "Signals"). KVD_TEST_SEED sets the first seed, and KVD_TEST_RUNS their number.
 */
import { isDeepStrictEqual } from 'node:util';
import type { Job, KvdClient } from '@kvd/client';
import { errorMessage, NO_ORIGIN } from '@kvd/store-protocol';
import t from 'tap';
import { WaitOrder } from '../../../packages/sdk/client/src/jobs/replay/wait-order.js';
import { wrap } from '../../../packages/verify/sim/src/bugs/patch.js';
import { testPinnedBug } from '../../support/pinned-bug.js';
import { pick, seededRandom, testRuns, testSeed } from '../../support/random.js';
import { JOB_OPTIONS } from './support/environment.js';
import { MemoryCluster } from './support/memory-cluster.js';

/** The time between two events, in which a worker that is present has reacted. */
const INTERVAL_MS = 80;
const TRIAL_MS_MAX = 200_000;
const LOSSES_MAX = 8;

interface Scenario {
  /** Each branch is a sequence of races, each race a list of signals. A race without signals stands for a step. */
  readonly branches: readonly (readonly (readonly string[])[])[];
  /** Signals, and the ends of the sleeps and children, each of which has a branch of its own. */
  readonly timeline: readonly string[];
}

interface Outage {
  readonly type: 'paused' | 'no worker';
  /** The first event that the worker misses, and the first one that it no longer misses. */
  readonly from: number;
  readonly to: number;
  /** The probability that the worker is lost after a write. */
  readonly lossRate: number;
  readonly options: { readonly maxCachedJobs?: number };
}

// Jobs leave signals unread on purpose. Their warnings are noise, and their stack traces take time.
process.removeAllListeners('warning');
Error.stackTraceLimit = 1;

function generate(seed: number): { readonly scenario: Scenario; readonly outages: readonly Outage[] } {
  const random = seededRandom(seed);
  const between = (min: number, max: number): number => min + Math.floor(random() * (max - min + 1));
  const several = <T>(min: number, max: number, make: (index: number) => T): T[] =>
    Array.from({ length: between(min, max) }, (_, index) => make(index));
  const begun = [...several(0, 2, (index) => `sleep${index}`), ...several(0, 2, (index) => `child${index}`)];
  const signals = several(2, 5, (index) => `signal${index}`);
  const branchCount = between(1, 3);
  // A step runs in the present, so only a single branch can have steps and a fixed order.
  const stepRate = branchCount === 1 && begun.length === 0 ? 0.3 : 0;
  const race = (): string[] => (random() < stepRate ? [] : pick(random, signals, between(1, 2)));
  const loop = (): string[][] => {
    const body = several(1, 2, race);
    return several(1, 3, () => body).flat();
  };
  const branches = several(branchCount, branchCount, () => several(1, 3, loop).flat());
  const events = [...begun, ...several(4, 12, () => pick(random, signals, 1)).flat()];
  const timeline = pick(random, events, events.length);
  const outages = [0, 0.15, 0.5].map((lossRate): Outage => {
    const from = random() < 0.5 ? 0 : between(0, timeline.length - 2);
    const to = random() < 0.5 ? timeline.length : between(from + 2, timeline.length);
    const options = random() < 0.3 ? { maxCachedJobs: 0 } : {};
    return { type: random() < 0.5 ? 'paused' : 'no worker', from, to, lossRate, options };
  });
  return { scenario: { branches, timeline }, outages };
}

async function handle(job: Job, { branches, timeline }: Scenario, observed: string[]): Promise<void> {
  const timed = timeline.flatMap((name, index) => {
    const ms = (index + 1) * INTERVAL_MS;
    const wait = (job: Job): Promise<unknown> =>
      name.startsWith('sleep') ? job.sleep(name, ms) : job.call(name, 'children', ms);
    return name.startsWith('signal') ? [] : (job: Job) => wait(job).then(() => observed.push(name));
  });
  const race = (job: Job, names: readonly string[]): Promise<unknown> =>
    job.race(Object.fromEntries(names.map((name) => [name, (job: Job) => job.waitFor(name)])));
  const racing = branches.map((races, index) => async (job: Job) => {
    for (const names of races) {
      const outcome = await (names.length > 0 ? race(job, names) : job.step('step', () => 'step'));
      observed.push(`branch ${index}: ${JSON.stringify(outcome)}`);
    }
  });
  await job.race({
    end: (job) => job.waitFor('end'),
    events: (job) => job.all([...timed, ...racing]).then(() => job.waitFor('never')),
  });
}

/** Returns what each run of the handler has observed. The last run replays the whole history. */
async function play(
  cluster: MemoryCluster,
  kv: KvdClient,
  seed: number,
  scenario: Scenario,
  outage?: Outage,
) {
  const random = seededRandom(seed);
  const queue = kv.queue('parents');
  const runs: string[][] = [];
  const handler = (job: Job): Promise<void> => handle(job, scenario, runs[runs.push([]) - 1] as string[]);
  const startWorker = () => queue.workflow(handler, { ttlMs: 600_000, ...outage?.options });
  const state = { changedMs: 0, isSuspended: false, lossesLeft: 0, loss: undefined as unknown };
  const untilIdle = async (): Promise<void> => {
    while (!state.isSuspended || state.loss || cluster.nowMs < state.changedMs + INTERVAL_MS / 2)
      await cluster.delay(10);
  };
  const loseWorker = async (): Promise<void> => {
    state.lossesLeft -= 1;
    await cluster.submit({ type: 'lease-revoke', origin: NO_ORIGIN, lease: cluster.lastLease });
    void worker.close();
    worker = startWorker();
    state.loss = undefined;
  };
  cluster.onChange = (key, value) => {
    state.changedMs = cluster.nowMs;
    if (key.includes('/parents/suspended/')) state.isSuspended = value !== undefined;
    const mayLose = state.lossesLeft > 0 && !state.loss && /\/parents\/(step|wait)\//.test(key);
    if (mayLose && random() < (outage?.lossRate ?? 0)) state.loss = loseWorker();
  };
  kv.queue<number>('children').work((job) => cluster.delay(job.data), { concurrency: 2, ttlMs: 600_000 });
  await cluster.delay(20);
  let worker = startWorker();
  await queue.add(null, { id: 'job', ...JOB_OPTIONS });
  const startMs = cluster.nowMs;
  const reach = (index: number) => cluster.delay(startMs + (index + 1) * INTERVAL_MS - cluster.nowMs);
  for (const [index, name] of scenario.timeline.entries()) {
    await reach(index - 0.5);
    if (index === outage?.from) await (outage.type === 'paused' ? queue.pause() : worker.close());
    await reach(index);
    if (name.startsWith('signal')) await queue.signal('job', name, index);
    if (index + 1 !== outage?.to) continue;
    await reach(index + 0.5);
    state.changedMs = cluster.nowMs;
    state.lossesLeft = LOSSES_MAX;
    if (outage.type === 'paused') await queue.resume();
    else worker = startWorker();
  }
  const replay = async (): Promise<void> => {
    await reach(scenario.timeline.length);
    await untilIdle();
    state.lossesLeft = 0;
    await worker.close();
    worker = startWorker();
    await queue.signal('job', 'end');
  };
  await Promise.all([replay(), queue.result('job')]);
  return runs;
}

async function observe(seed: number, scenario: Scenario, outage?: Outage): Promise<string[][]> {
  const cluster = new MemoryCluster(seededRandom(seed));
  const serving = cluster.run();
  const kv = await cluster.connect();
  const stuck = cluster.delay(TRIAL_MS_MAX).then(() => [['the job is stuck']]);
  const playing = play(cluster, kv, seed, scenario, outage).catch((error) => [[errorMessage(error)]]);
  const runs = await Promise.race([playing, stuck]);
  await kv.close();
  cluster.stop();
  await serving;
  return runs;
}

async function firstFailure(firstSeed: number, seeds: number) {
  for (let seed = firstSeed; seed < firstSeed + seeds; seed += 1) {
    const { scenario, outages } = generate(seed);
    const present = await observe(seed, scenario);
    const expected = present[0] ?? [];
    const isPrefix = (run: string[]): boolean => isDeepStrictEqual(run, expected.slice(0, run.length));
    for (const outage of [undefined, ...outages]) {
      const runs = outage === undefined ? present : await observe(seed, scenario, outage);
      if (runs.length < 2 || !runs.every(isPrefix) || runs.at(-1)?.length !== expected.length)
        return { seed, details: JSON.stringify({ scenario, outage, expected, runs }) };
    }
  }
  return undefined;
}

const firstSeed = testSeed();
const seeds = testRuns(15);

t.test(`${seeds} generated handlers observe the same after an outage, from seed ${firstSeed}`, async (t) => {
  const failure = await firstFailure(firstSeed, seeds);
  if (failure === undefined) t.pass();
  else t.fail(`KVD_TEST_SEED=${failure.seed} KVD_TEST_RUNS=1 reproduces this`, { details: failure.details });
});

testPinnedBug(
  'catch-up',
  {
    name: 'late waits are not moved',
    search: { count: 15 },
    expected: /^the handler observes something else$/,
    run: async (seed) => (await firstFailure(seed, 1)) && 'the handler observes something else',
  },
  () => wrap(WaitOrder.prototype, 'reorderingBefore', () => () => undefined),
);
