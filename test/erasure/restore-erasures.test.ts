/** Backups of a real cluster, taken before and after an erasure, and `restore-keys` from the older one. */
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'tap';
import { jsonLines, kvctlBin, runProgram, startCluster } from '../support/cluster.js';

test('restore-keys brings back no erased value, and keeps what was written after the erasure', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const directory = t.testdir({});
  const [backup, list] = [path.join(directory, 'kvd.backup'), path.join(directory, 'erasures.jsonl')];
  const kvctl = async (...words: readonly string[]) => {
    const ran = await runProgram(kvctlBin, ['-e', cluster.address(1), '-o', 'json', ...words]);
    t.equal(ran.code, 0, ran.stderr);
    return ran;
  };
  const download = async (query: string): Promise<Buffer> =>
    Buffer.from(await (await fetch(`http://${cluster.address(1)}/v1/snapshot${query}`)).arrayBuffer());

  for (const key of ['p/17/a', 'p/17/b']) await kv.put(key, 'SECRET');
  await kv.put('p/18', 'old');
  writeFileSync(backup, await download(''));
  t.ok(readFileSync(backup).includes('SECRET'));
  await kv.erase({ prefix: 'p/17/' });
  t.match(
    await download('?consistency=stale').then((bytes) => [bytes.includes('old'), bytes.includes('SECRET')]),
    [true, false],
  );
  await kv.put('p/17/b', 'new');
  await kv.put('p/18', 'mistake');

  writeFileSync(list, (await kvctl('erasures')).stdout);
  t.match(jsonLines(await kvctl('snapshot', 'status', backup, '--erasures', list)), [{ missingErasures: 1 }]);
  for (const options of [[], ['--erasures', list]])
    t.match(jsonLines(await kvctl('restore-keys', 'p/', '--backup', backup, ...options)), [{ erased: 2 }]);
  const content: string[] = [];
  for await (const entry of kv.scan({ prefix: 'p/' })) content.push(`${entry.key}=${entry.text()}`);
  t.same(content, ['p/17/b=new', 'p/18=old']);

  const peers = ['--data', path.join(directory, 'erased'), '--peers', '1=127.0.0.1:1'];
  t.match(jsonLines(await kvctl('snapshot', 'restore', backup, '--erasures', list, ...peers)), [
    { keys: 1, erasures: { applied: 1, erasedKeys: 2 } },
  ]);
});
