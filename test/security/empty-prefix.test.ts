/** A variable that is not set does not silently give a token every key. */
import path from 'node:path';
import { freePorts } from '@kvd/processes';
import { test } from 'tap';
import { KvdProcess } from '../support/kvd-process.js';
import { kvctlBin, runProgram } from '../support/cluster.js';

test('kvctl grants every key only with --all-keys', async (t) => {
  const address = `127.0.0.1:${(await freePorts(1))[0]}`;
  await new KvdProcess(t, [
    '--id',
    '1',
    '--peers',
    `1=${address}`,
    '--data',
    path.join(t.testdir({}), 'data'),
  ]).ready();
  const kvctl = (...words: readonly string[]) => runProgram(kvctlBin, ['-e', address, ...words]);
  for (const grant of [
    ['--write', ''],
    ['--write-only', ''],
    ['--erase', ''],
    ['--range', 'write', '', ''],
  ])
    t.match(await kvctl('token', 'create', 'tenant', ...grant), { code: 2, stderr: /use --all-keys/ });
  t.match(await kvctl('token', 'create', 'reader', '--read', ''), { code: 0, stderr: /covers every key/ });
  t.match(await kvctl('token', 'update', 'reader', '--write', 'a/', '--write', ''), { code: 2 });

  const { stdout: token } = await kvctl('token', 'create', 'writer', '--all-keys', 'write');
  t.match(await kvctl('token', 'update', 'reader', '--all-keys', 'read'), { code: 0, stderr: /^$/ });
  await kvctl('auth', 'enable');
  const env = { KVCTL_TOKEN: token.trim() };
  t.match(await runProgram(kvctlBin, ['-e', address, 'put', 'any', '1'], { env }), { code: 0 });
});
