/** `kvctl archive run` follows a kvd/log cluster, whose replicas keep their log for it. */
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { type Log, storedEntries } from '@kvd/log-library';
import { freePorts } from '@kvd/processes';
import { test } from 'tap';
import { Archiver } from '../backup/support/archiver.js';
import { until } from '../support/kvd-process.js';
import { call, kvctl } from './support/admin.js';
import { collect, filesOf } from './support/closed-logs.js';
import { Counter, logCluster } from './support/counter-logs.js';
import { Counters, freeAddress, PATIENT } from './support/counters.js';

/** A log that is truncated after a few slots. */
const SHORT_LOG = { admin: true, snapshotSlots: 8, alpha: 8 };

async function submitInTurn(log: Log<number, number>, count: number): Promise<number> {
  for (let i = 0; i < count; i += 1) await log.submit(1, PATIENT);
  return (await log.status()).index;
}

test('a log is archived, with the status, the check and the metrics of the store', async (t) => {
  const logs = new Counters(t);
  const log = await logs.open('1', { listen: await freeAddress(), admin: true });
  await submitInTurn(log, 3);
  const archiver = new Archiver(t, [log.address ?? '']);
  // What release 0.9.0 has left of an attempt to archive a log.
  mkdirSync(archiver.directory);
  writeFileSync(
    path.join(archiver.directory, 'archive.json'),
    JSON.stringify({ format: 1, clusterId: (await log.status()).clusterId }),
  );
  const [port] = await freePorts(1);
  archiver.start('--keep', '30d', '--metrics', `${port}`);
  await archiver.until(3);

  const contents = new Map<string, string>();
  for (let index = 4; index <= 6; index += 1) {
    await archiver.until(await submitInTurn(log, 1));
    for (const name of readdirSync(archiver.directory).filter(
      (each) => !/^lock$|unfinished$|^progress-/.test(each),
    )) {
      const content = readFileSync(path.join(archiver.directory, name), 'hex');
      t.equal(content, contents.get(name) ?? content, `${name} is unchanged`);
      contents.set(name, content);
    }
  }
  t.match(await archiver.status(), { service: 'kvd/log', index: 6, revision: 6, gaps: { length: 0 } });
  await until(
    async () => /^kvd_archive_revision 6$/m.test((await call(`127.0.0.1:${port}`, '/metrics')).text),
    'the metrics',
  );
  t.match(await archiver.kvctl('check'), { code: 0 });
  t.match(await archiver.kvctl('restore', '--data', logs.path('new'), '--peers', '1=127.0.0.1:1'), {
    code: 4,
    stderr: /replayLog/,
  });
  t.equal(await archiver.end('SIGTERM'), 0);

  const other = await logs.open('other', { listen: await freeAddress(), admin: true });
  t.match(await kvctl(other, 'archive', 'run', archiver.directory), {
    code: 4,
    stderr: /is an archive of cluster/,
  });

  const name = [...contents.keys()].find((each) => each.endsWith('.backup')) ?? '';
  const bytes = readFileSync(path.join(archiver.directory, name));
  writeFileSync(path.join(archiver.directory, name), bytes.subarray(0, -1));
  t.match(await archiver.kvctl('check'), { code: 1, stdout: name });
});

for (const restartsSource of [false, true])
  test(`outcomes reach the archive of an idle log once a voter is back${restartsSource ? ', although its source has restarted' : ''}`, async (t) => {
    const [one, two] = [await freeAddress(), await freeAddress()];
    const peers = `1=${one},2=${two},3=${await freeAddress()}/witness`;
    const cluster = await logCluster(t, 1, { peers, admin: true });
    const open = (id: number) => cluster.open(new Counter(), id);
    const [first, second] = await Promise.all([open(1), open(2), open(3)]);
    await submitInTurn(first, 1);
    const archiver = new Archiver(t, [one]);
    archiver.start();
    await archiver.until(1);
    await first.transferLeadership(1, PATIENT);
    await second.close();
    await t.rejects(first.submit(-1, PATIENT), { code: 'KVD_REJECTED' });
    await archiver.until(await submitInTurn(first, 1));
    const read = () => collect(storedEntries({ archive: archiver.directory, from: 2 }));
    await t.rejects(read(), { code: 'KVD_OUTCOME_UNKNOWN', index: 2 });
    if (restartsSource) {
      await first.close();
      await open(1);
    }
    await open(2);
    await until(async () => (await read().catch(() => [])).length > 0, 'the outcomes');
    t.strictSame(
      (await read()).map(({ rejected }) => rejected),
      [true, false],
    );
    t.equal(await archiver.end('SIGTERM'), 0);
  });

