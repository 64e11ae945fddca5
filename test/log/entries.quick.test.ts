/** Reading the log: entries(), retainBytes, firstIndex and the event 'change'. */
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import type { EntriesOptions, Log, LogEntry } from '@kvd/log-library';
import { test } from 'tap';
import { Counter, logCluster, PATIENT, until } from './support/counter-logs.js';

/** The log is truncated soon after each of the frequent snapshots. */
const SHORT_LOG = { snapshotSlots: 8, alpha: 4 };

async function readAll(log: Log<number, number>, options: EntriesOptions = {}): Promise<LogEntry<number>[]> {
  const entries = [];
  for await (const entry of log.entries({ follow: false, ...options })) entries.push(entry);
  return entries;
}

async function submitEach(log: Log<number, number>, count: number): Promise<void> {
  for (let i = 0; i < count; i++) await log.submit(1_000_000_000, PATIENT);
}

test('every replica yields what apply() got, with rejected commands and without retries', async (t) => {
  const { openThree } = await logCluster(t, 3);
  const machine = new Counter();
  const logs = await openThree((id) => (id === 1 ? machine : new Counter()));
  const [first, second, third] = logs;
  const following = third.entries({ from: 4 }).next();
  await first.submit(1, { id: 'a', ...PATIENT });
  await Promise.allSettled([
    second.submit(-2, PATIENT),
    second.submit(1, { id: 'a', ...PATIENT }),
    second.submit(9, { id: 'a', ...PATIENT }),
    second.submit(3, PATIENT),
  ]);
  await first.submit(4, PATIENT);
  const expected = machine.applied.map(({ emit: _emit, ...context }, at) => ({
    ...context,
    command: [1, -2, 3, 4][at],
    ...(at === 0 && { id: 'a' }),
    rejected: at === 1,
  }));
  t.equal(expected.length, 4);
  t.strictSame((await following).value, expected[3]);
  for (const log of logs) {
    await log.read(() => undefined, PATIENT);
    t.strictSame(await readAll(log), expected);
    t.strictSame(await readAll(log, { from: 3 }), expected.slice(2));
    t.strictSame(await readAll(log, { from: 5 }), []);
  }
});

test('a log of few large commands is truncated by their size', async (t) => {
  const { open } = await logCluster(t, 1, { alpha: 4 });
  const machine = Object.assign(new Counter(), { apply: () => 0 });
  const log = (await open(machine)) as unknown as Log<Uint8Array, number>;
  for (let i = 0; i < 130; i++) await log.submit(Buffer.alloc(1_000_000), PATIENT);
  await until(async () => (await log.status()).firstIndex > 20);
  t.ok((await log.status()).firstIndex < 70, '64 MiB are kept for replicas that lag');
});

test('retainBytes keeps the newest commands through snapshots and a restart, and no more than it must', async (t) => {
  // Each command has ten bytes.
  const { open } = await logCluster(t, 1, { ...SHORT_LOG, retainBytes: 1000 });
  let log = await open(new Counter());
  await submitEach(log, 90);
  const before = await readAll(log, { from: 1 });
  await until(async () => (await log.status()).snapshotIndex > 50);
  await log.close();
  log = await open(new Counter());
  t.strictSame(await readAll(log, { from: 1 }), before);

  const slow = log.entries({ from: 1 });
  await slow.next();
  await submitEach(log, 110);
  await until(async () => (await log.status()).firstIndex > 50);
  const { firstIndex } = await log.status();
  t.ok(firstIndex <= 101, `${firstIndex}`);
  await t.rejects(readAll(log, { from: firstIndex - 1 }), { code: 'KVD_COMPACTED' });
  t.equal((await readAll(log, { from: 101 })).length, 100);
  let next = 2;
  await t.rejects(
    async () => {
      for await (const { index } of slow) t.equal(index, next++);
    },
    { code: 'KVD_COMPACTED' },
    'a slow reader never skips',
  );
});

