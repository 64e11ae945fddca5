/** No restore brings an erased value back without saying so, whatever its route, token or timing. */
import { op, restoreWith } from '@kvd/client';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import t from 'tap';
import { jsonLines, kvctlBin, runProgram, startCluster } from '../support/cluster.js';

const cluster = await startCluster({ replicas: 3 });
const kv = await cluster.connect();
t.teardown(async () => {
  await kv.close();
  await cluster.close();
});
const directory = t.testdir({});
const file = (name: string): string => path.join(directory, name);
const kvctlAt = (id: number, ...words: string[]) =>
  runProgram(kvctlBin, ['-e', cluster.address(id), '-o', 'json', ...words]);
const kvctl = (...words: string[]) => kvctlAt(1, ...words);

for (const key of ['p/erased', 'p/kept', 'forgotten']) await kv.put(key, 'old');
await kvctl('snapshot', 'save', file('backup'));
writeFileSync(file('dump'), (await kvctl('dump', 'p/')).stdout);
// They are sent together, so that one purge round completes both.
await Promise.all(['forgotten', 'absent'].map((key) => kv.erase({ key }, { wait: true })));

await t.test('a deleted key that is erased after the restore has read it stays erased', async (t) => {
  const keys = Array.from({ length: 1_025 }, (_, i) => `race/${10_000 + i}`);
  const last = keys.pop() as string;
  await kv.transact({ compares: [], success: keys.map((key) => op.put(key, 'old')), failure: [] });
  const { revision } = await kv.put(last, 'old');
  await kv.deleteRange({ prefix: 'race/' });
  let hasErased = false;
  const onPart = async (): Promise<void> => {
    if (!hasErased) await kv.erase({ key: last });
    hasErased = true;
  };
  await t.rejects(restoreWith(kv, { prefix: 'race/', revision, inParts: true }, { onPart }), {
    code: 'KVD_CONDITION_FALSE',
    message: /erased/,
  });
  t.equal(await kv.get(last), undefined);
});

await t.test('load leaves erased keys out, unless it is told to include them', async (t) => {
  await kv.erase({ key: 'p/erased' });
  t.match(jsonLines(await kvctl('load', file('dump'), '--skip-erased')), [
    { loaded: 1, leftOut: 1, erased: 1 },
  ]);
  t.equal(await kv.get('p/erased'), undefined);
  t.match(jsonLines(await kvctl('load', file('dump'), '--include-erased')), [{ loaded: 2 }]);
  await kv.deleteRange({ prefix: 'p/' });
});

await t.test('--save keeps what --forget-before removes, and a restore then asks for the file', async (t) => {
  await kv.compact(await kv.revision());
  const before = new Date((await kv.erasures()).erasures[2]?.wallMs ?? 0).toISOString();
  const save = ['erasures', '--save', file('list')];
  t.match(jsonLines(await kvctl(...save, '--forget-before', before)), [{ erasures: 4, forgotten: Number }]);
  t.match(jsonLines(await kvctl(...save)), [{ erasures: 4, added: 0 }]);
  const restore = ['restore-keys', 'forgotten', '--backup', file('backup'), '--dry-run'];
  t.match((await kvctl(...restore)).stderr, /warning: no list/);
  t.match(jsonLines(await kvctl(...restore, '--erasures', file('list'))), [{ put: 0, erased: 1 }]);
  t.match((await kvctl('erasures', '--save', file('dump'))).stderr, /nothing was done/);
});

await t.test('a restore of a whole cluster warns if its list is absent or empty, or has a gap', async (t) => {
  writeFileSync(file('empty'), '');
  writeFileSync(file('gap'), readFileSync(file('list'), 'utf8').replace(/\n.*/, ''));
  const messages = { '': /warning: no list/, empty: /warning: .*empty/, gap: /warning: .*erasure 2/ };
  for (const [name, stderr] of Object.entries(messages)) {
    const list = name === '' ? [] : ['--erasures', file(name)];
    const target = ['--data', file(`new-${name}`), '--peers', '1=127.0.0.1:1'];
    t.match(await kvctl('snapshot', 'restore', file('backup'), ...list, ...target), { code: 0, stderr });
  }
});

await t.test('a token that sees no erasure can neither undo one nor save the list', async (t) => {
  const created = await runProgram(kvctlBin, [
    '-e',
    cluster.address(1),
    'token',
    'create',
    'app',
    '--write',
    'p/',
    '--erase',
    'x/',
  ]);
  writeFileSync(file('token'), created.stdout, { mode: 0o600 });
  await kvctl('auth', 'enable');
  const token = ['--token-file', file('token')];
  // At least one of the two is a follower.
  for (const id of [1, 2])
    t.match(jsonLines(await kvctlAt(id, ...token, 'restore-keys', 'p/', '--backup', file('backup'))), [
      { put: id === 1 ? 1 : 0, erased: 1 },
    ]);
  const saved = readFileSync(file('list'), 'utf8');
  t.match((await kvctl(...token, 'erasures', '--save', file('list'))).stderr, /may not see all/);
  t.equal(readFileSync(file('list'), 'utf8'), saved);
});
