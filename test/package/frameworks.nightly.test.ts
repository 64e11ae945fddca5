/** The packed package in real frameworks, bundlers and test runners, with the files of docs/examples/FRAMEWORKS.md. */
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  appendFileSync,
  cpSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import { startReplica } from '@kvd/embed';
import { freePorts, killAndWait } from '@kvd/processes';
import t from 'tap';
import { codeBlocksOf } from '../docs/support/manual.js';
import { root, startCluster } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';
import { type ExportedSpan, WORKFLOW_FILES, WORKFLOW_PACKAGES } from './support/next-workflow.js';

const TOOLS = [
  'esbuild',
  'jest@30',
  'vitest@3',
  'next@16',
  'react',
  'react-dom',
  'express@5',
  'express-session',
  'pm2@7',
  '@yarnpkg/cli-dist@4',
];

/** Uses every part of the package that has timers. It needs `assert`, `openLog`, `startCluster` and `startReplica`. */
const USE_TIMERS = `async function useTimers(data) {
  for (let start = 0; start < 2; start += 1) {
    let total = 0;
    const machine = { apply: () => ++total, snapshot: () => [Buffer.from(String(total))], async restore(chunks) { for await (const chunk of chunks) total = Number(Buffer.from(chunk)); } };
    const log = await openLog({ data: data + '-log', machine, snapshotSlots: 100 });
    for (let count = 1; count <= 1_000; count += 1) assert.equal(await log.submit(0, { timeoutMs: 60_000 }), 1_000 * start + count);
    await log.close();
  }
  const cluster = await startCluster({ replicas: 3 });
  const replica = await startReplica({ data });
  for (const kv of [await cluster.connect({ timeoutMs: 60_000 }), await replica.connect({ timeoutMs: 60_000 })]) {
    const lease = await kv.lease.grant({ ttlMs: 3_000, keepAlive: true });
    await kv.put('held', '1', { lease: lease.id });
    const queue = kv.queue('q');
    class Declined extends Error {}
    const worker = queue.workflow(async (job) => {
      // Under Jest, these come from another realm.
      const fields = structuredClone({ at: new Date(5), ids: new Set([1]), names: new Map([[1, 2]]) });
      const error = await job.step('fail', () => Promise.reject(Object.assign(new Declined(), fields)), { attempts: 1 }).catch((error) => error);
      await job.race({ slept: (job) => job.sleep('longer than the lease', 3_500), never: (job) => job.waitFor('never') });
      return [error.at.getTime(), error.ids.size, error.names.size];
    }, { errorClasses: { Declined } });
    await queue.add({}, { id: 'a', attempts: 1 });
    assert.equal(String(await queue.result('a')), '5,1,1');
    assert.ok(await kv.get('held'), 'the lease was renewed');
    await worker.close();
    await kv.close();
  }
  const kv = await cluster.connect();
  for (const id of [1, 2, 3]) cluster.pause(id);
  await assert.rejects(kv.get('held', { timeoutMs: 100 }), { name: 'KvdError' });
  await kv.close();
  await replica.stop();
  await cluster.stop();
}`;
const IMPORT_KVD = `const { startCluster } = await import('kvd/test'); const { startReplica } = await import('kvd/replica');`;
const IMPORT_LOG = `const { openLog } = await import('kvd/log');`;