test('a reader without `from` begins at the oldest command, also while the log is being truncated', async (t) => {
  const { open } = await logCluster(t, 1, SHORT_LOG);
  const log = await open(new Counter());
  for (let index = 1; index <= 200; index++) {
    await log.submit(1, PATIENT);
    const reader = log.entries();
    const first = reader.next();
    await log.submit(1, PATIENT);
    t.ok((await first).value.index <= 2 * index);
    await reader.return(undefined);
  }
});

test('a replica that was rebuilt from a snapshot begins there', async (t) => {
  const { open, openThree, dataOf } = await logCluster(t, 3, SHORT_LOG);
  const [first, second, third] = await openThree(() => new Counter());
  await third.submit(1, PATIENT);
  await third.close();
  rmSync(dataOf(3), { recursive: true });
  await submitEach(first, 60);
  for (const log of [first, second]) await until(async () => (await log.status()).firstIndex > 1);
  const rebuilt = await open(new Counter(), 3);
  const changed = once(rebuilt, 'change');
  await rebuilt.submit(5, PATIENT);
  t.ok((await changed)[0] > 1, 'a restore is a change');
  await t.rejects(readAll(rebuilt, { from: 1 }), { code: 'KVD_COMPACTED' });
  t.match((await readAll(rebuilt)).at(-1), { index: 62, command: 5 });
});

test("'change' reports the latest index, also at a follower", async (t) => {
  const { openThree } = await logCluster(t, 3);
  const logs = await openThree(() => new Counter());
  const seen = logs.map(() => [] as number[]);
  for (const [at, log] of logs.entries()) log.on('change', (index) => seen[at]?.push(index));
  await Promise.all(Array.from({ length: 50 }, () => logs[0].submit(1, PATIENT)));
  await until(() => seen.every((indexes) => indexes.at(-1) === 50));
  t.ok(seen.every((indexes) => indexes.length < 50));
});

test('a reader ends with its signal and with the log, and bad options are refused', async (t) => {
  const { open } = await logCluster(t, 1);
  const log = await open(new Counter());
  for (const options of [
    { from: 0 },
    { from: 1.5 },
    { from: '1' },
    { follow: 1 },
    { signal: 1 },
    { to: 5 },
    7,
    null,
  ])
    await t.rejects(log.entries(options as never).next(), { code: 'KVD_BAD_REQUEST' });
  for (const settings of [{ retainBytes: -1 }, { retainBytes: '1' }, { idRetentionMs: 0 }])
    await t.rejects((await logCluster(t, 1, settings as never)).open(new Counter()), {
      code: 'KVD_BAD_REQUEST',
    });
  const controller = new AbortController();
  const aborted = log.entries({ signal: controller.signal }).next();
  const closed = t.rejects(log.entries().next(), { code: 'KVD_CLOSED' });
  controller.abort();
  await t.rejects(aborted, { code: 'KVD_CLOSED' });
  await log.close();
  await closed;
  await t.rejects(log.entries().next(), { code: 'KVD_CLOSED' });
});

test('an id is forgotten after idRetentionMs, and a longer retention does not bring it back', async (t) => {
  const settings = { idRetentionMs: 200 };
  const { open, closeAll } = await logCluster(t, 1, settings);
  const log = await open(new Counter());
  await until(async () => (await log.status()).idRetentionMs === 200);
  t.equal(await log.submit(1, { id: 'old' }), 1);
  await log.submit(10, { id: 'new' });
  await until(async () => (await log.submit(10, { id: 'new' })) === 21);
  await closeAll();
  settings.idRetentionMs = 86_400_000;
  const reopened = await open(new Counter());
  await until(async () => (await reopened.status()).idRetentionMs === 86_400_000);
  t.equal(await reopened.submit(1, { id: 'old' }), 22);
  t.equal(await reopened.submit(1, { id: 'old' }), 22);
});
