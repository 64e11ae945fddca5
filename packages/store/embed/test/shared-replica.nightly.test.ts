/** A replica that several programs share, and what a replica inherits from its program. */
import cluster, { type Worker } from 'node:cluster';
import { once } from 'node:events';
import { cpSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { type Replica, type ReplicaOptions, startReplica } from '@kvd/embed';
import { freePorts, replicaEnvironment } from '@kvd/processes';
import { type Test, test } from 'tap';
import { kvctlBin, root, runProgram } from '../../../../test/support/cluster.js';
import { until } from '../../../../test/support/kvd-process.js';

const moduleOf = (name: string): string =>
  JSON.stringify(pathToFileURL(path.join(root, 'packages', name, 'dist/index.js')).href);

/** Increments a counter at first and for each message, and responds with its value and the replica's pid. */
const WORKER = `import { startReplica } from ${moduleOf('store/embed')};
const replica = await startReplica({ data: process.env.DATA, shared: true });
const kv = await replica.connect({ timeoutMs: 60_000 });
async function count() {
  const { value } = await kv.add('n', 1);
  await replica.status();
  process.send({ value: Number(value), pid: replica.pid });
}
process.on('message', count);
await count();`;

interface Count {
  readonly value: number;
  readonly pid: number;
}

async function responseOf(worker: Worker): Promise<Count> {
  return (await once(worker, 'message'))[0] as Count;
}

async function start(t: Test, options: ReplicaOptions): Promise<Replica> {
  const replica = await startReplica({ shared: true, ...options });
  t.teardown(() => replica.stop());
  return replica;
}

function isRunning(pid: number): boolean {
  try {
    return process.kill(pid, 0);
  } catch {
    return false;
  }
}

test('the workers of node:cluster share a replica, which outlives each of them and is restarted after a crash', async (t) => {
  const folder = t.testdir({ 'worker.mjs': WORKER, data: {} });
  const data = path.join(folder, 'data');
  cluster.setupPrimary({ exec: path.join(folder, 'worker.mjs'), execArgv: [] });
  const fork = (): Worker => {
    const worker = cluster.fork({ DATA: data });
    t.teardown(() => void worker.process.kill('SIGKILL'));
    return worker;
  };
  const workers = [fork(), fork(), fork()];
  const first = await Promise.all(workers.map(responseOf));
  const pid = first[0]?.pid ?? 0;
  t.same(new Set(first), new Set([1, 2, 3].map((value) => ({ value, pid }))));
  t.equal(statSync(data).mode & 0o777, 0o700);

  for (const value of [4, 5, 6]) {
    const old = workers.shift() as Worker;
    old.process.kill('SIGKILL');
    await once(old, 'exit');
    const replacement = fork();
    workers.push(replacement);
    t.same(await responseOf(replacement), { value, pid });
  }

  process.kill(pid, 'SIGKILL');
  for (const worker of workers) worker.send('count');
  const after = await Promise.all(workers.map(responseOf));
  const nextPid = after[0]?.pid ?? 0;
  t.not(nextPid, pid);
  t.same(new Set(after), new Set([7, 8, 9].map((value) => ({ value, pid: nextPid }))));

  for (const worker of workers) worker.process.kill('SIGKILL');
  const unshared = await start(t, { data, shared: false });
  t.equal(
    (await (await unshared.connect()).get('n'))?.text(),
    '9',
    'the replica has left with the last worker',
  );
  await unshared.stop();
});

test('new options take effect when the last program with the old ones has left', async (t) => {
  const data = path.join(t.testdir({}), 'data');
  const old = await start(t, { data });
  const alsoOld = await start(t, { data });
  const warned = once(process, 'warning');
  const next = await start(t, { data, site: 'east', listen: '127.0.0.1:0' });
  t.match((await warned)[0], { message: /other options/ });
  const kv = await next.connect({ timeoutMs: 60_000 });
  await kv.put('a', '1');
  const { pid } = old;
  await old.stop();
  t.notOk((await next.status())['site']);
  t.equal(next.pid, pid);
  await alsoOld.stop();
  t.equal((await kv.get('a'))?.text(), '1');
  t.equal((await next.status())['site'], 'east');
  t.match(next.address, /^127\.0\.0\.1:[1-9]/);
  const lastPid = next.pid;
  await next.stop();
  await until(() => !isRunning(pid) && !isRunning(lastPid), 'both replicas to exit');
});

test('a shared replica refuses what it cannot do, and an unshared one points to the option', async (t) => {
  const folder = t.testdir({ file: '' });
  const data = path.join(folder, 'data');
  await t.rejects(start(t, { data, log: () => undefined }), /log must be the path of a file/);
  await t.rejects(start(t, { data, shared: 'yes' as never }), /shared must be true or false/);
  await t.rejects(start(t, { data: path.join(folder, 'file/data') }), { code: 'KVD_STORAGE' });
  const running = await start(t, { data });
  await t.rejects(start(t, { data, tickMs: -1 }), { code: 'KVD_BAD_REQUEST' });
  await t.rejects(start(t, { data, shared: false }), /in use by another process.*shared: true/);
  await t.rejects(start(t, { data, id: 7 }), { code: 'KVD_STORAGE', message: /replica 1, not 7/ });
  await running.stop();
  await t.rejects(start(t, { data: folder }), { code: 'KVD_STORAGE' });
  t.strictSame(readdirSync(folder).sort(), ['data', 'file']);
});

test('another spelling of the directory is the same replica, and an ephemeral one outlives other options', async (t) => {
  const data = path.join(t.testdir({}), 'data');
  for (const [options, others] of [
    [{ data }, { data: path.relative('.', data) }],
    [{ data: `${data}2`, ephemeral: true }, { site: 'east' }],
  ] as const) {
    const [first, second] = [await start(t, options), await start(t, { ...options, ...others })];
    const { pid } = first;
    await first.stop();
    await second.status();
    t.equal(second.pid, pid);
    await second.stop();
  }
});

for (const shared of [true, false])
  test(`a copy of a data directory does not get the clients of the original (shared: ${shared})`, async (t) => {
    const folder = t.testdir({});
    const [original, copy] = [path.join(folder, 'original'), path.join(folder, 'copy')];
    await (await start(t, { data: original, shared })).stop();
    cpSync(original, copy, { recursive: true });
    const replicas = [
      await start(t, { data: original, shared }),
      await start(t, { data: copy, shared }),
    ] as const;
    await (await replicas[1].connect()).put('who', 'copy');
    t.equal(await (await replicas[0].connect()).get('who'), undefined);
    await Promise.all(replicas.map((replica) => replica.stop()));
  });

test('a program is refused if the socket of the shared replica has been removed', async (t) => {
  const data = path.join(t.testdir({}), 'data');
  const running = await start(t, { data });
  const { socket } = JSON.parse(readFileSync(path.join(data, '.shared/socket.json'), 'utf8')) as {
    socket: string;
  };
  rmSync(path.dirname(socket), { recursive: true });
  await t.rejects(start(t, { data }), { code: 'KVD_STORAGE', message: /cannot be reached/ });
  await running.stop();
});

test("a replica inherits Plug'n'Play and tuning, but no preloads or KVD_ variables", async (t) => {
  const kept = [
    '--require "/my app/.pnp.cjs"',
    '--experimental-loader file:///app/.pnp.loader.mjs',
    '--max-old-space-size 512',
  ];
  const dropped = [
    '-r a',
    '--import="./b \\" --c.mjs"',
    '--experimental_loader=d',
    '"--require" e',
    '--inspect-port 1',
  ];
  const NODE_OPTIONS = [dropped[0], ...kept, ...dropped].join('  ');
  t.same(replicaEnvironment({ NODE_OPTIONS, KVD_TLS_CA: 'ca', KVD_NODE_OPTIONS: '-r f', TZ: 'UTC' }), {
    NODE_OPTIONS: [...kept, '-r f'].join(' '),
    TZ: 'UTC',
  });
});

test("embedded replicas, test clusters and local clusters start despite the application's environment", async (t) => {
  const folder = t.testdir({
    'preload.cjs': "if (/bin.kvd/.test(process.argv[1])) throw new Error('the replica ran the preload');",
    'app.mjs': `import { startReplica } from ${moduleOf('store/embed')}; import { startCluster } from ${moduleOf('sdk/test-cluster')};
await (await startReplica({ data: process.argv[2] })).stop();
await (await startCluster()).stop();`,
  });
  const env = { NODE_OPTIONS: `--require "${path.join(folder, 'preload.cjs')}"`, KVD_TLS_CA: 'missing.pem' };
  t.match(await runProgram(path.join(folder, 'app.mjs'), [path.join(folder, 'data')], { env }), { code: 0 });
  const [port] = await freePorts(1);
  const local = ['cluster', '--dir', path.join(folder, 'local')];
  const up = await runProgram(kvctlBin, [...local, 'up', '--replicas', '1', '--port', String(port)], { env });
  await runProgram(kvctlBin, [...local, 'down']);
  t.match(up, { code: 0 });
});
