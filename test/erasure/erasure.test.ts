/**
 * Erasure from end to end, on real processes: values that were written by every route are in no file of the replicas,
 * the witness, a running archive or a new backup, although one replica was down during the erasure.
 */
/* oxlint-disable unicorn/no-thenable -- the `then` of a transaction in JSON is a list, which nobody awaits */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { type KvdClient, op } from '@kvd/client';
import { type Test, test } from 'tap';
import { Archiver } from '../backup/support/archiver.js';
import { jsonLines, kvctlBin, runProgram, startCluster, type TestCluster } from '../support/cluster.js';
import { findMarkers } from './support/file-search.js';

const DATA_REPLICAS = [1, 2, 3];
const WITNESS = 4;
const ROUTES = [
  'put',
  'overwritten',
  'large',
  'compacted',
  'compacted-large',
  'transaction',
  'http',
  'job-data',
  'job-step',
  'job-result',
  'journal',
] as const;
type Route = (typeof ROUTES)[number];

const markerOf = (route: Route): string => `marker:${route}:5f3a9c`;
const MARKERS = ROUTES.map(markerOf);
/** A value that is not erased. It shows that the search can read each kind of file afterwards. */
const BYSTANDER = 'bystander:5f3a9c';
/** Stored out of line, and compressed by LevelDB. */
const largeValueOf = (route: Route): string => `${markerOf(route)} ${'padding '.repeat(2_000)}`;

/** Returns the index of the journal entry. */
async function writeMarkers(t: Test, cluster: TestCluster, kv: KvdClient): Promise<number> {
  await kv.put('patient/17/old', markerOf('compacted'));
  await kv.put('patient/17/old-scan', largeValueOf('compacted-large'));
  await kv.delete('patient/17/old');
  await kv.delete('patient/17/old-scan');
  await kv.compact((await kv.put('patient/18/name', BYSTANDER)).revision);

  await kv.put('patient/17/name', markerOf('put'));
  await kv.put('patient/17/address', markerOf('overwritten'));
  await kv.put('patient/17/address', 'moved');
  await kv.put('patient/17/scan', largeValueOf('large'));
  await kv.put('patient/17/diagnosis', markerOf('transaction'));
  await kv.txn().then(op.get('patient/17/diagnosis'), op.put('last-read', '17')).commit();

  await kv.put('patient/17/phone', markerOf('http'));
  t.match(await readPhoneOverHttp(cluster), markerOf('http'));

  const queue = kv.queue<string>('letters', { keepMs: 3_600_000 });
  const worker = queue.work(async (job) => {
    await job.step('address', () => markerOf('job-step'));
    return markerOf('job-result');
  });
  await queue.add(markerOf('job-data'), { id: 'letter-17' });
  await queue.result('letter-17');
  await worker.close();

  return (await kv.journal('visits').append(markerOf('journal'))).index;
}

/** A transaction whose response is stored under an idempotency key. */
async function readPhoneOverHttp(cluster: TestCluster): Promise<string> {
  const response = await fetch(`http://${cluster.address(await cluster.leader())}/v1/txn`, {
    method: 'POST',
    headers: { 'Idempotency-Key': 'call-17', 'Content-Type': 'application/json' },
    body: JSON.stringify({
      then: [{ get: { key: 'patient/17/phone' } }, { put: { key: 'last-call', value: '17' } }],
    }),
  });
  return response.text();
}

async function kvctl(t: Test, cluster: TestCluster, ...words: string[]): Promise<Record<string, unknown>[]> {
  const endpoints = DATA_REPLICAS.map((id) => cluster.address(id)).join(',');
  const ran = await runProgram(kvctlBin, ['-e', endpoints, '-o', 'json', ...words]);
  t.equal(ran.code, 0, `kvctl ${words[0]} ${ran.stderr}`);
  return jsonLines(ran);
}

const missingFrom = (root: string, markers: readonly string[]): string[] => {
  const found = findMarkers(root, markers);
  return markers.filter((marker) => !found.some((each) => each.startsWith(`${marker} in `)));
};

test('erased values are in no file of any replica, the archive or a new backup', async (t) => {
  const cluster = await startCluster({ replicas: 4, witnesses: [WITNESS], flags: ['--alpha', '16'] });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect(DATA_REPLICAS.map((id) => cluster.address(id)));
  t.teardown(() => kv.close());
  const archiver = new Archiver(t, cluster.endpoints.slice(0, 3));
  const backup = path.join(archiver.directory, '..', 'after.backup');
  archiver.start();
  await archiver.until((await kv.put('started', '')).revision);

  const journalIndex = await writeMarkers(t, cluster, kv);
  await archiver.until((await kv.put('written', '')).revision);
  const roots = [...cluster.ids.map((id) => cluster.dataDir(id)), archiver.directory];
  for (const root of roots) {
    const hasAll = (): true | undefined => missingFrom(root, MARKERS).length === 0 || undefined;
    t.ok(
      await cluster.waitFor(`all markers in ${root}`, hasAll),
      `before: all are in ${path.basename(root)}`,
    );
  }
  const oldBackup = path.join(archiver.directory, '..', 'before.backup');
  await kvctl(t, cluster, 'snapshot', 'save', oldBackup);
  const pastValues = [markerOf('overwritten'), markerOf('compacted'), markerOf('compacted-large')];
  t.same(missingFrom(oldBackup, MARKERS), pastValues, 'a backup has the current values, but no history');

  const leader = await cluster.leader();
  const down = DATA_REPLICAS.find((id) => id !== leader) ?? 0;
  await cluster.kill(down);
  await kv.queue('letters').erase('letter-17');
  await kv.journal('visits').erase(journalIndex);
  await kv.erase({ prefix: 'patient/17/' }, { reason: 'consent withdrawn' });
  t.same(missingFrom(cluster.dataDir(down), MARKERS), [], 'the replica that is down still has them');
  t.notMatch(await readPhoneOverHttp(cluster), markerOf('http'));

  await cluster.restart(down);
  // Erasures are purged in order, so waiting for one more waits for all of them.
  await kv.erase({ key: 'patient/17/name' }, { wait: true, timeoutMs: 120_000 });
  for (const id of cluster.ids) {
    t.same(findMarkers(cluster.dataDir(id), MARKERS), [], `replica ${id}`);
    t.ok(existsSync(path.join(cluster.dataDir(id), 'purged')));
  }
  for (const id of DATA_REPLICAS) t.same(missingFrom(cluster.dataDir(id), [BYSTANDER]), []);

  await kvctl(t, cluster, 'snapshot', 'save', backup);
  t.same(findMarkers(backup, MARKERS), [], 'a new backup');
  t.same(missingFrom(backup, [BYSTANDER]), []);

  await archiver.until((await kv.put('erased', '')).revision);
  const isPurged = async () => (await archiver.status())['purgeOutstanding'] === false || undefined;
  await cluster.waitFor('the archive to be purged', isPurged);
  t.same(findMarkers(archiver.directory, MARKERS), [], 'the archive');
  t.same(missingFrom(archiver.directory, [BYSTANDER]), []);

  await cluster.kill(down);
  await cluster.restart(down);
  await cluster.waitSameState(DATA_REPLICAS);
  t.notMatch(cluster.log(down), /set-aside/, 'a purged directory passes the verification at startup');
  t.equal((await kv.get('patient/18/name'))?.text(), BYSTANDER);
});