test('the archiver ends if the log does not let it in', async (t) => {
  const logs = new Counters(t);
  const log = await logs.open('1', { listen: await freeAddress() });
  t.match(await kvctl(log, 'archive', 'run', logs.path('archive')), { code: 4, stderr: /admin: true/ });
});

test('every replica keeps its log for an archiver that is down, also across a restart', async (t) => {
  const logs = new Counters(t);
  const replicas = await logs.openThree(SHORT_LOG);
  const addresses = replicas.map(({ address }) => address ?? '');
  await submitInTurn(replicas[0], 1);
  const archiver = new Archiver(t, addresses);
  archiver.start();
  await archiver.until(1);
  const hasPosition = (id: number): boolean =>
    readdirSync(logs.path(`${id}/kvd-log`)).includes('log-readers');
  await until(() => [1, 2, 3].every(hasPosition), "all replicas to know the archiver's position");
  await archiver.end('SIGKILL');
  await submitInTurn(replicas[0], 100);

  const source = addresses.indexOf(String(archiver.events('following').at(-1)?.['address']));
  await Promise.all(replicas.map((log) => log.close()));
  const others = [0, 1, 2].filter((at) => at !== source);
  const reopened = await Promise.all(
    others.map((at) => logs.open(`${at + 1}`, { id: at + 1, ...SHORT_LOG })),
  );
  const index = await submitInTurn(reopened[0] as Log<number, number>, 100);
  archiver.start();
  await archiver.until(index);
  t.strictSame(archiver.events('gap'), []);
  t.match(await archiver.kvctl('check'), { code: 0 });
  for (const log of reopened)
    await until(async () => (await log.status()).firstIndex > 100, 'the log to be truncated');
});

test('the outcomes that a follower has lost are archived from a peer', async (t) => {
  const logs = new Counters(t);
  const replicas = await logs.openThree({ ...SHORT_LOG, retainBytes: 2 ** 20 });
  await submitInTurn(replicas[0], 1);
  await replicas[0].transferLeadership(1, PATIENT);
  const archiver = new Archiver(
    t,
    replicas.map(({ address }) => address ?? ''),
  );
  archiver.start();
  await archiver.until(1);
  await archiver.end('SIGKILL');
  const index = await submitInTurn(replicas[0], 20);
  for (const log of replicas) await (await log.backup(PATIENT)).toArray();
  for (const id of [2, 3])
    for (const file of filesOf(logs.path(`${id}`), 'snapshots', /commands-/)) rmSync(file, { force: true });
  archiver.start();
  await archiver.until(index);
  const entries = await collect(storedEntries({ archive: archiver.directory }));
  t.strictSame(
    entries.map(({ rejected }) => rejected),
    Array(20).fill(false),
  );
});

test('an archiver whose slots are gone reports the gap, and continues with a new base backup', async (t) => {
  const logs = new Counters(t);
  const options = { listen: await freeAddress(), ...SHORT_LOG };
  let log = await logs.open('1', options);
  const archiver = new Archiver(t, [options.listen]);
  archiver.start();
  await archiver.until(await submitInTurn(log, 1));
  await archiver.end('SIGKILL');
  await log.close();
  // Without `admin`, a replica keeps nothing for archivers.
  log = await logs.open('1', { ...options, admin: false });
  await submitInTurn(log, 100);
  await until(async () => (await log.status()).firstIndex > 2, 'the log to be truncated');
  await log.close();
  log = await logs.open('1', options);
  archiver.start();
  await archiver.until(101);
  t.equal(archiver.events('gap').length, 1);
  t.match(await archiver.status(), { index: 101, gaps: [{ afterRevision: 1, beforeRevision: 101 }] });
});