/** Jest and Vitest enable their fake timers before kvd is loaded, which is the harder case. */
const FILES = {
  'timers.test.js': `jest.useFakeTimers();
const assert = require('node:assert'), { startCluster } = require('kvd/test'), { startReplica } = require('kvd/replica'), { openLog } = require('kvd/log');
${USE_TIMERS}
test('fake timers', () => useTimers('in-jest'), 120_000);`,
  'timers.spec.mjs': `import assert from 'node:assert'; import { test, vi } from 'vitest';
vi.useFakeTimers(); ${IMPORT_KVD} ${IMPORT_LOG} ${USE_TIMERS}
test('fake timers', () => useTimers('in-vitest'), 120_000);`,
  'mock-timers.mjs': `import assert from 'node:assert'; import { mock } from 'node:test';
mock.timers.enable(); ${IMPORT_KVD} ${USE_TIMERS}
await assert.rejects(startCluster(), /import kvd before/);
mock.timers.reset();
await (await startCluster()).stop(); ${IMPORT_LOG}
mock.timers.enable();
await useTimers('in-node');`,
  'copies.mjs': `import assert from 'node:assert';
import * as first from 'kvd'; import * as firstLevel from 'kvd/level';
import * as second from 'second-copy'; import * as secondLevel from 'second-copy/level';
assert.notEqual(first.KvdError, second.KvdError);
const [kv, other] = await Promise.all([first, second].map(({ connect }) => connect({ endpoints: process.argv[2] })));
await kv.put('a', '1');
await assert.rejects(kv.put('a', '2', { ifAbsent: true }), (error) => error instanceof second.KvdError);
assert.ok(new first.PermanentError() instanceof second.PermanentError);
assert.ok(new firstLevel.LevelError('LEVEL_ABORTED', '') instanceof secondLevel.LevelError);
class Subclass extends second.KvdError {}
assert.ok(new Subclass('KVD_CLOSED', '') instanceof first.KvdError);
for (const value of [new first.KvdError('KVD_CLOSED', ''), null]) assert.ok(!(value instanceof Subclass));
for (const value of [new first.PermanentError(), null, 'text', Object.create(null)]) assert.ok(!(value instanceof second.KvdError));
kv.queue('q').work((job) => job.data);
other.queue('other').work(() => undefined);
await kv.queue('q').add(new second.JsonText('[1]'), { id: 'a' });
assert.deepEqual(await other.queue('q').result('a'), [1]);
await kv.close();
await other.close();`,
  'client.mjs': `import { connect } from 'kvd';
const kv = await connect({ endpoints: process.argv[2] });
console.log(await kv.put('b', '', { ifRevision: 999 }).catch((error) => error.constructor.name));
await kv.close();`,
};

const folder = mkdtempSync(path.join(tmpdir(), 'kvd-frameworks-'));
const project = path.join(folder, 'project');
t.teardown(() => rmSync(folder, { recursive: true, force: true }));

async function run(command: string, args: readonly string[], env: NodeJS.ProcessEnv = {}): Promise<string> {
  const options = {
    cwd: project,
    env: { ...process.env, NEXT_TELEMETRY_DISABLED: '1', ...env },
    timeout: 400_000,
  };
  return (await promisify(execFile)(command, args, options)).stdout;
}

function bin(name: string): string {
  return path.join(project, 'node_modules/.bin', name);
}

function write(file: string, text: string): void {
  mkdirSync(path.dirname(path.join(project, file)), { recursive: true });
  writeFileSync(path.join(project, file), text);
}

async function untilListening(url: string): Promise<void> {
  await until(() => fetch(url).then(Boolean, () => false), url);
}

function readSpans(file: string): ExportedSpan[] {
  // What follows the last newline is empty, or is still being written.
  const lines = readFileSync(file, 'utf8').split('\n').slice(0, -1);
  return lines.map((line) => JSON.parse(line) as ExportedSpan);
}

t.before(async () => {
  write('package.json', '{"private":true}');
  for (const [file, text] of Object.entries(FILES)) write(file, text);
  // Each block of the page begins with the name of its file.
  for (const { code } of codeBlocksOf('docs/examples/FRAMEWORKS.md'))
    write(code.slice('// '.length, code.indexOf('\n')), code);
  // `npm run pack` would replace dist/, which another test may be using.
  const staged = path.join(folder, 'staged');
  const script = pathToFileURL(path.join(root, 'scripts/lib/package.mjs')).href;
  const stage = `await (await import(${JSON.stringify(script)})).stageAll(${JSON.stringify(staged)});`;
  await run(process.execPath, ['--input-type=module', '-e', stage]);
  await run('npm', [
    'install',
    '--no-audit',
    '--no-fund',
    '--prefer-offline',
    '--install-links',
    `kvd@file:${staged}`,
    ...TOOLS,
    ...WORKFLOW_PACKAGES,
  ]);
});

