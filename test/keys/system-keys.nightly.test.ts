/** Erasures, restores, loads and Level leave jobs and locks intact (docs/internals/SYSTEM-KEYS.md), at a follower. */
import path from 'node:path';
import { connect, op } from '@kvd/client';
import { KvdLevel } from '@kvd/level';
import t from 'tap';
import { runCli } from '../../packages/tools/kvctl/src/cli/run-cli.js';
import { Context } from '../../packages/tools/kvctl/src/context.js';
import { Output } from '../../packages/tools/kvctl/src/io/output.js';
import { startDaemonCluster } from '../support/daemon-cluster.js';
import { until } from '../support/kvd-process.js';

t.setTimeout(120_000);

const cluster = await startDaemonCluster(t, { replicas: 2 });
const endpoints = cluster.address((await cluster.leader()) === 1 ? 2 : 1);
const kv = await connect({ endpoints, timeoutMs: 60_000 });
t.teardown(() => kv.close());

/** Returns stdout and stderr. */
async function kvctl(...words: string[]): Promise<string> {
  let text = '';
  const sink = { write: (chunk: string) => (text += chunk) } as unknown as NodeJS.WriteStream;
  const argv = [...words, '--endpoints', endpoints, '--timeout', '60000'];
  await runCli(argv, (args) => new Context(args, undefined, new Output(args.output, sink, sink)));
  return text;
}

async function post(route: string, body: object, headers = {}): Promise<unknown> {
  const request = {
    method: 'POST',
    headers: { 'Kvd-Timeout-Ms': '60000', ...headers },
    body: JSON.stringify(body),
  };
  return (await fetch(`http://${endpoints}/v1/${route}`, request)).json();
}

async function contentOf(prefix: string): Promise<string[]> {
  const lines: string[] = [];
  for await (const entry of kv.scan({ prefix })) lines.push(`${entry.key} ${entry.text()}`);
  return lines;
}

async function historyHas(secret: string): Promise<boolean> {
  return (await (await fetch(`http://${endpoints}/v1/history?prefix=kvd/`)).text()).includes(secret);
}

t.test('erasing a prefix of kvd/ erases only the keys of the user, also when a backup is read', async (t) => {
  await kv.queue('invoices').add(1, { id: 'a' });
  const jobs = await contentOf('kvd/');
  const backup = path.join(t.testdir(), 'kvd.backup');
  for (const prefix of ['k', 'kv', 'kvd']) {
    await Promise.all([kv.put('kvd.', 'x'), kv.put('kvd0', 'x')]);
    if (prefix === 'k') await kvctl('snapshot', 'save', backup);
    t.match(await post('erase', { prefix, dry_run: true }), { wouldErase: 2 });
    t.match(await kv.erase({ prefix }), { erased: 2 });
    t.same(await contentOf(''), jobs);
  }
  await kv.delete({ prefix: 'kvd/' });
  for (const prefix of ['k', 'kvd/']) await kvctl('restore-keys', prefix, '--backup', backup);
  t.same(await contentOf(''), jobs);
});

t.test('a Level database without a prefix neither lists nor clears jobs', async (t) => {
  const jobs = await contentOf('kvd/');
  const db = new KvdLevel({ endpoints });
  t.teardown(() => db.close());
  for (const options of [
    { gte: 'a' },
    { gte: 'a', limit: 3 },
    { gte: 'a', reverse: true, limit: 9 },
    { gte: 'a', lte: 'z' },
  ]) {
    await db.batch(['a', 'y', 'z'].map((key) => ({ type: 'put', key, value: '' })));
    t.same(await db.keys({ limit: 2 }).all(), ['a', 'y']);
    t.same(await db.keys({ reverse: true }).all(), ['z', 'y', 'a']);
    await db.clear(options);
    t.same(await contentOf(''), jobs);
  }
});

