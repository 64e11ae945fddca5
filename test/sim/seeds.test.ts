/** Runs random plans in the simulator. KVD_TEST_SEED and KVD_TEST_RUNS set the first seed and the number of seeds. */
import { type ReplicaOverrides, planOf, runSeeds, simulate } from '@kvd/sim';
import { test } from 'tap';
import { firstSeed } from './support/first-seed.js';
import { say } from './support/say.js';
import { scaled } from '../support/scale.js';
import { testRuns } from '../support/random.js';

const SEEDS = testRuns(scaled(12, 120));
const LASTS_MS = 30_000;

/** Measures CPU time. */
class Stopwatch {
  private began = process.cpuUsage();

  get seconds(): number {
    const { user, system } = process.cpuUsage(this.began);
    return (user + system) / 1e6;
  }

  /** Returns the elapsed seconds, and resets the stopwatch. */
  restart(): number {
    const { seconds } = this;
    this.began = process.cpuUsage();
    return seconds;
  }
}

test('random runs find no violation, and each run lasts at least thirty virtual seconds', async (t) => {
  const from = firstSeed();
  const all = new Stopwatch();
  const each = new Stopwatch();
  const ofThree = { runs: 0, seconds: 0 };
  const found: string[] = [];
  let done = 0;
  await runSeeds(
    { from, count: SEEDS, replicas: null, scenario: null },
    1,
    ({ seed, replicas, atMs, violation }) => {
      const what =
        violation ?? (atMs < LASTS_MS ? { rule: 'short', message: `it ended after ${atMs} ms` } : null);
      if (what !== null) found.push(`bin/kvd-sim --seed ${seed}: ${what.rule}: ${what.message}`);
      done += 1;
      const seconds = each.restart();
      if (replicas === 3) {
        ofThree.runs += 1;
        ofThree.seconds += seconds;
      }
      return true;
    },
  );
  const rate = (runs: number, seconds: number): string => `${(runs / seconds).toFixed(1)} a second`;
  say(`seeds ${from} to ${from + done - 1}: ${rate(done, all.seconds)} of processor time`);
  if (ofThree.runs > 0) say(`those with three replicas: ${rate(ofThree.runs, ofThree.seconds)}`);
  t.strictSame(found, []);
  t.equal(done, SEEDS, 'every seed has run');
  t.ok(done > 0);
});

test('the same seed gives the same run, event by event, and different seeds give different runs', async (t) => {
  const digests = new Set<string>();
  const runs = [
    [7, null],
    [47, null],
    [1133, null],
    [3, 'far-behind'],
    [5, 'wiped-directory'],
    [2, 'members-come-and-go'],
    [3, 'witness-joins'],
    [4, 'witness-joins'],
    [1, 'site-loss'],
  ] as const;
  for (const [seed, scenario] of runs) {
    const first = await simulate(planOf(seed, null, scenario));
    const second = await simulate(planOf(seed, null, scenario), { trace: true });
    t.equal(second.digest, first.digest, `seed ${seed}: the trace's hash`);
    t.equal(second.events, first.events);
    t.ok(second.trace.length > 100, 'with or without a trace');
    digests.add(first.digest);
  }
  t.equal(digests.size, runs.length, 'every seed gives a run of its own');
});

test('a run in an infinite loop is stopped with a liveness violation', async (t) => {
  const circle: ReplicaOverrides = {
    replica: (_, owner) => {
      const again = (): void => owner.after(0, again);
      again();
    },
  };
  const { violation } = await simulate(planOf(1, 1, null), { overrides: circle });
  t.match(violation, { kind: 'liveness', rule: 'busy' });
});
