/** Reads with the option `at`, on a real replica. */
import { once } from 'node:events';
import { test } from 'tap';
import { startCluster } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';

test('reads as of a time see that state, and nothing before the first write', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  await kv.put('p/a', 'old');
  // Times in the history are derived from two clocks, so the reads keep a distance from both writes.
  const betweenMs = Date.now() + 300;
  await until(() => Date.now() > betweenMs + 300, 'a later time');
  await kv.put('p/a', 'new');
  await kv.put('p/b', 'new');
  const readAt = async (at: Date | number) => [
    (await kv.get('p/a', { at }))?.text(),
    (await kv.list({ prefix: 'p/', at })).map((entry) => entry.text()),
    (await kv.scan({ prefix: 'p/', reverse: true, at }).next()).value?.text(),
    await kv.count({ prefix: 'p/', at }),
  ];
  t.strictSame(await readAt(new Date(betweenMs)), ['old', ['old'], 'old', 1]);
  t.strictSame(await readAt(Date.now() + 1_000), ['new', ['new', 'new'], 'new', 2]);
  t.strictSame(await readAt(0), [undefined, [], undefined, 0]);

  for (const options of [{ at: new Date(Number.NaN) }, { at: null as never }, { at: 0, revision: 1 }]) {
    await t.rejects(kv.get('p/a', options), { code: 'KVD_BAD_REQUEST' });
    await t.rejects(kv.list(options), { code: 'KVD_BAD_REQUEST' });
  }
  const warned = once(process, 'warning');
  await kv.get('p/a', { revision: (await kv.revisionAt(0)).revision });
  t.match(await warned, [{ message: /pass 'at'/ }]);
  await kv.compact(await kv.revision());
  await t.rejects(kv.count({ at: 0 }), { code: 'KVD_COMPACTED' });
});
