/**
 * Eight clients write while replicas are killed. No acknowledged write is lost or applied
 * twice.
 */
import { test } from 'tap';
import { startCluster } from '../support/cluster.js';
import { pick, seededRandom, testSeed } from '../support/random.js';
import { assertNothingLost, letRun, Writers } from '../support/writers.js';
import { scaled } from '../support/scale.js';

const CRASHING_MS = scaled(60_000, 120_000);
const PAUSE_MS = 80;

test('no write is lost while any two of five replicas are killed and restarted', async (t) => {
  const seed = testSeed();
  t.comment(`KVD_TEST_SEED=${seed}`);
  const random = seededRandom(seed);
  const cluster = await startCluster({ replicas: 5 });
  t.teardown(() => cluster.close());
  const writers = new Writers(cluster, 8, PAUSE_MS);
  const endMs = performance.now() + CRASHING_MS;
  let crashes = 0;
  while (performance.now() < endMs) {
    const two = pick(random, cluster.ids, 2);
    await Promise.all(two.map((id) => cluster.kill(id)));
    crashes += 2;
    await letRun(200 + random() * 1_500);
    await Promise.all(two.map((id) => cluster.restart(id)));
    await letRun(random() * 1_500);
  }
  await assertNothingLost(t, cluster, writers);
  t.same(writers.errors, [], 'no writer saw an error');
  t.ok(
    writers.acknowledgedAt.length > scaled(500, 1_000),
    `${writers.acknowledgedAt.length} writes through ${crashes} crashes`,
  );
});
