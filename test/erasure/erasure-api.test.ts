/** Erasure as users reach it: through the client, HTTP and kvctl, at a follower (docs/guide/PERSONAL-DATA.md). */
import { connect, type KvdError } from '@kvd/client';
import { readErasure } from '@kvd/store-protocol';
import t from 'tap';
import { runCli } from '../../packages/tools/kvctl/src/cli/run-cli.js';
import { Context } from '../../packages/tools/kvctl/src/context.js';
import { exitCodeOf } from '../../packages/tools/kvctl/src/errors.js';
import { Output } from '../../packages/tools/kvctl/src/io/output.js';
import { startDaemonCluster } from '../support/daemon-cluster.js';
import { until } from '../support/kvd-process.js';

const cluster = await startDaemonCluster(t, { replicas: 3 });
const leader = await cluster.leader();
const [follower = 0, otherFollower = 0] = cluster.ids.filter((id) => id !== leader);
const address = cluster.address(follower);
const kv = await connect({ endpoints: address, timeoutMs: 60_000 });
t.teardown(() => kv.close());

/** Runs kvctl in this process. `text` has both stdout and stderr. */
async function kvctl(...words: string[]): Promise<{ exitCode: number; text: string }> {
  let text = '';
  const write = (chunk: string): string => (text += chunk);
  const sink = { write } as unknown as NodeJS.WriteStream;
  const exitCode = await runCli(
    [...words, '--endpoints', address, '--timeout', '60000'],
    (args) => new Context(args, undefined, new Output(args.output, sink, sink)),
  ).catch((error: Error) => {
    write(error.message);
    return exitCodeOf(error);
  });
  return { exitCode, text };
}

async function http(path: string, body?: object, headers = {}): Promise<{ status: number; text: string }> {
  const response = await fetch(`http://${address}/v1/${path}`, {
    headers: { 'Kvd-Timeout-Ms': '60000', ...headers },
    ...(body && { method: 'POST', body: JSON.stringify(body) }),
  });
  return { status: response.status, text: await response.text() };
}

t.test('wait resolves when every member has purged', async (t) => {
  await kv.put('patient/18', 'secret');
  const { id } = await kv.erase({ key: 'patient/18' }, { wait: true, timeoutMs: 120_000 });
  const { erasures, members } = await kv.erasures();
  t.type(erasures[0]?.completedMs, 'number');
  t.same(
    members.map(({ purgedThrough }) => purgedThrough),
    [id, id, id],
  );
  t.match(await kvctl('erasures'), {
    text: /key patient\/18, 1 key[^]*purged: +replicas 1, 2, 3\n +complete: 2/,
  });
  await t.rejects(kv.waitForPurge(id + 1), { code: 'KVD_NOT_FOUND' });
});

t.test('a target or option that could erase the wrong keys is rejected', async (t) => {
  const before = await kv.revision();
  const targets = [
    { prefix: '' },
    { key: '' },
    {},
    'a',
    null,
    { key: 'a', prefix: 'a' },
    { prefix: 'a', to: 'b' },
  ];
  for (const target of targets)
    await t.rejects(kv.erase(target as never), { code: 'KVD_BAD_REQUEST' }, JSON.stringify(target));
  for (const options of [{ dry_run: true }, { wait: 5 }, { wait: true, timeoutMs: 0 }])
    await t.rejects(kv.erase({ key: 'a' }, options as never), { code: 'KVD_BAD_REQUEST' });
  await t.rejects(kv.journal('j').erase(0), { code: 'KVD_BAD_REQUEST' });
  await t.rejects(kv.queue('q').erase(undefined as never), { code: 'KVD_BAD_REQUEST' });
  const bodies = [{ prefix: '' }, {}, { key: 'a', prefix: 'a' }, { queue: 'q' }, { journal: 'j', index: 0 }];
  for (const body of [
    ...bodies,
    { key: 'a', dryRun: true },
    { key: 'a', dry_run: null },
    { key: 'a', reason: 1 },
  ])
    t.match(await http('erase', body), { status: 400 }, JSON.stringify(body));
  t.match(await http('erase', { key: 'a', reason: 'one' }, { 'Kvd-Reason': 'two' }), { status: 400 });
  for (const words of [[], ['--prefix', ''], ['a', '--prefix', 'a'], ['a', '--dry-run', '--wait', '1']])
    t.match(await kvctl('erase', ...words), { exitCode: 2 }, words.join(' '));
  t.match(await kvctl('erase', '--prefix', 'a/', '--prefix=b/'), { exitCode: 2, text: /only once/ });
  t.equal(await kv.revision(), before, 'nothing was erased');
});

