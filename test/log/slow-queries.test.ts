/** A replica that is busy with a query is as silent as a dead one. The client waits for the first, and leaves the second. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { connectLog } from '@kvd/client';
import { freePorts } from '@kvd/processes';
import t from 'tap';
import { peersOf, until } from '../support/kvd-process.js';
import { PATIENT } from './support/client-logs.js';

const directory = t.testdir({});
const ports = await freePorts(3);
const printed = ports.map(() => '');
const replicas = ports.map((_, at) => {
  const options = { id: at + 1, peers: peersOf(ports), data: path.join(directory, `${at + 1}`) };
  const program = path.join(import.meta.dirname, 'support/reporting-replica.mjs');
  const child = spawn(process.execPath, [program, JSON.stringify(options)], {
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  child.stdout.on('data', (chunk) => (printed[at] += String(chunk)));
  return child;
});
t.teardown(() =>
  Promise.all(replicas.filter((child) => child.kill('SIGKILL')).map((child) => once(child, 'close'))),
);
await until(() => printed.every((text) => text.includes('ready')), 'the replicas');
const client = await connectLog({ endpoints: ports.map((port) => `127.0.0.1:${port}`), ...PATIENT });
t.teardown(() => client.close());
const runs = (): number => printed.join('').split('run').length - 1;

t.test('an asynchronous query runs once, although it takes most of its timeout', async (t) => {
  t.equal(await client.query('waiting', 4_500, { timeoutMs: 8_000 }), 4_500);
  t.equal(runs(), 1);
});

t.test('a steady stream of slow queries stays at its replica', async (t) => {
  const earlier = [...printed];
  const calls = [];
  for (let i = 0; i < 12; i++) {
    calls.push(client.query('waiting', 2_500));
    await sleep(200);
  }
  await Promise.all(calls);
  t.equal(printed.filter((text, at) => text !== earlier[at]).length, 1);
});

t.test('a query that blocks its replica runs once, while commands go on at the others', async (t) => {
  await client.submit('first');
  const before = runs();
  const report = client.query('blocking', 4_000);
  await until(() => runs() > before, 'the query to begin');
  await client.submit('meanwhile');
  t.equal(await report, 4_000);
  t.equal(runs(), before + 1);
});

t.test(
  'a query that a frozen replica has begun goes to a second, and one that it has not read goes first',
  async (t) => {
    const earlier = [...printed];
    const begun = client.query('waiting', 3_000, { timeoutMs: 20_000 });
    const runner = (): number => printed.findIndex((text, at) => text !== earlier[at]);
    await until(() => runner() >= 0, 'the query to begin');
    replicas[runner()]?.kill('SIGSTOP');
    // Nothing has been received for a while then, so a ping precedes the next query.
    await t.rejects(client.query('waiting', 0, { timeoutMs: 100 }), { code: 'KVD_TIMEOUT' });
    const unread = client.query('waiting', 0);
    t.equal(await Promise.race([begun, unread]), 0);
    t.equal(await begun, 3_000);
  },
);