t.test('two copies of the package work together, and the client works in an ES module bundle', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  cpSync(path.join(project, 'node_modules/kvd'), path.join(project, 'node_modules/second-copy'), {
    recursive: true,
  });
  await t.resolves(run(process.execPath, ['copies.mjs', cluster.address(1)]));
  const bundle = path.join(folder, 'bundle.mjs');
  await run(bin('esbuild'), [
    'client.mjs',
    '--bundle',
    '--minify',
    '--platform=node',
    '--format=esm',
    `--outfile=${bundle}`,
  ]);
  t.equal(await run(process.execPath, [bundle, cluster.address(1)]), 'KvdError\n');
});

t.test('the test runners run the recipes, and their fake timers do not affect kvd', async (t) => {
  await t.resolves(
    run(bin('jest'), ['--runInBand', '--forceExit', 'counter.test.js', 'timers.test.js']),
    'Jest',
  );
  await t.resolves(run(bin('vitest'), ['run', '.spec.mjs']), 'Vitest');
  await t.resolves(run(process.execPath, ['mock-timers.mjs']), 'node:test');
});

t.test("replicas, logs and backups work under Yarn's Plug'n'Play", async (t) => {
  const archive = (await run('npm', ['pack', '--silent', path.join(folder, 'staged')])).trim();
  const registry = (await run('npm', ['config', 'get', 'registry'])).trim();
  const env = {
    YARN_NPM_REGISTRY_SERVER: registry,
    YARN_UNSAFE_HTTP_WHITELIST: new URL(registry).hostname,
    YARN_ENABLE_TELEMETRY: '0',
    YARN_GLOBAL_FOLDER: path.join(folder, 'yarn'),
  };
  write('../pnp/package.json', '{}');
  write('../pnp/yarn.lock', '');
  write(
    '../pnp/app.mjs',
    `import { startReplica } from 'kvd/replica'; import { startCluster } from 'kvd/test';
import { openLog, restoreLog } from 'kvd/log'; import { execFileSync } from 'node:child_process';
for (const shared of [false, true]) await (await startReplica({ data: 'data', shared })).stop();
const cluster = await startCluster();
execFileSync('kvctl', ['snapshot', 'save', 'kvd.backup', '--endpoints', cluster.endpoints.join()]);
await cluster.stop();
const machine = { apply() {}, snapshot: () => [Buffer.alloc(20_000_000)], async restore(chunks) { for await (const _ of chunks); } };
const log = await openLog({ data: 'log', machine });
await log.submit('a');
await restoreLog({ from: await log.backup(), data: 'restored' });
await log.close();
await (await openLog({ data: 'restored', machine })).close();`,
  );
  await run(bin('yarn'), ['--cwd', '../pnp', 'add', `kvd@${path.join(project, archive)}`], env);
  await t.resolves(run(bin('yarn'), ['--cwd', '../pnp', 'node', 'app.mjs'], env));
});

t.test('Express under PM2 keeps its sessions and its replica through a reload', async (t) => {
  const [port = 0] = await freePorts(1);
  const url = `http://127.0.0.1:${port}/`;
  const home = path.join(folder, 'pm2');
  // With this file, PM2 does not take itself for newly installed, and asks no server for its latest version.
  mkdirSync(home);
  writeFileSync(path.join(home, 'touch'), '');
  const env = {
    PM2_HOME: home,
    PM2_DISABLE_VERSION_CHECK: 'true',
    PORT: String(port),
    SESSION_SECRET: 'secret',
  };
  t.teardown(() => run(bin('pm2'), ['kill'], env));
  write(
    'server.mjs',
    readFileSync(path.join(project, 'server.mjs'), 'utf8').replace('?? 3000)', "?? 3000, '127.0.0.1')"),
  );
  await run(bin('pm2'), ['start', 'ecosystem.config.cjs'], env);
  await untilListening(url);
  const first = await fetch(url);
  // express-session sends the headers at once, and the end of the body when the session is stored.
  t.equal(await first.text(), 'view 1');
  const [cookie = ''] = first.headers.getSetCookie().join().split(';');
  const view = async (): Promise<string> =>
    (await fetch(url, { headers: { cookie, connection: 'close' } })).text();

  let isReloading = true;
  const reload = run(bin('pm2'), ['reload', 'ecosystem.config.cjs'], env).finally(
    () => (isReloading = false),
  );
  let views = 1;
  const wrong: string[] = [];
  await until(async () => {
    const text = await view();
    if (text !== `view ${++views}`) wrong.push(text);
    return !isReloading;
  }, 'the reload');
  await reload;
  t.same(wrong, []);
  t.equal(await view(), `view ${views + 1}`);
  t.notMatch(readFileSync(path.join(project, 'kvd.log'), 'utf8'), /"event":"stopped"/);
  t.notMatch(readFileSync(path.join(home, 'pm2.log'), 'utf8'), /still alive/, 'PM2 has killed nothing');

  await run(bin('pm2'), ['delete', 'all'], env);
  await using replica = await startReplica({ data: path.join(project, 'data/kvd') });
  const kv = await replica.connect({ timeoutMs: 60_000 });
  const sessions = await kv.list({ prefix: 'sessions/' });
  const minutesLeft = sessions.map(
    ({ expiresMs }) => Math.ceil((Number(expiresMs) - Date.now()) / 600_000) * 10,
  );
  t.same(new Set(minutesLeft), new Set([30]), 'the keys expire with their cookies');
});

