/** A follower applies slots in batches only while nothing waits for them, and never for longer than a tick. */
import { test } from 'tap';
import { CountedCluster } from './support/counted-cluster.js';
import { defaultOptions } from './support/default-options.js';

/** Makes one put after the other, and returns the most slots that a follower had learned but not applied. */
function longestBacklog(cluster: CountedCluster): number {
  let longest = 0;
  for (let i = 0; i < 100; i += 1) {
    cluster.put({ commands: 1, keys: 1, valueBytes: 100, inFlight: 1 });
    longest = Math.max(longest, ...cluster.unappliedSlots);
  }
  return longest;
}

test('a follower without clients applies in batches, and catches up when the writes stop', async (t) => {
  const options = await defaultOptions();
  const cluster = await CountedCluster.start(options);
  const backlog = longestBacklog(cluster);
  t.ok(backlog > 1 && backlog < 16, `up to ${backlog} slots wait`);
  cluster.rest(options.tickMs);
  t.same(cluster.unappliedSlots, [0, 0, 0]);
});

test('a follower with a watch applies every slot at once', async (t) => {
  const cluster = await CountedCluster.start(await defaultOptions());
  cluster.watchAtFollowers();
  t.equal(longestBacklog(cluster), 0);
});
