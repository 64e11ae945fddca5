/** Other users of the machine can read no data, whatever directory kvd is given. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, mkdirSync, readdirSync, statSync } from 'node:fs';
import path from 'node:path';
import { openLog } from '@kvd/log-library';
import { freePorts } from '@kvd/processes';
import { test } from 'tap';
import { kvctlBin, runProgram } from '../support/cluster.js';
import { KvdProcess, until, untilReady } from '../support/kvd-process.js';

process.umask(0);

/** The files below `entry` that the group or others can reach and read. */
function readableFiles(entry: string): string[] {
  const found = statSync(entry, { throwIfNoEntry: false });
  if (found === undefined || (found.mode & 0o055) === 0) return [];
  return found.isDirectory()
    ? readdirSync(entry).flatMap((name) => readableFiles(path.join(entry, name)))
    : [entry];
}

/** Gives a directory the permissions that an earlier release, or a copy, may have left. */
function openUp(directory: string, mode: number): void {
  for (const name of readdirSync(directory, { recursive: true, encoding: 'utf8' }))
    chmodSync(path.join(directory, name), 0o755);
  chmodSync(directory, mode);
}

test('a replica makes an existing directory private, and its backups are private', async (t) => {
  const [port = 0] = await freePorts(1);
  const top = t.testdir({ data: {}, output: { archive: {}, restored: {} } });
  const [data, output] = [path.join(top, 'data'), path.join(top, 'output')];
  const start = (): Promise<KvdProcess> =>
    new KvdProcess(t, ['--id', '1', '--peers', `1=127.0.0.1:${port}`, '--data', data]).ready();
  for (const mode of [0o1777, 0o777, 0o755, 0o750]) {
    const wasEmpty = readdirSync(data).length === 0;
    openUp(data, mode);
    const kvd = await start();
    t.same(readableFiles(data), [], `mode ${mode.toString(8)}`);
    if (wasEmpty) t.equal(statSync(data).mode & 0o7777, mode, 'a shared directory keeps its mode');
    await kvd.kill('SIGTERM');
  }

  await start();
  await untilReady(port);
  const endpoint = ['-e', `127.0.0.1:${port}`];
  const backup = path.join(output, 'backup');
  t.match(await runProgram(kvctlBin, [...endpoint, 'snapshot', 'save', backup]), { code: 0 });
  const restore = [
    'snapshot',
    'restore',
    backup,
    '--data',
    path.join(output, 'restored'),
    '--peers',
    '1=127.0.0.1:1',
  ];
  t.match(await runProgram(kvctlBin, restore), { code: 0 });
  const archive = path.join(output, 'archive');
  const archiver = spawn(kvctlBin, [...endpoint, 'archive', 'run', archive], { stdio: 'ignore' });
  await until(() => readdirSync(archive).length > 3, 'the files of the archive').finally(() =>
    archiver.kill(),
  );
  await once(archiver, 'exit');
  // The archive's lock is an empty database.
  t.same(
    readableFiles(output).filter((file) => !file.startsWith(path.join(archive, 'lock'))),
    [],
  );
});

test('a log makes its own directory private, and leaves the parent to the application', async (t) => {
  const data = path.join(t.testdir({}), 'data');
  mkdirSync(data);
  for (const mode of [0o755, 0o777]) {
    openUp(data, mode);
    const machine = { apply: () => null, snapshot: () => [], restore: async () => undefined };
    const log = await openLog({ data, machine });
    await log.submit('secret');
    t.same(readableFiles(data), []);
    t.equal(statSync(data).mode & 0o777, mode);
    await log.close();
  }
});