t.test('a Next.js standalone build contains the replica, and traces a typed workflow', async (t) => {
  write(
    'app/greeting/route.js',
    `import { getKv } from '../../lib/kv.js';
export async function POST() {
  const queue = (await getKv()).queue('greetings');
  await queue.add({ name: 'Ada' }, { id: 'a' });
  return new Response(await queue.result('a'));
}`,
  );
  for (const [file, text] of Object.entries(WORKFLOW_FILES)) write(file, text);
  appendFileSync(path.join(project, 'lib/workers.js'), "\nimport './order-workers';\n");
  t.match(await run(bin('next'), ['build']), /Running TypeScript/, 'the build checks the types');
  const deployed = path.join(folder, 'deployed');
  renameSync(path.join(project, '.next/standalone'), deployed);
  const [port = 0] = await freePorts(1);
  const url = `http://127.0.0.1:${port}`;
  const spansFile = path.join(folder, 'spans.jsonl');
  writeFileSync(spansFile, '');
  const server = spawn(process.execPath, [path.join(deployed, 'server.js')], {
    env: {
      ...process.env,
      PORT: String(port),
      HOSTNAME: '127.0.0.1',
      NEXT_MANUAL_SIG_HANDLE: 'true',
      DATA_DIRECTORY: path.join(folder, 'next-data'),
      SPANS_FILE: spansFile,
    },
    stdio: ['ignore', 'ignore', 'inherit'],
  });
  t.teardown(async () => {
    await killAndWait(server);
    // This waits until the server's replica has left the directory.
    await (await startReplica({ data: path.join(folder, 'next-data') })).stop();
  });
  await untilListening(url);
  for (const status of [201, 409])
    t.equal((await fetch(`${url}/names/ada`, { method: 'PUT', body: 'x' })).status, status);
  t.equal(await (await fetch(`${url}/greeting`, { method: 'POST' })).text(), 'Hello, Ada');

  const order = await fetch(`${url}/orders`, { method: 'POST', body: '{"cents":500}' });
  t.strictSame(await order.json(), { paid: '500 EUR', invoice: 'R-500' });
  // Next.js ends this span after the response, and thus after the spans of all steps.
  const requestSpan = () => readSpans(spansFile).find(({ name }) => name === 'POST /orders');
  await until(() => requestSpan() !== undefined, 'the span of the request');
  const requestTraceId = requestSpan()?.traceId;
  const namesInTrace = readSpans(spansFile)
    .filter(({ name, traceId }) => traceId === requestTraceId && /^(send|step) /.test(name))
    .map(({ name }) => name);
  t.strictSame(
    namesInTrace.sort(),
    ['send invoices', 'send orders', 'step charge', 'step confirm', 'step number'],
    "the request's trace has the job, its child, and the steps of both",
  );

  server.kill('SIGTERM');
  t.strictSame(await once(server, 'exit'), [0, null], 'the handler of the recipe ends the server');
});