t.test('kvctl points out a prefix that was given as a key', async (t) => {
  await kv.put('forgot/1', 'secret');
  t.match(await kvctl('erase', 'forgot/'), { exitCode: 0, text: /erased 0 keys[^]*use --prefix/ });
  t.notMatch((await kvctl('erase', '--prefix', 'forgot/')).text, 'use --prefix');
});

t.test(
  'a dry run counts the keys and changes nothing, and a mirror drops them after the real run',
  async (t) => {
    await Promise.all(['m/1', 'm/2', 'm0'].map((key) => kv.put(key, 'secret')));
    const mirror = await kv.mirror({ prefix: 'm' });
    const before = await kv.revision();
    t.match(await kvctl('erase', '--prefix', 'm/', '--dry-run'), {
      exitCode: 0,
      text: /^would erase 2 keys/,
    });
    t.equal(await kv.revision(), before);
    t.match(await kvctl('erase', '--prefix', 'm/'), { exitCode: 0, text: /erased 2 keys/ });
    await until(() => mirror.get('m/1') === undefined, 'the mirror to drop the key');
    t.equal(mirror.get('m/2'), undefined);
    t.equal(mirror.get('m0')?.text(), 'secret');
    t.notMatch((await http(`search?text=secret&prefix=m/&revision=${before}`)).text, 'm/1');
    t.notMatch((await http('history?prefix=m/')).text, 'secret');
  },
);

t.test('a repeated HTTP request erases once, and the export of a binary key can be read back', async (t) => {
  const key = Buffer.from([0xff, 0]);
  const send = () =>
    http('erase', { keyBase64: key.toString('base64'), reason: 'asked' }, { 'Idempotency-Key': 'e' });
  await kv.put(key, 'old');
  const first = await send();
  await kv.put(key, 'new');
  t.same(await send(), first);
  t.equal((await kv.get(key))?.text(), 'new');
  const { id } = JSON.parse(first.text) as { id: number };
  t.match(await kv.outcome({ idempotencyKey: 'e' }), { result: { type: 'erased', id, erased: 1 } });

  const { cluster: clusterId, erasures } = await kv.erasures({ after: id - 1 });
  t.match(erasures, [{ id, reason: 'asked' }]);
  const exported = (await kvctl('erasures', '-o', 'json')).text.trim().split('\n');
  for (const line of [exported[id - 1] ?? '', (await http(`erasures?after=${id - 1}`)).text])
    t.has(readErasure(JSON.parse(line)), {
      id,
      target: { type: 'key', key },
      reason: 'asked',
      cluster: clusterId,
    });
  t.match((await http('erasures?limit=1')).text, /^\{"id":1,.*"purged":\[1,2,3\],"pending":\[\]\}\n$/);
});

t.test('a restore neither brings back an erased key nor deletes one that was written again', async (t) => {
  await Promise.all(['r/gone', 'r/again', 'r/kept'].map((key) => kv.put(key, 'old')));
  const revision = await kv.revision();
  await kv.erase({ key: 'r/gone' });
  await kv.delete('r/again');
  await kv.erase({ key: 'r/again' });
  await Promise.all(['r/again', 'r/kept', 'r/later'].map((key) => kv.put(key, 'new')));
  t.match(
    (await http('restore', { prefix: 'r/', revision, plan: true })).text,
    '"deleted":1,"same":0,"erased":1',
  );
  t.match(
    (await kvctl('restore-keys', 'r/', '--revision', String(revision))).text,
    /1 deleted.* 1 left as they are/,
  );
  t.same(
    (await kv.list({ prefix: 'r/' })).map((entry) => `${entry.key}=${entry.text()}`),
    ['r/again=new', 'r/kept=old'],
  );
});

