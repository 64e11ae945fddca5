/** Follows docs/guide/LOG-TUTORIAL.md with the packed file. Only its ports and the client's pause differ. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { freePorts } from '@kvd/processes';
import t from 'tap';
import { root } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';
import { call } from './support/admin.js';
import { installProject } from './support/example-cluster.js';

t.test('the tutorial leads to three replicas, a killed leader and an undone command', async (t) => {
  const project = installProject(t);
  const ports = await freePorts(3);
  const page = readFileSync(path.join(root, 'docs/guide/LOG-TUTORIAL.md'), 'utf8')
    .replaceAll(/1700([123])/g, (_, id: string) => String(ports[Number(id) - 1]))
    .replace('sleep(20)', 'sleep(2)');
  const files = [...page.matchAll(/^```js\n\/\/ (\S+)\n(.*?)^```/gms)];
  for (const [, name = '', code = ''] of files) writeFileSync(path.join(project, name), code);
  const plumbing = files
    .filter(([, name]) => name !== 'bank.mjs')
    .flatMap(([, , code = '']) => code.split('\n'));
  t.ok(plumbing.filter((line) => line !== '').length < 20, 'fewer than 20 lines are not rules');

  const commands = [...page.matchAll(/^(?:node|npx) .*$/gm)].map(([line]) => line);
  const start = (line = commands.shift() ?? '') => {
    const child = spawn(
      'sh',
      ['-c', `exec ${line.replace('npx --no -- kvctl', 'node_modules/.bin/kvctl --timeout 60000')}`],
      {
        cwd: project,
        stdio: ['ignore', 'pipe', 'inherit'],
      },
    );
    const program = { line, child, output: '', closed: once(child, 'close') };
    child.stdout.on('data', (chunk) => (program.output += chunk));
    t.teardown(() => void child.kill('SIGKILL'));
    return program;
  };
  const finish = async (program = start()): Promise<string> => {
    t.strictSame(await program.closed, [0, null], program.line);
    return program.output;
  };
  const stop = (signal: NodeJS.Signals, ...programs: { child: ChildProcess; closed: Promise<unknown> }[]) =>
    Promise.all(programs.map(({ child, closed }) => (child.kill(signal), closed)));
  const statusOf = (port: number) =>
    call(`127.0.0.1:${port}`, '/v1/status').then(
      ({ text }) => JSON.parse(text) as { ready?: boolean; leader: number },
      () => null,
    );
  const untilReady = () =>
    until(async () => (await Promise.all(ports.map(statusOf))).every((each) => each?.ready), 'the replicas');

  const replicas = [start(), start(), start()];
  await untilReady();
  t.match(await finish(), /leader/);
  const payer = start();
  await until(() => payer.output.includes('\n50\n'), 'the first deposits');
  const leaderAt = ((await statusOf(ports[0] ?? 0))?.leader || 1) - 1;
  const [leader] = replicas.splice(leaderAt, 1) as [(typeof replicas)[number]];
  await stop('SIGKILL', leader);
  t.strictSame(
    (await finish(payer)).trim().split('\n').map(Number),
    Array.from({ length: 500 }, (_, i) => i + 1),
  );
  replicas.push(start(leader.line));
  await untilReady();

  t.equal(await finish(), '1000500\n');
  t.equal(await finish(), '1000507\n');
  t.match(await finish(), /^501\t.*1000000.*\n502\t.*\n$/);
  // A reader takes long enough for replica 1 to have the last command and its outcome.
  t.match((await call(`127.0.0.1:${ports[0]}`, '/v1/log/entries?from=502&follow=false')).text, 'id: 502');
  await stop('SIGINT', ...replicas);
  await finish();
  const restored = start();
  t.equal(await finish(), '507\n');
  await stop('SIGINT', restored);
  t.strictSame(commands, [], 'every command of the page has run');
});
