/**
 * The packages that `npm run pack` builds, installed with plain npm in a directory that is independent of this
 * checkout, as docs/guide/INSTALL.md describes.
 */
import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { freePorts } from '@kvd/processes';
import { test } from 'tap';
import { root } from '../support/cluster.js';
import { codeBlocksOf, programOf, withAddresses } from '../docs/support/manual.js';

/** TypeScript's `module` and `moduleResolution` settings, each with the extension of the file to compile. */
const COMPILERS = [
  ['nodenext', 'nodenext', 'mts'],
  ['nodenext', 'nodenext', 'cts'],
  ['node16', 'node16', 'ts'],
  ['esnext', 'bundler', 'ts'],
  ['commonjs', 'node10', 'ts'],
] as const;

/** The npm packages with the executables of Bun and Deno, and where in each the executable is. */
const OTHER_RUNTIMES = [
  { name: 'bun', package: '@oven/bun-linux-x64', version: '1.5.0', directory: 'bin' },
  { name: 'deno', package: '@deno/linux-x64-glibc', version: '2.9.6', directory: '.' },
] as const;

const PROGRAM = `
import { connect, type KvdClient, KvdError } from 'kvd';
import { KvdLevel } from 'kvd/level';
import { type Log, openLog } from 'kvd/log';
import { simulate } from 'kvd/log/test';
import { type Replica, startReplica } from 'kvd/replica';
import { startCluster } from 'kvd/test';
export function work<T>(kv: KvdClient, handle: (data: T) => void): void {
  kv.queue<T>('q').work((job) => handle(job.data));
}
export async function main(): Promise<string | undefined> {
  const cluster = await startCluster({ replicas: 1 });
  const kv: KvdClient = await cluster.connect();
  const { revision } = await kv.put('a', '1');
  const db = new KvdLevel<string, string>({ endpoints: cluster.endpoints });
  await db.put('x', String(revision));
  const replica: Replica = await startReplica({ data: 'data', peers: { 1: 'a:1' }, log: (line) => line.length });
  const own: KvdClient = await replica.connect({ principal: (await replica.status()).clusterId });
  kv.queue<{ at: Date }>('q').work(async (job) => job.data.at.toUpperCase());
  await own.close();
  const log = await openLog({ data: 'log', machine: { apply: (text: string) => text.length, snapshot: () => [], restore() {} } });
  const typed: Log<string, number> = log.on('error', (error) => error.index?.toFixed());
  (await typed.submit('a', { id: 'b' })).toFixed();
  await simulate({
    machine: () => ({ total: 0, apply: (text: string) => text.length, snapshot: () => [], restore() {} }),
    command: (random) => random().toFixed(),
    invariant: (machine) => machine.total >= 0,
  });
  type Tagged = { op: 'add'; amounts: number[] } | { op: 'reset'; at: Date };
  const machine = () => ({ apply: (command: Tagged) => command.op, snapshot: () => [], restore() {} });
  await simulate({ machine, command: (random) => (random() < 0.9 ? { op: 'add', amounts: [1] } : { op: 'reset', at: new Date(0) }) });
  // @ts-expect-error
  await simulate({ machine, command: () => ({ op: 'subtract' }) });
  await openLog({ data: 'log', machine: machine(), tlsCert: 'a.pem', tlsKey: Buffer.from(''), tlsCa: [''] });
  try {
    await connect({ endpoints: 'a:1', token: () => 't', tls: { ca: 'ca.pem' } });
  } catch (error) {
    if (error instanceof KvdError) return error.code;
  }
  return (await kv.get('a'))?.text();
}
`;

const WITH_REPLICA = `
import { startReplica } from 'kvd/replica';
const replica = await startReplica({ data: 'data/kvd' });
const kv = await replica.connect({ timeoutMs: 60_000 });
console.log(String((await kv.add('starts', 1)).value));
await replica.stop();
`;

const IN_JEST = `
const { startReplica } = require('kvd/replica');
const { startCluster } = require('kvd/test');
test('a state machine is simulated', async () => {
  const apply = () => { throw new (require('kvd/log').Rejection)('no'); };
  const machine = () => ({ apply, snapshot: () => [], restore() {} });
  await require('kvd/log/test').simulate({ machine, command: () => ({ list: [1] }), seeds: 2 });
}, 120_000);
test('a program has a replica of its own', async () => {
  const replica = await startReplica({ data: 'in-jest' });
  const kv = await replica.connect({ timeoutMs: 60_000 });
  await kv.put('a', '1');
  expect((await kv.get('a')).text()).toBe('1');
  await replica.stop();
}, 120_000);
test('a program goes on when the leader dies', async () => {
  const cluster = await startCluster({ replicas: 3 });
  const kv = await cluster.connect({ timeoutMs: 60_000 });
  await kv.put('a', '1');
  await cluster.kill(await cluster.leader());
  await kv.put('a', '2');
  expect((await kv.get('a')).text()).toBe('2');
  await kv.close();
  await cluster.stop();
}, 120_000);
`;

