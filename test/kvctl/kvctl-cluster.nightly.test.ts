/** Local clusters of `kvctl cluster` and `npm start`: starting, fault injection, stopping and restarting. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { freePorts } from '@kvd/processes';
import { MEMORY_SETTINGS } from '@kvd/store-protocol';
import t from 'tap';
import { jsonLines, kvctlBin, localClusterDirectory, root, runProgram } from '../support/cluster.js';
import { environmentOf } from '../support/environment.js';
import { until } from '../support/kvd-process.js';

t.test('kvctl cluster starts, pauses, kills, extends and stops a local cluster', async (t) => {
  const dir = localClusterDirectory(t);
  const [port = 0] = await freePorts(2);
  const cluster = (...args: string[]) =>
    runProgram(kvctlBin, ['-o', 'json', 'cluster', '--dir', dir, ...args]);
  t.equal((await cluster('status')).code, 4, 'there is no cluster yet');
  const bootstrapFlags = ['--replicas', '1', '--port', String(port)];
  // The first flag applies only at bootstrap, so a replica that is added later does not get it.
  const flags = ['--accept-quorum', '1', '--log-level', 'warn'];
  const up = await cluster('up', ...bootstrapFlags, '--', ...flags);
  t.match(jsonLines(up), [{ id: 1, state: 'running', pid: Number }], up.stderr);
  if (process.platform === 'linux')
    t.match(environmentOf(Number(jsonLines(up)[0]?.['pid'])), MEMORY_SETTINGS, 'it bounds its memory');
  t.same(await cluster('up', ...bootstrapFlags, '--', ...flags), {
    ...up,
    stderr: `the cluster in ${dir} is already up\n`,
  });
  for (const _ of [1, 2]) {
    const other = await cluster('up', '--', '--log-level', 'error');
    t.match(other, {
      code: 4,
      stderr:
        /is up with --accept-quorum 1 --log-level warn: to change them stop it with: kvctl cluster down --dir /,
    });
  }
  t.equal((await cluster('up', '--replicas', '3')).code, 2, 'it was founded with another number of replicas');
  t.equal((await cluster('kill', '2')).code, 2, 'no such replica');
  t.equal((await runProgram(kvctlBin, ['-e', `127.0.0.1:${port}`, 'put', 'a', '1'])).code, 0);
  t.match(jsonLines(await cluster('pause', '1')), [{ state: 'paused' }]);
  t.equal((await cluster('status')).code, 1);
  t.match(await cluster('up'), { code: 4, stderr: /replica 1 is paused/ });
  t.match(jsonLines(await cluster('resume', '1')), [{ state: 'running' }]);
  t.match(jsonLines(await cluster('status')), [{ id: 1, state: 'running', ready: true }]);
  t.match(jsonLines(await cluster('pause', 'leader')), [{ id: 1, state: 'paused' }]);
  t.match(jsonLines(await cluster('resume', 'leader')), [{ id: 1, state: 'running' }]);
  t.match(await cluster('resume', 'leader'), { code: 4, stderr: /no replica is paused/ });
  t.match(jsonLines(await cluster('restart', 'leader')), [{ id: 1, state: 'running' }]);
  t.match(jsonLines(await cluster('cut-off', 'leader')), [{ id: 1, state: 'cut-off' }]);
  t.match(jsonLines(await cluster('reconnect', 'leader')), [{ id: 1, state: 'running' }]);
  t.match(jsonLines(await cluster('slow-disk', 'leader', '1')), [{ id: 1 }]);
  t.match(jsonLines(await cluster('kill', 'leader')), [{ id: 1, state: 'stopped', pid: null }]);
  t.match(await cluster('kill', 'leader'), { code: 4, stderr: /no replica is running/ });
  t.equal((await cluster('kill', '1')).code, 4, 'it is not running');
  t.equal((await cluster('restart', '1')).code, 0);
  t.equal((await runProgram(kvctlBin, ['-e', `127.0.0.1:${port}`, 'get', 'a'])).stdout, '1\n');
  const member = (...args: string[]) => runProgram(kvctlBin, ['-e', `127.0.0.1:${port}`, 'member', ...args]);
  t.match(jsonLines(await cluster('add')), [{ id: 2, state: 'running', address: `127.0.0.1:${port + 1}` }]);
  const added = await member('add', '2');
  t.match(added, { code: 0, stdout: /^replica 2 is a voter\ntolerates the crash of 0/ }, added.stderr);
  t.match(jsonLines(await cluster('restart', '2')), [{ id: 2, state: 'running' }]);
  await cluster('kill', '1');
  const firstFlags = ['--id', '1', '--peers', `1=127.0.0.1:${port}`, '--data', path.join(dir, 'replica-1')];
  t.match(await runProgram(path.join(root, 'bin/kvd'), firstFlags), {
    code: 2,
    stderr: /would found a second cluster if it lost its disk: replace --peers with --join/,
  });
  t.match(jsonLines(await cluster('restart', '1')), [{ id: 1, state: 'running' }], 'with other flags');
  const removed = await member('remove', '2');
  t.match(removed, { code: 0, stdout: /^replica 2 is no longer a member\n/ }, removed.stderr);
  t.match(await member('remove', '9'), {
    code: 0,
    stdout: /^replica 9 is not a member: nothing was changed\n/,
  });
  await until(() => existsSync(path.join(dir, 'replica-2/removed')), 'replica 2 to learn of its removal');
  t.equal((await cluster('status')).code, 0, 'status does not miss a removed replica');
  t.equal((await cluster('restart', '2')).code, 2, 'a removed replica cannot be started again');
  const other = path.join(dir, 'other');
  const taken = await runProgram(kvctlBin, ['cluster', 'up', ...bootstrapFlags, '--dir', other]);
  t.equal(taken.code, 4);
  t.match(taken.stderr, new RegExp(`port ${port} is in use`));
  t.match(jsonLines(await cluster('down')), [{ state: 'stopped' }]);
  t.match(jsonLines(await cluster('wipe', '1')), [{ state: 'stopped' }]);
});

t.test('flags that kvd rejects are a usage error, and the next start keeps the other settings', async (t) => {
  const dir = localClusterDirectory(t);
  const [port = 0] = await freePorts(1);
  const up = (...args: string[]) => runProgram(kvctlBin, ['cluster', 'up', '--dir', dir, ...args]);
  const bogus = await up('--replicas', '1', '--port', String(port), '--', '--bogus', '1');
  t.equal(bogus.code, 2);
  t.match(bogus.stderr, /replica 1 exited: exit 2 .*\n.*bogus/);
  t.match(await up('--'), { code: 0, stdout: `replica 1  127.0.0.1:${port}  running` });
});

t.test('npm start loads the sample, stops cleanly, and has all data the second time', async (t) => {
  const dir = path.join(t.testdir(), 'data');
  const [port = 0] = await freePorts(4);
  const main = path.join(root, 'packages/tools/kvctl/dist/start.js');
  const args = [main, '--dir', dir, '--replicas', '3', '--port', String(port)];
  const start = () => {
    const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'pipe'] });
    t.teardown(() => child.kill('SIGTERM'));
    let stdout = '';
    let stderr = '';
    child.stdout.on('data', (chunk) => {
      stdout += chunk;
    });
    child.stderr.on('data', (chunk) => {
      stderr += chunk;
    });
    const waitFor = async (pattern: RegExp) => {
      while (!pattern.test(stdout)) {
        if (child.exitCode !== null) throw new Error(`it ended: ${stdout}${stderr}`);
        await setTimeout(20);
      }
      return pattern.exec(stdout);
    };
    return { child, waitFor, stderr: () => stderr };
  };
  const ready = new RegExp(`^kvd cluster ready: [34] replicas, leader ([123]), http://127.0.0.1:${port}\n`);
  const kvctl = (...more: string[]) => runProgram(kvctlBin, ['-e', `127.0.0.1:${port}`, ...more]);

  const first = start();
  const leader = (await first.waitFor(ready))?.[1] ?? '';
  t.match(first.stderr(), /loaded \d+ entries/);
  t.equal((await kvctl('put', 'mine', 'kept')).code, 0);
  const again = await runProgram(main, ['--dir', dir]);
  t.equal(again.code, 4, 'the cluster cannot be started twice at the same time');
  await runProgram(kvctlBin, ['cluster', 'kill', leader, '--dir', dir]);
  await first.waitFor(new RegExp(`replica ${leader} exited`));
  await first.waitFor(/leader is replica/);
  const added = await runProgram(kvctlBin, ['-o', 'json', 'cluster', 'add', '--dir', dir]);
  t.match(jsonLines(added), [{ id: 4, state: 'running' }], added.stderr);
  first.child.kill('SIGTERM');
  t.same(await once(first.child, 'exit'), [0, null]);
  const stopped = await runProgram(kvctlBin, ['-o', 'json', 'cluster', 'status', '--dir', dir]);
  t.same(
    jsonLines(stopped).map((line) => line.state),
    ['stopped', 'stopped', 'stopped', 'stopped'],
    'also the one that was added meanwhile',
  );
  t.match(await runProgram(main, ['--dir', dir, '--replicas', '5']), {
    code: 2,
    stderr: /cluster of 3 replicas, not 5/,
  });

  const second = start();
  await second.waitFor(ready);
  t.notMatch(second.stderr(), /loaded/);
  t.equal((await kvctl('get', 'mine')).stdout, 'kept\n');
  second.child.kill('SIGINT');
  t.same(await once(second.child, 'exit'), [0, null]);

  const third = start();
  await third.waitFor(ready);
  t.match(await runProgram(kvctlBin, ['cluster', 'down', '--dir', dir]), { code: 0 });
  t.same(await once(third.child, 'exit'), [0, null], 'it ends with the last replica');
  writeFileSync(path.join(dir, 'cluster.json'), '{');
  t.match(await runProgram(main, ['--dir', dir]), { code: 4, stderr: /damaged/ });
});
