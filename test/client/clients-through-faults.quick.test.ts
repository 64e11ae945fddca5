/**
 * Clients of a replica that is unreachable, slow, killed, and finally replaced by another cluster. Their locks, leases
 * and watches keep working after every fault, and end with an error when the cluster is replaced. KVD_TEST_SEED=…
 * repeats the faults.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect, type KvdClient, KvdError } from '@kvd/client';
import { freePorts, LinkProxy } from '@kvd/processes';
import t, { type Test } from 'tap';
import { root, TestCluster } from '../support/cluster.js';
import { seededRandom, testSeed } from '../support/random.js';

/** The TTL of the locks. Some faults last longer. */
const TTL_MS = 1_000;
const FAULTS = 6;
const CONTENDERS = 3;

t.setTimeout(280_000);

interface Served {
  readonly cluster: TestCluster;
  readonly proxy: LinkProxy;
  readonly port: number;
}

/** Starts a single-replica cluster that advertises the address of a proxy to clients. */
async function behindProxy(t: Test, random: () => number): Promise<Served> {
  const [port = 0] = await freePorts(1);
  const proxy = await LinkProxy.open(port, random, 'all');
  t.teardown(() => proxy.close());
  const flags = ['--listen', `127.0.0.1:${port}`, '--advertise', proxy.address];
  const cluster = new TestCluster([port], { replicas: 1, flags });
  t.teardown(() => cluster.close());
  await cluster.restart(1);
  return { cluster, proxy, port };
}

const seed = testSeed();
/** The cluster that replaces the first test's own. The second test uses it too. */
const otherCluster = behindProxy(t, seededRandom(seed));

/**
 * Repeatedly acquires the lock until `isOver`, and writes a new key each time. Returns how many times it held the lock.
 */
async function takeTurns(kv: KvdClient, isOver: () => boolean): Promise<number> {
  let turns = 0;
  while (!isOver()) {
    const lock = await kv.lock.acquire('turns', { ttlMs: TTL_MS });
    try {
      await lock.put(`turn/${String(lock.token).padStart(12, '0')}`, '');
      turns += 1;
    } catch (error) {
      if (!(error instanceof KvdError)) throw error;
    }
    // If the release fails, the lock is released when its lease expires.
    await lock.release().catch(() => undefined);
  }
  return turns;
}

/** The error code of a rejected promise; undefined if it is fulfilled. */
function codeOf(work: Promise<unknown>): Promise<string | undefined> {
  return work.then(
    () => undefined,
    (error: unknown) => (error instanceof KvdError ? error.code : String(error)),
  );
}