const IN_VITEST = `
import { expect, test } from 'vitest';
import { startReplica } from 'kvd/replica';
import { startCluster } from 'kvd/test';
test('a program has a replica of its own', async () => {
  const replica = await startReplica({ data: 'in-vitest' });
  const kv = await replica.connect({ timeoutMs: 60_000 });
  await kv.put('a', '1');
  expect((await kv.get('a')).text()).toBe('1');
  await replica.stop();
}, 120_000);
test('a program writes', async () => {
  const cluster = await startCluster();
  const kv = await cluster.connect({ timeoutMs: 60_000 });
  await kv.put('a', '1');
  expect((await kv.get('a')).text()).toBe('1');
  await kv.close();
  await cluster.stop();
}, 120_000);
`;

test('an installed package provides the commands, the client, the Level adapter, and test clusters', async (t) => {
  execFileSync('npm', ['run', '--silent', 'pack'], { cwd: root, stdio: 'pipe' });
  const packages = readdirSync(path.join(root, 'dist')).map((file) => path.join(root, 'dist', file));
  const all = packages.find((file) => /kvd-\d/.test(file)) ?? '';
  const client = packages.find((file) => /kvd-client-\d/.test(file)) ?? '';
  const folder = mkdtempSync(path.join(tmpdir(), 'kvd-package-'));
  for (const each of [folder, path.join(folder, 'client')]) {
    mkdirSync(each, { recursive: true });
    writeFileSync(path.join(each, 'package.json'), '{"private":true}');
  }
  const home = path.join(folder, 'home');
  mkdirSync(home);
  const run = (command: string, args: readonly string[], cwd = folder): string =>
    execFileSync(command, args, {
      cwd,
      encoding: 'utf8',
      stdio: 'pipe',
      env: { ...process.env, HOME: home, XDG_DATA_HOME: '', npm_config_cache: cacheOfNpm() },
    });
  const bin = (name: string): string => path.join(folder, 'node_modules', '.bin', name);

  t.comment('what is installed');
  run('npm', [
    'install',
    '--no-audit',
    '--no-fund',
    all,
    'typescript@5',
    '@types/node@20',
    'esbuild',
    'jest@30',
    'vitest@3',
  ]);
  t.match(
    run(bin('kvd'), ['--version']),
    /^\d+\.\d+\.\d+\+[0-9a-f]{7}(\.edited)?\n$/,
    'it says which build it is',
  );
  run('npm', ['install', '--no-audit', '--no-fund', client], path.join(folder, 'client'));
  t.same(
    readdirSync(path.join(folder, 'client', 'node_modules'))
      .filter((name) => !name.startsWith('.'))
      .sort(),
    ['@kvd'],
  );

  t.comment('the commands');
  const [port = 0] = await freePorts(3);
  const kvctl = (...words: string[]): string => run(bin('kvctl'), words);
  kvctl('cluster', 'up', '--replicas', '3', '--port', String(port));
  t.teardown(() => {
    kvctl('cluster', 'down');
    rmSync(folder, { recursive: true, force: true });
  });
  kvctl('-e', `127.0.0.1:${port}`, 'put', 'a', '1');
  t.ok(readdirSync(path.join(home, '.local', 'share', 'kvd')).includes('cluster.json'), "data is the user's");

  t.comment('import and require give the same classes');
  const get = `connect({ endpoints: '127.0.0.1:${port}' }).then(async (kv) => { console.log((await kv.get('a')).text()); await kv.close(); });`;
  writeFileSync(
    path.join(folder, 'a.mjs'),
    `import { createRequire } from 'node:module'; import { connect, KvdError } from 'kvd';
console.log(createRequire(import.meta.url)('kvd').KvdError === KvdError); ${get}`,
  );
  t.equal(run(process.execPath, ['a.mjs']), 'true\n1\n');
  writeFileSync(path.join(folder, 'b.mjs'), `import { connect } from 'kvd'; ${get}`);
  run(bin('esbuild'), ['b.mjs', '--bundle', '--platform=node', '--outfile=b.cjs']);
  t.equal(run(process.execPath, ['b.cjs']), '1\n', 'a bundle of esbuild works');

  t.comment('what the README and the manual show');
  const installed = path.join(folder, 'node_modules', 'kvd');
  kvctl('-e', `127.0.0.1:${port}`, 'load', path.join(installed, 'data', 'sample.jsonl'));
  for (const [name, text] of [
    ['a.yaml', 'a:\n  b: 1'],
    ['a.toml', '[a]\nb = 1'],
    ['a.json', '{"a": {"b": 1}}'],
  ] as const) {
    writeFileSync(path.join(folder, name), text);
    t.match(
      kvctl('-e', `127.0.0.1:${port}`, 'load', path.join(folder, name)),
      /loaded 1 /,
      `the parser of ${name} is packed`,
    );
  }
  // Together, these pages import every entry point except kvd/otel, which frameworks.nightly.test.ts covers.
  for (const page of [
    'README.md',
    'docs/guide/TUTORIAL.md',
    'docs/guide/EMBED.md',
    'docs/guide/TEST-CLUSTERS.md',
  ]) {
    const { code = '', prints = /a program/ } = (await programOf(page)) ?? {};
    const program = withAddresses(code, (id) => `127.0.0.1:${port + id - 1}`);
    writeFileSync(path.join(folder, 'page.mjs'), program);
    t.match(run(process.execPath, ['page.mjs']), prints, page);
  }

  t.comment('a replica inside a program, as a module and in a bundle');
  writeFileSync(path.join(folder, 'c.mjs'), WITH_REPLICA);
  t.equal(run(process.execPath, ['c.mjs']), '1\n');
  run(bin('esbuild'), [
    'c.mjs',
    '--bundle',
    '--platform=node',
    '--format=esm',
    '--external:kvd',
    '--outfile=d.mjs',
  ]);
  t.equal(run(process.execPath, ['d.mjs']), '2\n');
  run(bin('esbuild'), ['c.mjs', '--bundle', '--platform=node', '--format=esm', '--outfile=e.mjs']);
  t.throws(
    () => run(process.execPath, ['e.mjs']),
    /configure your bundler to treat kvd as an external package/,
  );

  t.comment('types');
  for (const [module, resolution, ending] of COMPILERS) {
    const file = `typed-${module}.${ending}`;
    writeFileSync(path.join(folder, file), PROGRAM);
    const settings = ['--module', module, '--moduleResolution', resolution, '--types', 'node'];
    const strict = ['--noEmit', '--strict', '--skipLibCheck', 'false', '--target', 'es2022'];
    t.doesNotThrow(
      () => run(bin('tsc'), [...strict, ...settings, file]),
      `${module}, ${resolution}, ${ending}`,
    );
  }

  const lib = path.join(installed, 'lib');
  const declarations = readdirSync(lib).filter((name) => /\.d\.[cm]ts$/.test(name));
  const text = declarations.map((name) => readFileSync(path.join(lib, name), 'utf8')).join('');
  t.same(text.match(/.*@internal.*/g), null, 'nothing internal is declared');
  t.notMatch(text, 'checkExpiry(', 'nor is a member without its comment');

  t.comment('test runners');
  writeFileSync(path.join(folder, 'kvd.test.js'), IN_JEST);
  writeFileSync(path.join(folder, 'kvd.spec.mjs'), IN_VITEST);
  t.doesNotThrow(() => run(bin('jest'), ['kvd.test.js']), 'Jest');
  t.doesNotThrow(() => run(bin('vitest'), ['run', 'kvd.spec.mjs']), 'Vitest');

  if (process.platform !== 'linux' || process.arch !== 'x64') return;
  t.comment('the commands of docs/reference/PLATFORMS.md for Bun and Deno');
  writeFileSync(path.join(folder, 'app.mjs'), WITH_REPLICA.replace('data/kvd', 'data/app'));
  const runtimes = path.join(folder, 'runtimes');
  const specifiers = OTHER_RUNTIMES.map((runtime) => `${runtime.package}@${runtime.version}`);
  run('npm', ['install', '--no-audit', '--no-fund', '--prefix', runtimes, ...specifiers]);
  for (const runtime of OTHER_RUNTIMES) {
    rmSync(path.join(folder, 'data'), { recursive: true });
    const [free = 0] = await freePorts(1);
    const commands = codeBlocksOf('docs/reference/PLATFORMS.md')
      .map(({ code }) => withAddresses(code, () => `127.0.0.1:${free}`))
      .filter((code) => code.startsWith(`${runtime.name} `));
    const script = [
      `export PATH=${path.join(runtimes, 'node_modules', runtime.package, runtime.directory)}:$PATH`,
      `export KVCTL_ENDPOINTS=127.0.0.1:${free} DENO_NO_UPDATE_CHECK=1 DO_NOT_TRACK=1`,
      // The commands leave a replica running in the background.
      "trap 'kill $!; wait' EXIT",
      ...commands,
    ];
    t.match(run('sh', ['-ec', script.join('\n')]), /^1\n[^]*revision 1\n/, runtime.name);
  }
});

/** The user's npm cache, so that packages are not downloaded again. */
function cacheOfNpm(): string {
  return execFileSync('npm', ['config', 'get', 'cache'], { encoding: 'utf8' }).trim();
}