t.test('erasing a running job cancels it, and the job does not count as completed', async (t) => {
  const queue = kv.queue('letters');
  const { id } = await queue.add('secret', { id: 'a/1' });
  let signal: AbortSignal | undefined;
  const worker = queue.work(async (job) => {
    await job.step('draft', () => 'secret');
    signal = job.signal;
    await until(() => job.signal.aborted, 'the job to be canceled');
  });
  await until(() => signal !== undefined, 'the step to be stored');
  t.match(await kvctl('queue', 'erase', 'letters', id, '--dry-run'), { text: /^would erase 2 keys/ });
  t.match(await kvctl('queue', 'erase', 'letters', id), { text: /erased 2 keys/ });
  await until(() => signal?.aborted === true, 'the signal to fire');
  await t.rejects(queue.result(id), { code: 'KVD_NOT_FOUND' });
  await worker.close();
  t.notMatch((await http('history?prefix=kvd/queue/letters/')).text, 'secret');
});

t.test('a restore does not mistake a key that has expired for an erased one', async (t) => {
  const { revision } = await kv.put('x/code', 'old', { ttlMs: 1 });
  for await (const { type } of kv.watch({ key: 'x/code', fromRevision: revision }))
    if (type === 'delete') break;
  await kv.put('x/code', 'new');
  t.notMatch((await http('restore', { prefix: 'x/', revision, plan: true })).text, '"erased"');
  t.match(await kv.restore({ prefix: 'x/', revision }), { deleted: 1, erased: undefined });
});

t.test('erasing a job says when compaction may have hidden its children', async (t) => {
  const [parents, children] = [kv.queue('parents'), kv.queue('kept', { keepMs: 3_600_000 })];
  const workers = [
    parents.workflow((job) => job.call('child', children, 'secret', { id: job.id }).then(() => undefined)),
    children.work(() => 'secret'),
  ];
  t.teardown(() => Promise.all(workers.map((worker) => worker.close())));
  const run = async (id: string): Promise<void> => {
    await parents.add(null, { id, keepMs: 0 });
    await until(async () => (await parents.get(id)) === undefined, `the end of ${id}`);
  };
  const erasers = {
    client: (id: string) => parents.erase(id),
    http: async (id: string) => JSON.parse((await http('erase', { queue: 'parents', job: id })).text),
    kvctl: async (id: string) =>
      JSON.parse(/\{.*\}/.exec((await kvctl('queue', 'erase', 'parents', id, '-o', 'json')).text)?.[0] ?? ''),
  };
  for (const [way, erase] of Object.entries(erasers)) {
    await run(way);
    t.equal((await erase(way)).childrenUnknown, undefined, `${way} searches the whole history`);
    t.equal(await children.get(way), undefined, 'and erases the child');
    await run(way);
  }
  await kv.compact(await kv.revision());
  await parents.add(null, { id: 'client', delayMs: 3_600_000 });
  for (const [way, erase] of Object.entries(erasers))
    t.equal((await erase(way)).childrenUnknown, true, `${way} reports it, also if the id is in use again`);
  t.match((await kvctl('queue', 'erase', 'parents', 'kvctl')).text, /child jobs/);
});

t.test('readers skip an erased journal entry', async (t) => {
  await kv.journal('visits').appendAll(['a', 'secret', 'c']);
  t.match(await kvctl('journal', 'erase', 'visits', '2', '--dry-run'), { text: /^would erase 1 key / });
  t.match(await kvctl('journal', 'erase', 'visits', '2'), { exitCode: 0 });
  t.equal((await kvctl('journal', 'read', 'visits')).text, '1\ta\n3\tc\n');
});

t.test('a wait that times out says that the erasure was applied, and who is outstanding', async (t) => {
  await cluster.stop(otherFollower);
  const outstanding = new RegExp(`erasure \\d+ was applied.*replica ${otherFollower}: `);
  // On a busy machine, a short timeout may end before the erasure or the first report.
  let error: KvdError | undefined;
  for (let timeoutMs = 300; !outstanding.test(error?.message ?? '') && timeoutMs < 30_000; timeoutMs *= 3)
    error = await kv.erase({ key: 'w' }, { wait: true, timeoutMs }).then(
      () => undefined,
      (caught: KvdError) => caught,
    );
  t.match(error, { code: 'KVD_TIMEOUT', message: outstanding, outcome: 'unknown', erasureId: Number });
  t.match(await kvctl('erase', 'w', '--wait', '0.1'), { exitCode: 1, text: /erasure \d+ was applied, but/ });
  t.match((await kvctl('erasures')).text, new RegExp(`pending: +replica ${otherFollower}: `));
});