t.test(
  'locks, leases and watches survive faults of their cluster, and end when another replaces it',
  async (t) => {
    t.comment(`KVD_TEST_SEED=${seed}`);
    const random = seededRandom(seed);
    const [ours, other] = await Promise.all([behindProxy(t, random), otherCluster]);
    const endpoints = [ours.proxy.address];
    const clients = await Promise.all(
      Array.from({ length: CONTENDERS }, () => connect({ endpoints, timeoutMs: 60_000 })),
    );
    t.teardown(() => Promise.all(clients.map((kv) => kv.close())));
    const [kv] = clients as [KvdClient];

    const seen: string[] = [];
    const watch = kv.watch({ prefix: 'turn/', fromRevision: 1 });
    const watching = codeOf(
      (async () => {
        for await (const event of watch) seen.push(event.keyText());
      })(),
    );
    const lease = await kv.lease.grant({ ttlMs: 120_000, keepAlive: true });
    let isOver = false;
    const turns = clients.map((client) => takeTurns(client, () => isOver));
    // Failures are reported below, where these promises are awaited.
    for (const each of turns) each.catch(() => undefined);

    const { now } = Date;
    t.teardown(() => {
      Date.now = now;
    });
    const between = (least: number, most: number): number => Math.round(least + (most - least) * random());
    const faults: Record<string, (ms: number) => Promise<unknown>> = {
      away: async (ms) => {
        ours.proxy.set({ type: 'held' });
        await sleep(ms);
      },
      slow: async (ms) => {
        ours.proxy.set({ type: 'slow', delayMs: between(10, 150), jitterMs: 50 });
        await sleep(ms);
      },
      killed: async (ms) => {
        await ours.cluster.kill(1);
        await sleep(ms);
        await ours.cluster.restart(1);
      },
      'clock set': async () => {
        const byMs = between(-3_600_000, 3_600_000);
        Date.now = () => now() + byMs;
      },
    };
    const names = Object.keys(faults);
    for (let i = 0; i < FAULTS; i += 1) {
      // The second fault lasts longer than the leases of the clients that wait for the lock.
      const name = i === 1 ? 'away' : (names[Math.floor(random() * names.length)] ?? 'away');
      const ms = i === 1 ? 2.5 * TTL_MS : between(100, 1.5 * TTL_MS);
      t.comment(`${name}, ${ms} ms`);
      await faults[name]?.(ms);
      if (random() < 0.5) ours.proxy.reset();
      ours.proxy.set({ type: 'open' });
      const before = seen.length;
      await ours.cluster.waitFor('a client to have the lock again', () =>
        seen.length > before ? true : undefined,
      );
    }
    isOver = true;
    for (const count of await Promise.all(turns))
      t.ok(count > 0, 'every client had the lock, and none gave up');
    t.notOk(lease.signal.aborted, 'a lease that is longer than all faults is still held');
    const there: string[] = [];
    for await (const { key } of kv.scan({ prefix: 'turn/' })) there.push(key);
    await ours.cluster.waitFor('the watch', () => (seen.length >= there.length ? true : undefined));
    t.same(seen, there, 'the watch saw each turn once, in order');

    const held = await kv.lock.acquire('held');
    const waiting = codeOf(clients[1]?.lock.acquire('held') ?? Promise.resolve());
    ours.proxy.targetPort = other.port;
    ours.proxy.reset();
    const WRONG = 'KVD_WRONG_CLUSTER';
    t.equal(await codeOf(kv.put('a', '1')), WRONG, 'an operation');
    t.equal(await watching, WRONG, 'a watch');
    t.equal(await waiting, WRONG, 'waiting for a lock');
    t.match(lease.signal.reason, { code: WRONG }, 'a lease');
    t.match(held.signal.reason, { code: WRONG }, 'a lock');
    const anew = await connect({ endpoints: ours.proxy.address });
    await anew.put('a', '1');
    await anew.close();
  },
);

t.test('close() leaves no socket and no timer, even if the replica is unresponsive', async (t) => {
  const { proxy } = await otherCluster;
  const program = `
    import { connect } from '@kvd/client';
    const kv = await connect({ endpoints: process.argv[1] });
    const lock = await kv.lock.acquire('a');
    const waits = kv.lock.acquire('a').catch((error) => error.code);
    (async () => { for await (const _ of kv.watch({ prefix: '' })); })();
    await kv.put('a', '1');
    process.stdout.write('ready');
    await new Promise((resolve) => process.stdin.once('data', resolve));
    process.stdin.destroy();
    await new Promise((resolve) => process.stdin.once('close', resolve));
    await kv.close();
    const left = process.getActiveResourcesInfo().filter((name) => /Timeout|Immediate|TCP/.test(name));
    console.log(left.join(), await waits, lock.signal.aborted);`;
  const child = spawn(process.execPath, ['--input-type=module', '-e', program, proxy.address], { cwd: root });
  t.teardown(() => child.kill('SIGKILL'));
  let said = '';
  let complaints = '';
  child.stderr.on('data', (chunk) => (complaints += chunk));
  child.stdout.on('data', (chunk) => {
    said += chunk;
    if (said !== 'ready') return;
    proxy.set({ type: 'held' });
    child.stdin.write('x');
  });
  const [code] = await once(child, 'close');
  t.equal(complaints, '');
  t.equal(said, 'ready KVD_CLOSED true\n');
  t.equal(code, 0);
});
