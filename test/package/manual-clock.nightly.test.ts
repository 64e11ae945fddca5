/** Tests `startCluster({ manualClock, port })` and `cluster.advance()`. */
import { spawnSync } from 'node:child_process';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import type { KvdClient } from '@kvd/client';
import { type ClusterOptions, startCluster, type TestCluster } from '@kvd/test';
import { type Test, test } from 'tap';

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;
const DAY = 24 * HOUR;
/** A busy machine must not make the clock move on without a handler. */
const PATIENT = { handlerWaitMs: 60_000 };

async function start(t: Test, options: ClusterOptions = {}): Promise<[TestCluster, KvdClient]> {
  const cluster = await startCluster({ manualClock: true, timeoutMs: 60_000, ...options });
  const kv = await cluster.connect({ timeoutMs: 60_000 });
  t.teardown(async () => {
    await kv.close({ timeoutMs: 0 });
    await cluster.stop();
  });
  return [cluster, kv];
}

/** Returns a function that reads how far the cluster's clock has moved since this call. */
async function stopwatch(kv: KvdClient): Promise<() => Promise<number>> {
  const startMs = await kv.now();
  return async () => (await kv.now()) - startMs;
}

test('one replica', async (t) => {
  const [cluster, kv] = await start(t);

  await t.test(
    'delays and backoffs fire in order, at their exact times, for a worker that is just starting',
    async (t) => {
      const elapsed = await stopwatch(kv);
      const queue = kv.queue<string>('delays');
      await queue.add('late', { delayMs: 3 * HOUR });
      await queue.add('flaky', { delayMs: HOUR, attempts: 2, backoffMs: MINUTE });
      await queue.add('now');
      await queue.add('too late', { delayMs: DAY + 1 });
      const runs: [string, number][] = [];
      queue.work(async (job) => {
        runs.push([job.data, await elapsed()]);
        if (job.data === 'flaky' && job.attempt === 1) throw new Error('not yet');
      });
      await cluster.advance(DAY, PATIENT);
      t.same(runs, [
        ['now', 0],
        ['flaky', HOUR],
        ['flaky', HOUR + MINUTE],
        ['late', 3 * HOUR],
      ]);
      t.equal(await elapsed(), DAY);
      await cluster.advance(1, PATIENT);
      t.same(runs.at(-1), ['too late', DAY + 1]);
    },
  );

  await t.test('a schedule makes every run', async (t) => {
    const queue = kv.queue('reports');
    const minutes: number[] = [];
    queue.work(async () => void minutes.push((await kv.now()) / MINUTE));
    const firstMinute = Math.floor((await kv.now()) / MINUTE) + 1;
    await queue.schedule('often', { cron: '* * * * *' });
    await cluster.advance(20 * MINUTE, PATIENT);
    await queue.unschedule('often');
    t.same(
      minutes,
      Array.from({ length: 20 }, (_, index) => firstMinute + index),
    );
  });

  await t.test('keys expire by the manual clock alone, also in a mirror', async (t) => {
    const elapsed = await stopwatch(kv);
    const startMs = await kv.now();
    await kv.put('ttl/hour', '', { ttlMs: HOUR });
    const { revision } = await kv.put('ttl/short', '', { ttlMs: 1 });
    await kv.queue('unserved').add(null, { delayMs: 1 });
    const mirror = await kv.mirror({ prefix: 'ttl/' });
    // Real time passes beyond the TTL and the delay.
    await sleep(5);
    t.ok(await kv.get('ttl/short'));
    t.equal(mirror.size, 2);
    t.match(await kv.queue('unserved').status(), { waiting: 0, delayed: 1 });
    t.equal(await elapsed(), 0);
    await cluster.advance(DAY);
    const deletions: [string, number][] = [];
    for await (const change of kv.history({ prefix: 'ttl/', fromRevision: revision + 1 }))
      for (const event of change.events) deletions.push([event.keyText(), change.wallMs - startMs]);
    t.same(deletions, [
      ['ttl/short', 1],
      ['ttl/hour', HOUR],
    ]);
    t.equal((await kv.revisionAt(startMs + 2 * HOUR)).madeMs, startMs + HOUR);
    t.match(await kv.queue('unserved').status(), { waiting: 1, delayed: 0 });
  });

  await t.test('a finished job is retained until keepMs', async (t) => {
    const queue = kv.queue('kept');
    queue.work(() => 'result');
    const { id } = await queue.add(null, { keepMs: HOUR });
    await cluster.advance(HOUR - 1, PATIENT);
    t.match(await queue.get(id), { state: 'done' });
    await cluster.advance(1);
    t.equal(await queue.get(id), undefined);
  });

  await t.test('a handler that does not return keeps its job, and does not hold up the clock', async (t) => {
    const queue = kv.queue('stuck');
    let release = (): void => undefined;
    const released = new Promise<void>((resolve) => (release = resolve));
    queue.work(async (job) => released.then(() => job.attempt));
    const { id } = await queue.add(null);
    await cluster.advance(DAY, { handlerWaitMs: 10 });
    t.match(await queue.get(id), { state: 'running' });
    release();
    t.equal(await queue.result(id), 1);
  });

  await t.test('concurrent calls add up, and bad input moves nothing', async (t) => {
    const elapsed = await stopwatch(kv);
    for (const ms of [-1, 0.5, Number.NaN, Number.POSITIVE_INFINITY, 2 ** 52, '1', undefined])
      await t.rejects(cluster.advance(ms as number), RangeError);
    await t.rejects(cluster.advance(1, { handlerWaitMs: -1 }), RangeError);
    await Promise.all([cluster.advance(1), cluster.advance(0), cluster.advance(2)]);
    t.equal(await elapsed(), 3);
  });
});

