/** The log shares a process with the application: its async context, fake timers and streams. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { createReadStream, readdirSync, renameSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { mock } from 'node:test';
import { openLog } from '@kvd/log-library';
import { test } from 'tap';
import { Counter, logCluster, PATIENT } from './support/counter-logs.js';

test('each reader runs in the async context of its caller', async (t) => {
  const log = await (await logCluster(t, 1)).open(new Counter());
  const user = new AsyncLocalStorage<string>();
  const reads = ['a', 'b'].map((name) => user.run(name, () => log.read(() => user.getStore(), PATIENT)));
  t.strictSame(await Promise.all(reads), ['a', 'b']);
});

test('fake timers and a constant Math.random() do not affect the log', async (t) => {
  const { openThree, closeAll } = await logCluster(t, 3);
  mock.timers.enable();
  mock.method(Math, 'random', () => 0.5);
  const totals: number[] = [];
  try {
    for (let start = 0; start < 2; start += 1) {
      for (const log of await openThree(() => new Counter())) totals.push(await log.submit(1, PATIENT));
      await closeAll();
    }
  } finally {
    mock.reset();
  }
  t.strictSame(totals, [1, 2, 3, 4, 5, 6]);
});

test('a snapshot stream that fails before it is read is reported, and stops nothing', async (t) => {
  const { open, dataOf } = await logCluster(t, 1, { snapshotSlots: 20 });
  const snapshot = () => createReadStream(path.join(dataOf(1), 'missing'));
  const log = await open({ apply: () => true, snapshot, restore() {} });
  while ((await log.status()).snapshotError === '') await log.submit(1, PATIENT);
  t.match((await log.status()).snapshotError, /ENOENT/);
  t.equal(await log.submit(1, PATIENT), true);
});

test('status() reports a snapshot that cannot be written', async (t) => {
  const { open, dataOf } = await logCluster(t, 1, { snapshotSlots: 20 });
  const log = await open(new Counter());
  while ((await log.status()).snapshotIndex === 0) await log.submit(1, PATIENT);
  const files = readdirSync(dataOf(1), { recursive: true, encoding: 'utf8' });
  const snapshot = files.find((name) => path.basename(name).startsWith('snapshot-')) ?? '';
  const folder = path.join(dataOf(1), path.dirname(snapshot));
  renameSync(folder, `${folder}.moved`);
  // A folder that is only missing would be created again.
  writeFileSync(folder, '');
  while ((await log.status()).snapshotError === '') await log.submit(1, PATIENT);
  t.match((await log.status()).snapshotError, /ENOTDIR|EEXIST/);
});

test('a signal cancels a replay', async (t) => {
  const { open, closeAll, dataOf } = await logCluster(t, 1);
  const machine = new Counter();
  const log = await open(machine);
  await Promise.all(Array.from({ length: 500 }, () => log.submit(1, PATIENT)));
  await closeAll();

  const controller = new AbortController();
  let applied = 0;
  const apply = () => {
    controller.abort();
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1);
    applied += 1;
  };
  const slow = {
    apply,
    snapshot: () => [],
    restore: (chunks: AsyncIterable<Uint8Array>) => Array.fromAsync(chunks).then(() => undefined),
  };
  await t.rejects(openLog({ data: dataOf(1), machine: slow, signal: controller.signal }), {
    code: 'KVD_CLOSED',
  });
  t.ok(applied < 500);
});

test('a joining replica that adds itself is told to ask a member', async (t) => {
  const { openThree, dataOf } = await logCluster(t, 3);
  const [first] = await openThree(() => new Counter());
  await first.submit(1, PATIENT);
  const join = first.address ?? '';
  const joiner = await openLog({
    id: 4,
    join,
    listen: '127.0.0.1:0',
    data: dataOf(4),
    machine: new Counter(),
  });
  t.teardown(() => joiner.close());
  await t.rejects(joiner.addMember(4), { code: 'KVD_MEMBERS_REFUSED', message: /at a member/ });
  await first.addMember(4);
  t.equal(await joiner.submit(1, PATIENT), 2);
});
