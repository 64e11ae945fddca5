/** Long-running commands of kvctl follow their --token-file. */
import { spawn } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { connect } from '@kvd/client';
import { killAndWait } from '@kvd/processes';
import t, { type Test } from 'tap';
import { Archiver } from '../backup/support/archiver.js';
import { jsonLines, kvctlBin, runProgram, startCluster } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';

const cluster = await startCluster({ replicas: 1 });
t.teardown(() => cluster.close());
const connection = ['-e', cluster.address(1), '-o', 'json'];
const adminFile = path.join(cluster.dir, 'admin.token');
const file = path.join(cluster.dir, 'command.token');

/** Returns the secret that the command prints. */
async function kvctl(...words: readonly string[]): Promise<string> {
  const ran = await runProgram(kvctlBin, [...connection, ...words]);
  if (ran.code !== 0) throw new Error(ran.stderr);
  return String(jsonLines(ran)[0]?.['token']);
}
const token = (...words: readonly string[]): Promise<string> =>
  kvctl('--token-file', adminFile, 'token', ...words);

const admin = await kvctl('auth', 'enable');
writeFileSync(adminFile, admin);
const kv = await connect({ endpoints: cluster.endpoints, token: admin });
t.teardown(() => kv.close());

async function clientCount(): Promise<number> {
  const headers = { Authorization: `Bearer ${admin}` };
  const metrics = await (await fetch(`http://${cluster.address(1)}/metrics`, { headers })).text();
  return Number(/^kvd_client_connections\S* (\d+)/m.exec(metrics)?.[1]);
}

/** Returns a function that waits for a text in the command's output. */
function start(t: Test, ...words: readonly string[]): (text: string) => Promise<unknown> {
  const child = spawn(process.execPath, [kvctlBin, ...connection, '--token-file', file, ...words]);
  t.teardown(() => killAndWait(child));
  let output = '';
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', (bytes: Buffer) => (output += bytes.toString()));
  return (text) =>
    until(
      async () => output.includes(text),
      text,
      () => output,
    );
}

t.test('the archiver waits while its file is empty, and continues with the rotated secret', async (t) => {
  writeFileSync(file, await token('create', 'archive', '--role', 'kvd-backup'));
  const archiver = new Archiver(t, cluster.endpoints, ['--token-file', file]);
  archiver.start();
  await archiver.until(0);
  writeFileSync(file, '');
  const secret = await token('rotate', 'archive');
  await until(async () => archiver.events('waiting').length > 0, 'a refusal');
  writeFileSync(file, secret);
  await archiver.until((await kv.put('a', '1')).revision);
  t.same(archiver.events('gap'), []);
});

t.test('a watch and a worker move to the next token when theirs is revoked', async (t) => {
  writeFileSync(file, await token('create', 'first', '--admin'));
  const { revision } = await kv.put('color', 'blue');
  const watched = start(t, 'watch', 'color', '--from-revision', String(revision));
  const worked = start(t, 'queue', 'work', 'paint', '--', 'sh', '-c', 'cat >&2');
  await kv.queue('paint').add('blue');
  await Promise.all([watched('blue'), worked('blue')]);
  writeFileSync(file, await token('create', 'second', '--admin'));
  await token('revoke', 'first');
  await kv.put('color', 'green');
  await kv.queue('paint').add('green');
  await t.resolves(Promise.all([watched('green'), worked('green')]));
});

t.test('a watch, a worker and a lock wait until the rotated secret is in their file', async (t) => {
  writeFileSync(file, await token('create', 'rotated', '--admin'));
  const { revision } = await kv.put('shape', 'round');
  const watched = start(t, 'watch', 'shape', '--from-revision', String(revision));
  const worked = start(t, 'queue', 'work', 'cut', '--', 'sh', '-c', 'cat >&2');
  const done = path.join(cluster.dir, 'done');
  const program = `echo locked >&2; until [ -e ${done} ] || ! kill -0 $PPID; do sleep 0.1; done; echo finished >&2`;
  const locked = start(t, 'lock', 'saw', '--ttl', '600', '--', 'sh', '-c', program);
  await kv.queue('cut').add('round');
  await Promise.all([watched('round'), worked('round'), locked('locked')]);
  writeFileSync(file, '');
  const secret = await token('rotate', 'rotated');
  await kv.put('shape', 'square');
  await kv.queue('cut').add('square');
  await until(async () => (await clientCount()) === 1, 'the commands to be refused');
  writeFileSync(file, secret);
  await t.resolves(Promise.all([watched('square'), worked('square')]));
  writeFileSync(done, '');
  await t.resolves(locked('finished'));
  // Unless it is released, its lease keeps the lock for minutes.
  await t.resolves(kvctl('--token-file', adminFile, 'lock', 'saw', '--timeout', '60000', '--', 'true'));
});

t.test('a watch exits if no new secret arrives, and at once if its token has never worked', async (t) => {
  writeFileSync(file, await token('create', 'revoked', '--admin'));
  const watched = start(t, 'watch', 'shape', '--from-revision', '1', '--timeout', '3000');
  await watched('square');
  await token('revoke', 'revoked');
  await t.resolves(watched('KVD_UNAUTHENTICATED'));
  await t.resolves(start(t, 'watch', 'shape', '--timeout', '3600000')('KVD_UNAUTHENTICATED'));
});