t.test('a restore neither brings back a former holder nor removes a current one', async (t) => {
  const former = await connect({ endpoints });
  await former.lock.acquire('deploy');
  await former.election('chief').campaign('former');
  await former.semaphore('pool', 2).acquire();
  await former.group('web').join();
  former.queue('idle').work(() => undefined);
  await until(async () => (await kv.count({ prefix: 'kvd/queue/idle/worker/' })) === 1, 'the worker');
  const lease = await kv.lease.grant({ ttlMs: 60_000 });
  await kv.put(`etcd-lock/${lease.id.toString(16)}`, '', { lease: lease.id });
  const { revision } = await kv.put('limit', '100');
  await former.close();
  // This ends the leases without waiting for their TTLs.
  for await (const entry of kv.scan({ prefix: '' }))
    if (entry.lease !== 0) await kv.lease.revoke(entry.lease);
  const held = await kv.lock.acquire('deploy');
  await until(async () => (await kv.count({ prefix: 'kvd/queue/idle/' })) === 0, 'the end of the worker');
  const expected = await contentOf('');
  t.match(
    await kvctl('restore-keys', 'kvd/', '--revision', `${revision}`),
    /left as they are[^]*0 restored, 0 deleted/,
  );

  const { revision: ifUnchangedSince } = await kv.put('limit', 'oops');
  await kv.queue('invoices').add(2, { id: 'later' });
  t.match(await kv.restore({ prefix: '', revision, ifUnchangedSince }), {
    put: 1,
    deleted: 0,
    system: Number,
  });
  t.match(await post('restore', { prefix: '', revision }), { put: 0, deleted: 0, system: Number });
  t.ok(await kv.queue('invoices').cancel('later'));
  t.same(await contentOf(''), expected);
  await held.release();
});

t.test('a replicated object can be erased only as a whole', async (t) => {
  const refusal = { code: 'KVD_BAD_REQUEST', message: /part of a replicated object/ };
  await t.rejects(kv.erase({ key: 'kvd/object/bank/log/0000000000000001' }, { reason: 'asked' }), refusal);
  await t.rejects(kv.erase({ prefix: 'kvd/object/bank/snapshot/' }), refusal);
  for (const dry_run of [true, false])
    t.match(await post('erase', { journal: 'object/bank', index: 1, dry_run }), refusal);
  await t.resolves(kv.erase({ prefix: 'kvd/object/bank/' }));
});

t.test('erasing a job erases its descendants, and the copy of its result', async (t) => {
  const roots = kv.queue<string>('roots');
  const children = kv.queue<string>('children');
  const workers = [
    roots.workflow(async (job) => {
      const outcome = await job.call('child', children, job.data, { id: job.id }).then(() => 'done', String);
      await job.waitFor('end');
      return outcome;
    }),
    children.workflow(async (job) => `${String(await job.call('leaf', 'leaves', job.data))}-result`),
    kv.queue<string>('leaves').work((job) => job.data),
  ];
  t.teardown(() => Promise.all(workers.map((worker) => worker.close())));
  const erasers = {
    client: (queue: string, id: string) => kv.queue(queue).erase(id),
    http: (queue: string, job: string) => post('erase', { queue, job }, { 'Idempotency-Key': job }),
  };
  const start = async (id: string): Promise<void> => {
    await roots.add(`secret-${id}`, { id });
    await until(async () => (await roots.get(id))?.waits?.end !== undefined, 'the child');
    await until(
      async () => (await kv.get(`kvd/queue/roots/suspended/${id}`)) !== undefined,
      'the suspension',
    );
  };
  await start('unrelated');
  for (const [api, erase] of Object.entries(erasers)) {
    for (const queue of ['roots', 'children']) {
      for (const age of ['current', 'deleted']) {
        const id = `${api}-${queue}-${age}`;
        await start(id);
        if (age === 'deleted')
          for (const each of ['roots', 'children']) await kv.delete(`kvd/queue/${each}/job/${id}`);
        const secret = queue === 'roots' ? `secret-${id}` : `secret-${id}-result`;
        t.ok(await historyHas(secret));
        t.match(await erase(queue, id), { erased: Number });
        t.notOk(await historyHas(secret), id);
      }
    }
  }
  const reused = 'http-roots-deleted';
  await start(reused);
  for (const each of ['roots', 'children']) await kv.delete(`kvd/queue/${each}/job/${reused}`);
  const before = await kv.revision();
  t.match(await erasers.http('roots', reused), { erased: Number });
  t.equal(await kv.revision(), before, 'a retry erases no relative of a new job with the same id');
  t.ok(await historyHas('secret-unrelated-result'));
  await roots.signal('http-children-current', 'end');
  t.match(
    await roots.result('http-children-current'),
    /was canceled/,
    'the parent does not add the child again',
  );
});

