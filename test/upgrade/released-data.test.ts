/**
 * The data of every release opens whole. The release's own replica, client and kvctl write a directory, a backup and an
 * archive with stored jobs, and the replica is killed. This release then has to continue from each of the three.
 */
import path from 'node:path';
import { type Job, type KvdClient, op } from '@kvd/client';
import { CLUSTER_VERSION_MIN, supports } from '@kvd/store-protocol';
import { type Test, test } from 'tap';
import { Archiver, contentOf, restored } from '../backup/support/archiver.js';
import { kvdBin, runProgram, startCluster } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';
import { type Release, RELEASES, releasedClient, releasedProgram } from '../support/released.js';
import { IS_FULL_RUN } from '../support/scale.js';

const CLUSTER_VERSIONS: Readonly<Record<Release, number>> = {
  '0.1.0': 0,
  '0.2.0': 4,
  '0.3.0': 5,
  '0.4.0': 6,
  '0.5.0': 7,
  '0.6.0': 8,
  '0.7.0': 9,
  '0.8.0': 10,
  '0.9.0': 11,
  '0.10.0': 12,
  '0.11.0': 13,
};
const HOUR_MS = 3_600_000;
const LARGE_VALUE = 'x'.repeat(20_000);

/** What a release has stored. */
interface Stored {
  /** The release's cluster version, which tells what it could store. */
  readonly version: number;
  readonly firstRevision: number;
  readonly lease: number;
  readonly content: readonly string[];
}

async function writeKeys(kv: KvdClient, version: number): Promise<Pick<Stored, 'firstRevision' | 'lease'>> {
  const { revision: firstRevision } = await kv.put('changed', 'first');
  await kv.put('changed', 'second');
  await kv.put('large', LARGE_VALUE);
  await kv.put('deleted', 'gone');
  await kv.delete('deleted');
  const { id: lease } = await kv.lease.grant({ ttlMs: HOUR_MS });
  await kv.put('leased', 'up', { lease });
  if (supports(version, 'journals'))
    for (const text of ['one', 'two']) await kv.journal('events').append(text);
  if (supports(version, 'expiring-keys')) await kv.put('expiring', 'later', { ttlMs: HOUR_MS });
  return { firstRevision, lease };
}

/** Leaves a failed job, a delayed one, a waiting one, and one that was released after its first step. */
async function writeJobs(kv: KvdClient, version: number): Promise<void> {
  const queue = kv.queue<string>('orders');
  await queue.add('failed', { id: 'failed', attempts: 1 });
  await queue.add('begun', { id: 'begun' });
  let closed: Promise<void> | undefined;
  const worker = queue.work(
    async (job) => {
      if (job.id === 'failed') throw new Error('as planned');
      if (supports(version, 'jobs')) await job.step('first', () => 'old');
      closed = worker.close();
      await job.release();
    },
    supports(version, 'jobs') ? { onFailed: () => undefined } : {},
  );
  await until(() => closed !== undefined, 'the first step', String);
  await closed;
  await queue.add('waiting', { id: 'waiting' });
  await queue.add('delayed', { id: 'delayed', delayMs: HOUR_MS });
}

async function assertKeys(t: Test, kv: KvdClient, { version, lease, content }: Stored) {
  t.strictSame(await contentOf(kv), content, 'every key has its value and its revisions');
  t.equal((await kv.get('leased'))?.lease, lease);
  if (supports(version, 'expiring-keys')) t.ok((await kv.get('expiring'))?.expiresMs);
  await kv.put('new', 'with a feature that the release may lack', { ttlMs: HOUR_MS });
  if (!supports(version, 'journals')) return;
  await kv.journal('events').append('three');
  const texts: string[] = [];
  for await (const entry of kv.journal('events').read()) texts.push(entry.text());
  t.strictSame(texts, ['one', 'two', 'three']);
}

async function assertJobsFinish(t: Test, kv: KvdClient, { version }: Stored): Promise<void> {
  const queue = kv.queue<string>('orders');
  t.match(await queue.status(), { waiting: 2, delayed: 1, running: 0, failed: 1 });
  await queue.retry('failed');
  const worker = queue.work(async (job: Job<string>) =>
    job.finish(op.put(`done/${job.data}`, await job.step('first', () => 'new'))),
  );
  await until(async () => (await kv.count({ prefix: 'done/' })) === 3, 'the jobs', String);
  await worker.close();
  t.strictSame(
    (await kv.list({ prefix: 'done/' })).map((entry) => `${entry.key} ${entry.text()}`),
    [`done/begun ${supports(version, 'jobs') ? 'old' : 'new'}`, 'done/failed new', 'done/waiting new'],
    'no step is repeated',
  );
}

async function assertWhole(t: Test, kv: KvdClient, stored: Stored): Promise<void> {
  await assertKeys(t, kv, stored);
  if (supports(stored.version, 'journals')) await assertJobsFinish(t, kv, stored);
}

/** Each release has to be built first. So CI takes the oldest, and those that other tests build anyway. */
const IN_CI: readonly Release[] = ['0.1.0', '0.4.0', '0.7.0', '0.9.0', '0.11.0'];

for (const release of IS_FULL_RUN ? (Object.keys(RELEASES) as Release[]) : IN_CI)
  test(`the data of ${release}`, { timeout: 300_000 }, async (t) => {
    const version = CLUSTER_VERSIONS[release];
    const released = releasedProgram(release);
    let program = released.kvd;
    const cluster = await startCluster({
      replicas: 1,
      programOf: () => program,
      flagsOf: () => (program === kvdBin ? ['--hold-upgrade'] : []),
    });
    t.teardown(() => cluster.close());
    // The release that added journals also added queues and archives.
    const hasArchives = supports(version, 'journals');
    const archiver = new Archiver(t, cluster.endpoints);
    archiver.program = released.kvctl;
    const { connect } = await releasedClient(release);
    const old = await connect({ endpoints: cluster.endpoints, timeoutMs: 60_000 });
    t.teardown(() => old.close());
    const { revision } = await old.put('first', 'in the base backup of the archive');
    if (hasArchives) {
      archiver.start();
      await archiver.until(revision);
      await writeJobs(old, version);
    }
    const stored = { version, ...(await writeKeys(old, version)), content: await contentOf(old) };
    if (hasArchives) await archiver.until(await old.revision());
    await archiver.end('SIGKILL');
    const backup = path.join(cluster.dir, 'backup');
    const env = { KVCTL_ENDPOINTS: cluster.address(1) };
    t.match(await runProgram(released.kvctl, ['snapshot', 'save', backup], { env }), { code: 0 });
    await cluster.kill(1);
    await old.close();
    program = kvdBin;

    const assertClusterWhole = async (t: Test): Promise<void> => {
      t.match(
        await cluster.status(1),
        { level: CLUSTER_VERSION_MIN },
        'only the minimum version overrides the hold',
      );
      const kv = await cluster.connect();
      t.teardown(() => kv.close());
      await assertWhole(t, kv, stored);
    };
    await t.test('its directory', async (t) => {
      await cluster.restart(1);
      const past = await fetch(`http://${cluster.address(1)}/v1/kv/changed?revision=${stored.firstRevision}`);
      t.equal(await past.text(), 'first', 'the history is kept');
      await assertClusterWhole(t);
    });
    await t.test('its backup', async (t) => {
      await cluster.restoreFrom(backup);
      await assertClusterWhole(t);
    });
    if (hasArchives)
      await t.test('its archive', (t) =>
        restored(t, cluster, archiver, [], (kv) => assertWhole(t, kv, stored)),
      );
  });