test('the time and the timers survive the loss of the leader, and a restart', async (t) => {
  const [cluster, kv] = await start(t, { replicas: 3 });
  const elapsed = await stopwatch(kv);
  const queue = kv.queue('days');
  const runs: number[] = [];
  queue.work(async () => void runs.push((await elapsed()) / DAY), { ttlMs: 60_000 });
  await queue.schedule('daily', { everyMs: DAY });
  await cluster.advance(2 * DAY, PATIENT);
  const leader = await cluster.leader();
  await cluster.kill(leader);
  await cluster.advance(2 * DAY, PATIENT);
  await cluster.restart(leader);
  const atRestarted = await cluster.connect({ endpoints: cluster.endpoints[leader - 1] } as object);
  t.equal(await atRestarted.now(), await kv.now());
  await atRestarted.close();
  await cluster.advance(DAY, PATIENT);
  t.same(runs, [1, 2, 3, 4, 5]);
});

test('a cluster listens on the given port, and cannot advance without a manual clock', async (t) => {
  const first = await startCluster({ manualClock: true, timeoutMs: 60_000 });
  const port = Number(new URL(first.url).port);
  await t.rejects(startCluster({ port, timeoutMs: 60_000 }), /in use/);
  await first.stop();
  await t.rejects(first.advance(1), /the cluster was stopped/);

  const [cluster] = await start(t, { port, manualClock: false });
  t.same(cluster.endpoints, [`127.0.0.1:${port}`]);
  await t.rejects(cluster.advance(1), /manualClock: true/);
  for (const options of [{ port: 0 }, { port: 1.5 }, { port: 65_535, replicas: 2 }])
    await t.rejects(startCluster(options), RangeError);
  await t.rejects(startCluster({ manualClock: 'yes' as never }), TypeError);
});

test('the program with a manual clock does not start by itself', async (t) => {
  const program = fileURLToPath(new URL('../../bin/kvd-manual-clock', import.meta.url));
  const { status, stderr } = spawnSync(process.execPath, [program], { encoding: 'utf8' });
  t.equal(status, 2);
  t.match(stderr, 'only by startCluster');
});
