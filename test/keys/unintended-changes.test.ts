/** No interface deletes, revives or changes data that the caller has not asked it to. */
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { op } from '@kvd/client';
import t from 'tap';
import { jsonLines, kvctlBin, runProgram, startCluster } from '../support/cluster.js';
import { releasedProgram } from '../support/released.js';

const cluster = await startCluster({ replicas: 1 });
const kv = await cluster.connect();
t.teardown(async () => {
  await kv.close();
  await cluster.close();
});
const directory = t.testdir({});
const kvctl = (...words: string[]) =>
  runProgram(kvctlBin, ['-e', cluster.address(1), '-o', 'json', ...words]);
const http = async (method: string, route: string): Promise<unknown> =>
  (await fetch(`http://${cluster.address(1)}/v1/${route}`, { method })).json();

const REFUSED = { code: 'KVD_BAD_REQUEST' };
const CONDITION_FALSE = { code: 'KVD_CONDITION_FALSE' };

t.test('a read at revision 0 never returns a later state', async (t) => {
  const revision = await kv.revision();
  t.equal(revision, 0);
  t.strictSame(await kv.list({ revision }), []);
  await kv.put('first', '1');
  await t.rejects(kv.get('first', { revision }), REFUSED);
  await t.rejects(kv.list({ revision }), REFUSED);
  await t.rejects(kv.count({ revision }), REFUSED);
  await kv.delete('first');
});

t.test('a watch from revision 0 is refused, instead of skipping all earlier changes', async (t) => {
  await kv.put('earlier', '1');
  t.throws(() => kv.watch({ key: 'earlier', fromRevision: 0 }), REFUSED);
  for await (const event of kv.watch({ key: 'earlier', fromRevision: 1 })) {
    t.equal(event.text(), '1');
    break;
  }
  await kv.delete('earlier');
});

t.test('a range deletion spares kvd/, unless it lies inside it', async (t) => {
  await kv.queue('mails').add('hello');
  await kv.journal('audit').append('paid');
  const system = await kv.count({ prefix: 'kvd/' });
  const inPages = async (): Promise<unknown> => {
    for (;;) if (!((await http('DELETE', 'kv?prefix=k&limit=1')) as { more: boolean }).more) return;
  };
  const deletions = {
    prefix: () => kv.delete({ prefix: 'k' }),
    everything: () => kv.delete({ prefix: '' }, { inParts: true }),
    range: () => kv.deleteRange({ from: 'a', to: 'n' }),
    halves: async () => [await kv.deleteRange({ to: 'kvd/r' }), await kv.deleteRange({ from: 'kvd/a' })],
    transaction: () => kv.txn().then(op.deletePrefix('k')).commit(),
    http: () => http('DELETE', 'kv?prefix=k'),
    inPages,
    kvctl: () => kvctl('del', '--prefix', 'k'),
  };
  for (const [name, remove] of Object.entries(deletions)) {
    for (const key of ['k1', 'kvd', 'kvd0', 'kz']) await kv.put(key, 'mine');
    await remove();
    t.strictSame([await kv.count({ prefix: 'kvd/' }), await kv.count()], [system, system], name);
  }
  t.match((await kvctl('del', '--prefix', 'kvd')).stderr, /below kvd\/ .* were spared/);
  t.equal((await kvctl('del', '--prefix', 'kvd/none')).stderr, '');
  t.match(await kv.delete({ prefix: 'kvd/' }), { deleted: system });
});

t.test(
  'the client spares kvd/ also in a cluster below the minimum version, which it cannot recognize',
  async (t) => {
    const old = await startCluster({ replicas: 1, programOf: () => releasedProgram('0.9.0').kvd });
    const kv = await old.connect();
    t.teardown(async () => {
      await kv.close();
      await old.close();
    });
    await kv.journal('events').append('hello');
    const system = await kv.count({ prefix: 'kvd/' });
    const fill = () => Promise.all(['a', 'k1', 'kz'].map((key) => kv.put(key, 'mine')));
    await fill();
    t.match(await kv.delete({ prefix: 'k' }), { deleted: 2 });
    await fill();
    t.match(await kv.deleteRange({ to: 'kvd/z' }, { inParts: true }), { deleted: 2 });
    await fill();
    const { results } = await kv.txn().then(op.deletePrefix('k'), op.delete('a')).commit();
    t.strictSame(results, [
      { type: 'deleted', deleted: 2 },
      { type: 'deleted', deleted: 1 },
    ]);
    t.strictSame([await kv.count({ prefix: 'kvd/' }), await kv.count()], [system, system]);
  },
);

t.test('no part of a large deletion falls into kvd/', async (t) => {
  await Promise.all(Array.from({ length: 3 }, (_, i) => kv.journal('parts').append(`${i}`)));
  const value = Buffer.alloc(1_000_000);
  for (let i = 0; i < 68; i += 1) await kv.put(`${i % 2 === 0 ? 'k' : 'kz'}${i}`, value);
  t.match(
    await http('DELETE', 'kv?prefix=k'),
    { code: 'KVD_TOO_LARGE' },
    'both sides count toward one limit',
  );
  // The client sends each side as a deletion of its own.
  for (let i = 68; i < 102; i += 1) await kv.put(`k${i}`, value);
  await t.rejects(kv.delete({ prefix: 'k' }), { code: 'KVD_TOO_LARGE' });
  t.match(await kv.delete({ prefix: 'k' }, { inParts: true }), { deleted: 102 });
  t.match(await kv.journal('parts').bounds(), { first: 1, last: 3 });
});

