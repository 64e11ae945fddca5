/**
 * kvctl reports how far back the history is retained: in its status, when a query finds nothing, and before a large
 * load.
 */
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import t from 'tap';
import { kvctlBin, runProgram, startCluster } from '../support/cluster.js';

t.test('kvctl reports how far back the history is retained', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  await cluster.leader();
  const kvctl = (...words: string[]) =>
    runProgram(kvctlBin, ['-e', cluster.address(1), '--timeout', '60000', ...words]);
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  await kv.put('gone', '1');
  const { revision } = await kv.delete('gone');
  await kv.put('stays', '1');
  t.match((await kvctl('status')).stdout, 'The history goes back to the first revision.');
  await kv.compact(revision);
  const bound = `The history goes back to revision ${revision + 1}`;
  t.match((await kvctl('status')).stdout, bound);
  t.match((await kvctl('log', 'gone')).stderr, bound);
  t.match((await kvctl('blame', 'gone', '--all')).stderr, bound);

  const file = path.join(t.testdir({}), 'keys.jsonl');
  const lines = Array.from({ length: 300 }, (_, i) =>
    JSON.stringify({ key: `k${i}`, value: 'v'.repeat(1_000) }),
  );
  writeFileSync(file, lines.join('\n'));
  t.notMatch((await kvctl('load', file)).stderr, 'evict');
  await kv.setRetention({ keepRevisions: 100, keepMs: 0 });
  t.match((await kvctl('load', file)).stderr, /keeps 100 revisions.* may evict older changes/);
});