t.test('erasing a job erases a retried child, but no later job with its id', async (t) => {
  const parents = kv.queue<string>('retrying');
  const children = kv.queue<string>('retried');
  const workers = [
    parents.workflow(async (job) => {
      await job.call('child', children, job.data, { id: job.id, attempts: 1 }).catch(String);
      await job.waitFor('end');
    }),
    children.work(() => Promise.reject(new Error('no')), { onFailed: () => undefined }),
  ];
  t.teardown(() => Promise.all(workers.map((worker) => worker.close())));
  const erasers = {
    client: (id: string) => parents.erase(id),
    http: (job: string) => post('erase', { queue: parents.name, job }),
  };
  const fates = ['retried', 'reused', 'replaced', 'loaded', 'unlinked'];
  const ids = Object.keys(erasers).flatMap((api) => fates.map((fate) => `${api}-${fate}`));
  for (const id of ids) {
    await parents.add(`patient-${id}`, { id });
    await until(async () => (await parents.get(id))?.waits?.end !== undefined, 'the failure of the child');
  }
  await Promise.all(workers.map((worker) => worker.close()));
  for (const [api, erase] of Object.entries(erasers)) {
    await children.retry(`${api}-retried`);
    t.notMatch(await erase(`${api}-retried`), { childrenUnknown: true });
    t.notOk(await historyHas(`patient-${api}-retried`));

    await children.cancel(`${api}-reused`);
    await children.add('another patient', { id: `${api}-reused` });
    t.notMatch(await erase(`${api}-reused`), { childrenUnknown: true });
    t.match(await children.get(`${api}-reused`), { data: 'another patient' });

    const id = `${api}-replaced`;
    await kv
      .txn()
      .then(op.cancel(children, id), op.enqueue(children, 'another patient', { id }))
      .commit();
    await erase(id);
    t.match(await children.get(id), { data: 'another patient' }, 'a replacement in one transaction');
    await children.retry(`${api}-loaded`);
    await children.retry(`${api}-unlinked`);
    // In the dump of an earlier release, a retried child does not name its parent.
    await kv.delete(`kvd/queue/retried/parent/${api}-unlinked`);
  }

  const prefix = 'kvd/queue/retr';
  const file = path.join(t.testdir({ 'dump.jsonl': await kvctl('dump', prefix) }), 'dump.jsonl');
  await kv.delete({ prefix });
  await kvctl('load', file);
  for (const [api, erase] of Object.entries(erasers)) {
    t.notMatch(await erase(`${api}-loaded`), { childrenUnknown: true });
    t.equal(await children.get(`${api}-loaded`), undefined);
    t.match(
      await erase(`${api}-unlinked`),
      { childrenUnknown: true },
      'a load hides whether it is the same job',
    );
    t.ok(await children.get(`${api}-unlinked`));
  }
});

t.test('a fan-out that exceeds a transaction is loaded, restored and erased whole', async (t) => {
  const prefix = 'kvd/queue/fan';
  const lease = await kv.lease.grant({ ttlMs: 60_000 });
  await kv.put('kvd/queue/fan-out/worker/w', '{"room":1}', { lease: lease.id });
  await kv.queue('fan-out').add(null, { id: 'p' });
  const success = Array.from({ length: 600 }, (_, i) =>
    op.call(
      { queue: 'fan-out', id: 'p', claim: 0, name: `${i}` },
      op.enqueue('fan-in', i, { id: `${999 - i}`, group: 'g' }),
    ),
  );
  await kv.transact({ compares: [], success, failure: [] });
  await lease.revoke();
  const revision = await kv.revision();
  const expected = await contentOf(prefix);
  const file = path.join(t.testdir({ 'dump.jsonl': await kvctl('dump', prefix) }), 'dump.jsonl');
  for (const copy of [() => kvctl('load', file), () => post('restore', { prefix, revision, parts: true })]) {
    await kv.delete({ prefix });
    await copy();
    t.same(await contentOf(prefix), expected);
  }
  t.match(await kv.queue('fan-out').erase('p'), { erased: 1 + 3 * 600 });
  t.equal(await kv.count({ prefix: 'kvd/queue/fan-in/job/', revision }), 0);
});
