/** What is refused on Windows and what works there, tested in processes whose platform is faked as Windows. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { test } from 'tap';
import { kvctlBin, kvdBin, root, type RunResult, runProgram, startCluster } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';

/** Without a PATH there is no `ps`. */
const AS_WINDOWS = {
  NODE_OPTIONS: `--require "${path.join(root, 'test/daemon/support/as-windows.cjs')}"`,
  PATH: '',
};
const PEERS = ['--peers', '1=127.0.0.1:1'];

test('no replica starts and no data directory is created, and the error suggests WSL 2 or Docker', async (t) => {
  const folder = t.testdir();
  const data = path.join(folder, 'data');
  const library = (name: string, call: string): string =>
    `import('${pathToFileURL(path.join(root, 'packages', name, 'dist/index.js')).href}').then((kvd) => kvd.${call})`;
  const refused: readonly (readonly [code: number, file: string, ...args: string[]])[] = [
    [2, kvdBin, '--id', '1', ...PEERS, '--data', data],
    [4, kvctlBin, 'cluster', 'up', '--dir', data],
    [4, kvctlBin, 'drill', 'run', 'all', '--report', path.join(folder, 'report.html')],
    [4, kvctlBin, 'snapshot', 'restore', '-', ...PEERS, '--data', data],
    [4, kvctlBin, 'archive', 'restore', folder, ...PEERS, '--data', data],
    [4, kvctlBin, 'recover', 'apply', folder, ...PEERS, '--data', data],
    [
      1,
      '--eval',
      library('store/embed', `startReplica(${JSON.stringify({ data, log: path.join(folder, 'log') })})`),
    ],
    [1, '--eval', library('sdk/test-cluster', 'startCluster()')],
    [1, path.join(root, 'scripts/setup.mjs')],
  ];
  for (const [code, file, ...args] of refused) {
    const result = await runProgram(file, args, { env: { ...AS_WINDOWS, TEMP: folder } });
    t.match(result, { code, stderr: /Windows.*WSL 2 or Docker/ }, [path.basename(file), ...args].join(' '));
  }
  t.same(readdirSync(folder), []);
});

test('kvctl works with a remote cluster, including commands that write files and run programs', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const env = { ...AS_WINDOWS, TEMP: cluster.dir, KVCTL_ENDPOINTS: cluster.address(1) };
  const kvctl = (...words: string[]): Promise<RunResult> => runProgram(kvctlBin, words, { env });
  const [backup = '', ca = '', archive = ''] = ['backup', 'ca', 'archive'].map((name) =>
    path.join(cluster.dir, name),
  );
  const DONE = { code: 0, stderr: '' };

  t.match(await kvctl('put', 'key', 'value'), DONE);
  t.match(await kvctl('snapshot', 'save', backup), { code: 0, stdout: /saved 1 keys/ });
  t.match(await kvctl('cert', 'create', '--dir', ca, '--client', 'ada'), { code: 0 });

  const start = (...words: string[]) => {
    const child = spawn(process.execPath, [kvctlBin, ...words], { env: { ...process.env, ...env } });
    t.teardown(() => void child.kill('SIGKILL'));
    return child;
  };
  const archiver = start('archive', 'run', archive);
  let notes = '';
  archiver.stdout.on('data', (text: Buffer) => (notes += text.toString()));
  await until(() => archiver.exitCode !== null || notes.includes('new base'), 'a base in the archive');
  t.equal(archiver.exitCode, null, notes);
  archiver.kill('SIGTERM');
  await once(archiver, 'close');
  t.match(await kvctl('put', 'key', 'mistake'), DONE);
  t.match(await kvctl('restore-keys', 'key', '--archive', archive, '--revision', '1'), { code: 0 });
  t.match(await kvctl('get', 'key'), { stdout: /value/ });

  t.match(await kvctl('lock', 'job', '--', process.execPath, '--eval', 'process.exit(7)'), { code: 7 });
  const holder = start(
    'lock',
    'job',
    '--',
    process.execPath,
    '--eval',
    'console.log(1); setTimeout(() => {}, 60_000)',
  );
  await once(holder.stdout, 'data');
  holder.kill('SIGTERM');
  t.same(await once(holder, 'close'), [143, null], 'the program of a lock is ended without ps');
});
