/** Tests the test-cluster helper: clusters start, inject faults on demand, and leave nothing behind. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync } from 'node:fs';
import { connect } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { test } from 'tap';
import { startCluster } from '../src/index.js';

const TIMEOUT_MS = 60_000;

async function isListening(url: string): Promise<boolean> {
  const { hostname, port } = new URL(url);
  const socket = connect(Number(port), hostname);
  try {
    await once(socket, 'connect');
    return true;
  } catch {
    return false;
  } finally {
    socket.destroy();
  }
}

test('a client keeps working when the leader is killed, paused or partitioned', async (t) => {
  const cluster = await startCluster({ replicas: 3, timeoutMs: TIMEOUT_MS });
  t.teardown(() => cluster.stop());
  const kv = await cluster.connect({ timeoutMs: TIMEOUT_MS });
  t.teardown(() => kv.close());
  await kv.put('a', '0');
  for (const fault of ['kill', 'pause', 'partition'] as const) {
    const leader = await cluster.leader();
    await cluster[fault](leader);
    await kv.put('a', fault);
    t.equal((await kv.get('a'))?.text(), fault);
    t.not(await cluster.leader(), leader, `${fault}: another one leads`);
    if (fault === 'kill') await cluster.restart(leader);
    else if (fault === 'pause') cluster.resume(leader);
    else cluster.heal();
  }
  t.throws(() => cluster.pause(4), { message: 'there is no replica 4' });
  await t.rejects(startCluster({ replicas: 10 }), { message: /not a number from 1 to 9/ });
});

test('several clusters run concurrently, and each is unreachable once stopped', async (t) => {
  const clusters = await Promise.all(
    [1, 1].map((replicas) => startCluster({ replicas, timeoutMs: TIMEOUT_MS })),
  );
  t.equal(new Set(clusters.map(({ url }) => url)).size, 2);
  for (const { url } of clusters) t.equal(await isListening(url), true);
  for (const cluster of clusters) await cluster.stop();
  for (const { url } of clusters) t.equal(await isListening(url), false);
});

test('a cluster exits with its parent process, even after kill -9', async (t) => {
  const index = new URL('../dist/index.js', import.meta.url).href;
  const program = `
    const { startCluster } = await import(${JSON.stringify(index)});
    const cluster = await startCluster({ timeoutMs: ${TIMEOUT_MS} });
    console.log(JSON.stringify({ url: cluster.url }));
    setInterval(() => undefined, 1000);`;
  const directory = t.testdir({});
  const child = spawn(process.execPath, ['--input-type=module', '-e', program], {
    env: { ...process.env, TMPDIR: directory },
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  const [line] = (await once(child.stdout, 'data')) as [Buffer];
  const { url } = JSON.parse(line.toString()) as { url: string };
  child.kill('SIGKILL');
  while (await isListening(url)) await sleep(10);
  while (readdirSync(directory).length > 0) await sleep(10);
  t.pass('its data is gone, too');
});
