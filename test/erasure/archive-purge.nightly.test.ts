/** An erasure costs an archive no recovery points, even if the archiver is offline at that moment. Real processes. */
import { test } from 'tap';
import { Archiver, restored } from '../backup/support/archiver.js';
import { kvctlBin, runProgram, startCluster } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';
import { findMarkers } from './support/file-search.js';

const SECRET = 'marker:5f3a9c';

test('the replicas wait for an absent archiver, and its purge keeps the other keys and jobs', async (t) => {
  const cluster = await startCluster({ replicas: 1, flags: ['--alpha', '16'] });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect(cluster.address(1));
  t.teardown(() => kv.close());
  const archiver = new Archiver(t, cluster.endpoints);
  const { revision: first } = await kv.put('data/patient', SECRET);
  archiver.start();
  await archiver.until(first);
  await archiver.end('SIGKILL');

  await kv.queue('letters').add(SECRET, { id: 'erased', group: 'a' });
  await kv.queue('letters').add('kept', { id: 'kept', group: 'a' });
  const { index } = await kv.journal('visits').append(SECRET);
  const { revision } = await kv.put('data/total', '1250');
  await kv.delete('data/total');
  await kv.queue('letters').erase('erased');
  await kv.journal('visits').erase(index);
  const { id } = await kv.erase({ key: 'data/patient' });
  await until(
    async () => /archiver/.test(JSON.stringify(await kv.erasures())),
    'the purge to wait for the archiver',
  );

  archiver.start('--purge-within', '7d');
  await kv.waitForPurge(id);
  await archiver.end('SIGTERM');
  t.match(await archiver.status(), { purgeOutstanding: true, gaps: { length: 0 } });
  t.equal(archiver.events('base').length, 1, 'the purge is not due yet');

  archiver.start('--purge-within', '1s');
  await until(
    async () => archiver.events('purged').length > 0,
    'the purge',
    () => archiver.stdout + archiver.stderr,
  );
  await archiver.end('SIGTERM');
  t.same(findMarkers(archiver.directory, [SECRET]), []);
  t.match(await archiver.kvctl('check'), { code: 0, stdout: /"purgeOutstanding":false/ });

  const point = ['--revision', String(revision)];
  await restored(t, cluster, archiver, point, async (past, said) => {
    t.match(said, { archive: { revision, omitted: ['sessions', 'idempotencyKeys'] } });
    t.equal((await past.get('data/total'))?.text(), '1250');
    t.notOk(await past.get('data/patient'));
    const handled: unknown[] = [];
    const worker = past.queue('letters').work(async ({ data }) => void handled.push(data));
    await until(async () => handled.length > 0, 'the next job of the group');
    await worker.close();
    t.same(handled, ['kept']);
  });
  const words = [
    '-e',
    cluster.address(1),
    'restore-keys',
    'data/',
    '--archive',
    archiver.directory,
    ...point,
  ];
  t.match(await runProgram(kvctlBin, words), { code: 0 });
  t.equal((await kv.get('data/total'))?.text(), '1250');
  t.notOk(await kv.get('data/patient'));
});

test('once the archiver has reported an erasure, a restore omits the value, even after a crash', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect(cluster.address(1));
  t.teardown(() => kv.close());
  const archiver = new Archiver(t, cluster.endpoints);
  await kv.put('data/patient', SECRET);
  const { revision } = await kv.put('data/total', '1250');
  archiver.start('--purge-within', '7d');
  await archiver.until(revision);

  await kv.erase({ key: 'data/patient' });
  await until(async () => archiver.events('erasure').length > 0, 'the report');
  await archiver.end('SIGKILL');
  await restored(t, cluster, archiver, ['--revision', String(revision)], async (past) => {
    t.equal((await past.get('data/total'))?.text(), '1250');
    t.notOk(await past.get('data/patient'));
  });
});