t.test('an explicit undefined lifts no condition and no bound', async (t) => {
  const missing = undefined as never;
  await kv.put('flags', 'a', { ifRevision: undefined });
  await t.rejects(kv.put('flags', 'b', { ifRevision: undefined }), CONDITION_FALSE);
  await t.rejects(kv.delete('flags', { ifRevision: undefined }), CONDITION_FALSE);
  await t.rejects(kv.delete({ prefix: 'flags' }, { ifRevision: undefined }), REFUSED);
  await t.rejects(kv.deleteRange({ from: 'f', to: missing }), REFUSED);
  await t.rejects(kv.restore({ key: 'flags', revision: 1, ifUnchangedSince: missing }), REFUSED);
  t.match(await http('DELETE', 'kv?prefix=f&limit=0'), REFUSED);
  t.equal((await kv.get('flags'))?.text(), 'a');

  const journal = kv.journal('events');
  await journal.append('first', { ifLast: undefined });
  await t.rejects(journal.append('also first', { ifLast: undefined }), CONDITION_FALSE);
  await t.rejects(kv.queue('mails').clear({ state: missing }), REFUSED);
  t.throws(() => op.complete('mails', 'a', { claim: undefined }), REFUSED);
});

t.test('data with fields that JSON would drop is refused', async (t) => {
  class Rows extends Array<number> {}
  for (const data of [{ [Symbol('tag')]: 1 }, /(?<n>1)/.exec('1'), { rows: Rows.of(1) }])
    await t.rejects(kv.queue('values').add(data), REFUSED);
});

t.test('a replicated object refuses another command with a known id', async (t) => {
  const counter = await kv.replicate('counter', {
    version: 1,
    initial: () => ({ sum: 0 }),
    apply: (state, amount: number) => (state.sum += amount),
  });
  t.teardown(() => counter.close());
  t.equal(await counter.do(1, { id: 'a' }), 1);
  await t.rejects(counter.do(2, { id: 'a' }), { code: 'KVD_IDEMPOTENCY_CONFLICT' });
  t.equal(await counter.do(1, { id: 'a' }), 1);
});

t.test('a restore makes no leased key permanent', async (t) => {
  const lease = await kv.lease.grant({ ttlMs: 600_000 });
  for (const key of ['ended', 'detached', 'registered'])
    await kv.put(`app/${key}`, 'old', { lease: lease.id });
  const revision = await kv.revision();
  await kv.put('app/detached', 'new');
  await lease.revoke();
  const next = await kv.lease.grant({ ttlMs: 600_000 });
  await kv.put('app/registered', 'new', { lease: next.id });
  t.match(await kv.restore({ prefix: 'app/', revision }), { put: 1, deleted: 0, withoutLease: 2 });
  t.strictSame(
    (await kv.list({ prefix: 'app/' })).map((entry) => [entry.key, entry.text(), entry.lease]),
    [
      ['app/detached', 'old', 0],
      ['app/registered', 'new', next.id],
    ],
  );
});

t.test('a load skips erased keys, unless it is told to include them', async (t) => {
  for (const id of [17, 18]) await kv.put(`patient/${id}`, 'name');
  const file = path.join(directory, 'dump.jsonl');
  writeFileSync(file, (await kvctl('dump', 'patient/')).stdout);
  await kv.erase({ key: 'patient/17' });
  const skipped = await kvctl('load', file);
  t.match(jsonLines(skipped), [{ loaded: 1, erased: 1 }]);
  t.match(skipped.stderr, /patient\/17.*--include-erased/);
  t.equal(await kv.get('patient/17'), undefined);
  t.match(jsonLines(await kvctl('load', file, '--include-erased')), [{ loaded: 2 }]);
});

t.test('a load under a prefix skips the entries of a dump whose original key is erased', async (t) => {
  for (const id of [17, 18]) await kv.put(`guest/${id}`, 'name');
  const dump = (await kvctl('dump', 'guest/')).stdout;
  await kv.erase({ prefix: 'guest/17' });
  const load = async (name: string, text: string, ...options: string[]): Promise<string[]> => {
    writeFileSync(path.join(directory, name), text);
    await kvctl('load', path.join(directory, name), '--under', name, ...options);
    return (await kv.list({ prefix: `${name}/` })).map(({ key }) => key.slice(name.length));
  };
  t.strictSame(await load('lines.jsonl', dump), ['/guest/18']);
  t.strictSame(await load('array.json', `[${dump.trim().split('\n').join()}]`), ['/guest/18']);
  t.strictSame(await load('all.jsonl', dump, '--include-erased'), ['/guest/17', '/guest/18']);
  t.strictSame(await load('settings.json', '{"guest":{"17":"x"}}'), ['/guest/17'], 'settings are no dump');
});

t.test('a job id that is not a string is refused as such', async (t) => {
  await t.rejects(kv.queue('values').add(1, { id: 17 as never }), {
    message: /must be a string, not number/,
  });
});

t.test('the restore of a backup with tokens says that revoked ones are valid again', async (t) => {
  const restore = async (name: string, ...options: string[]): Promise<string> => {
    const backup = path.join(directory, `${name}.backup`);
    await kvctl('snapshot', 'save', backup, ...options);
    const target = ['--data', path.join(directory, name), '--peers', `1=${cluster.address(1)}`];
    const { code, stderr } = await runProgram(kvctlBin, ['snapshot', 'restore', backup, ...target]);
    t.equal(code, 0);
    return stderr;
  };
  t.notMatch(await restore('open'), /revoked/);
  const [{ token }] = jsonLines(await kvctl('auth', 'enable')) as unknown as [{ token: string }];
  const tokenFile = path.join(directory, 'token');
  writeFileSync(tokenFile, token);
  t.match(await restore('closed', '--token-file', tokenFile), /revoked since then is valid again/);
});
