/** One replica at a time has a directory, whatever its application does with the files, and however it ends. */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import type { Readable } from 'node:stream';
import { Worker } from 'node:worker_threads';
import { type Test, test } from 'tap';
import { root } from '../support/cluster.js';
import { releasedProgram } from '../support/released.js';
import { Counters, PATIENT } from './support/counters.js';

const IN_USE = /^KVD_STORAGE .* is in use/;
/** Commands that run a program as a container would: with a network of its own, or without flock(1). */
const OWN_NETWORK = ['unshare', '--map-root-user', '--net'];
const NO_FLOCK = [
  'unshare',
  '--map-root-user',
  '--mount',
  'sh',
  '-c',
  'mount --bind /dev/null /usr/bin/flock && exec "$@"',
  '-',
];

const cannotRun = ([command = '', ...args]: readonly string[]): string | false =>
  spawnSync(command, [...args, 'true']).status !== 0 && 'this machine allows no namespaces';

/** Writes a program that opens the directory `a`, copies it as a backup, and prints the outcome. */
function writeOpener(logs: Counters, library = path.join(root, 'packages/log/library')): string {
  const file = logs.path('opener.mjs');
  writeFileSync(
    file,
    `import { cpSync } from 'node:fs';
    import { openLog } from '${path.join(library, 'dist/index.js')}';
    const data = '${logs.path('a')}';
    await openLog({ data, machine: { apply() {}, snapshot: () => [], restore() {} } }).then(
      () => {
        cpSync(data, data + '.backup', { recursive: true });
        console.log('open');
      },
      ({ code, message }) => console.log(code, message),
    );`,
  );
  return file;
}

const firstLineOf = async (output: Readable): Promise<string> =>
  String((await once(output, 'data'))[0]).trim();

async function run(t: Test, program: string, prefix: readonly string[] = []) {
  const [command, ...args] = [...prefix, process.execPath, program];
  const child = spawn(command, args, { stdio: ['ignore', 'pipe', 'inherit'] });
  const exited = once(child, 'exit');
  const kill = () => (child.kill('SIGKILL'), exited);
  t.teardown(kill);
  return { outcome: await firstLineOf(child.stdout), kill };
}

for (const [where, prefix] of [
  ['on the same machine', []],
  ['in containers that share a volume', OWN_NETWORK],
  ['without the program flock', NO_FLOCK],
] as const)
  test(`a copy releases no lock, but SIGKILL does, ${where}`, {
    skip: prefix.length > 0 && cannotRun(prefix),
  }, async (t) => {
    const program = writeOpener(new Counters(t));
    const first = await run(t, program, prefix);
    t.equal(first.outcome, 'open');
    t.match((await run(t, program, prefix)).outcome, IN_USE);
    await first.kill();
    const next = await run(t, program, prefix);
    t.equal(next.outcome, 'open');
    await next.kill();
  });

test('a worker thread is refused, and the copy of an open directory can be opened', async (t) => {
  const logs = new Counters(t);
  const log = await logs.open('a');
  await log.submit(1, PATIENT);
  cpSync(logs.path('a'), logs.path('copy'), { recursive: true });
  const program = writeOpener(logs);
  const worker = new Worker(program, { stdout: true, execArgv: [] });
  t.teardown(() => worker.terminate());
  t.match(await firstLineOf(worker.stdout), IN_USE);
  t.match((await run(t, program)).outcome, IN_USE);
  t.equal(await (await logs.open('copy')).submit(2, PATIENT), 3);
  t.equal(await log.submit(1, PATIENT), 2);
});

test('release 0.7.0 is refused an open directory', async (t) => {
  const logs = new Counters(t);
  await logs.open('a');
  const library = path.resolve(releasedProgram('0.7.0').kvd, '../../packages/open-log');
  t.match((await run(t, writeOpener(logs, library))).outcome, /^KVD_STORAGE/);
});
