/**
 * Randomized fault injection over many seeds, on 1 to 9 replicas. support/storm.ts injects the faults, and
 * support/oracle.ts is the invariant checker. To repeat one seed:
 *     KVD_TEST_SEED=123 KVD_TEST_RUNS=1 npm test -- packages/log/paxos/test/random.test.ts
 */
import { test } from 'tap';
import { runStorm, weatherOf } from './support/storm.js';
import { scaled } from '../../../../test/support/scale.js';
import { testSeeds } from '../../../../test/support/random.js';

const SEEDS = scaled(180, 360);
const seeds = testSeeds(SEEDS);

for (const size of [1, 2, 3, 4, 5, 6, 7, 8, 9]) {
  const mine = seeds.filter((seed) => weatherOf(seed).size === size);
  if (mine.length === 0) continue;
  test(`${size} ${size === 1 ? 'replica' : 'replicas'} under random faults: safety holds throughout, and progress resumes afterward`, async (t) => {
    let slots = 0;
    let reads = 0;
    for (const seed of mine) {
      try {
        const report = runStorm(seed);
        slots += report.slots;
        reads += report.reads;
      } catch (error) {
        t.fail(`seed ${seed}: ${(error as Error).message}`, {
          stack: (error as Error).stack ?? '',
          found: weatherOf(seed),
        });
      }
    }
    t.comment(`${mine.length} seeds, ${slots} slots chosen, ${reads} reads confirmed`);
    if (seeds.length >= SEEDS)
      t.ok(slots > mine.length * 5, 'a storm in which nothing happens proves nothing');
  });
}

test('the same seed gives the same run', async (t) => {
  const [first, second] = [runStorm(5), runStorm(5)];
  t.equal(first.calmTicks, second.calmTicks);
  t.same(
    first.cluster.replicas.map(({ disk, applied }) => [disk.writeNumber, disk.promised, applied]),
    second.cluster.replicas.map(({ disk, applied }) => [disk.writeNumber, disk.promised, applied]),
  );
});

for (const size of [1, 2, 3, 4, 5, 6, 7, 8, 9]) {
  test(`${size} ${size === 1 ? 'replica' : 'replicas'} without faults: steady progress with few elections`, async (t) => {
    const calm = {
      loss: 0,
      doubling: 0,
      delay: 0,
      reorder: false,
      slowDisk: 0,
      crash: 0,
      roleKill: 0,
      partition: 0,
    };
    const weather = {
      ...weatherOf(1),
      ...calm,
      size,
      alpha: 8,
      wipe: 0,
      reconfigure: 'never',
      truncate: 0,
      campaign: 0,
    } as const;
    const { slots, reads, cluster } = runStorm(size, weather);
    t.ok(slots > 60, `${slots} slots`);
    t.ok(reads > 20, `${reads} reads`);
    t.ok(Math.max(...cluster.replicas.map(({ disk }) => disk.promised.counter)) < 8, 'one leader, or a few');
  });
}
