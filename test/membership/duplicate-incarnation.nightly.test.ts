/**
 * Duplicate incarnations: two processes that run on copies of one data directory, as after a machine is cloned (S5).
 */
import { cpSync } from 'node:fs';
import path from 'node:path';
import { freePorts } from '@kvd/processes';
import { test } from 'tap';
import { kvctlBin, runProgram, startCluster } from '../support/cluster.js';
import { KvdProcess, status, until } from '../support/kvd-process.js';

/** A configuration takes effect this many slots after the slot in which it is chosen. */
const ALPHA = 256;

test('two processes on copies of one directory both stop voting, and the remaining one votes again after the other exits', async (t) => {
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  await cluster.stop(3);
  const copy = path.join(t.testdir(), 'copy');
  cpSync(cluster.dataDir(3), copy, { recursive: true });
  await cluster.start(3);
  await cluster.waitReady();
  const [port = 0] = await freePorts(1);
  const peers = ['--peers', cluster.endpoints.map((address, i) => `${i + 1}=${address}`).join()];
  const where = `127.0.0.1:${port}`;
  const twin = new KvdProcess(t, [
    '--id',
    '3',
    ...peers,
    '--data',
    copy,
    '--listen',
    where,
    '--advertise',
    where,
  ]);
  await twin.ready();

  const isOut = (now: Record<string, unknown> | null): boolean =>
    now?.role === 'stopped' && now.ready === false;
  await until(async () => isOut({ ...(await cluster.status(3)) }), 'replica 3 knows that it runs twice');
  await until(async () => isOut(await status(port)), 'so does its twin');
  const told = await runProgram(kvctlBin, ['--endpoints', cluster.endpoints.join(), 'status']);
  t.match(told.stdout, 'Replica 3 is running twice, on copies of one data directory');
  t.match(told.stdout, where);
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  await kv.put('meanwhile', 'written by the others');

  const before = (await cluster.status(3))?.incarnation;
  await twin.kill('SIGTERM');
  await until(async () => {
    const now = await cluster.status(3);
    if (now === null || now.incarnation === before || now.role !== 'follower' || !now.ready) return false;
    return now.chosenThrough >= now.configurationSlot + ALPHA - 1;
  }, 'replica 3 votes again');
  t.ok(cluster.isRunning(3), 'nobody had to start it again');
  await cluster.kill((await cluster.leader()) === 1 ? 2 : 1);
  t.equal((await kv.get('meanwhile'))?.text(), 'written by the others', 'its vote counts again');
});
