/** A variable that is not set does not silently stand for every key. */
import path from 'node:path';
import { freePorts } from '@kvd/processes';
import { KvdLevel } from '@kvd/level';
import { type Test, test } from 'tap';
import { KvdProcess } from '../support/kvd-process.js';
import { kvctlBin, runProgram } from '../support/cluster.js';

async function startReplica(t: Test): Promise<string> {
  const address = `127.0.0.1:${(await freePorts(1))[0]}`;
  await new KvdProcess(t, [
    '--id',
    '1',
    '--peers',
    `1=${address}`,
    '--data',
    path.join(t.testdir({}), 'data'),
  ]).ready();
  return address;
}

test('every key is granted only by --all-keys, or by allKeys over HTTP', async (t) => {
  const address = await startReplica(t);
  const kvctl = (...words: readonly string[]) => runProgram(kvctlBin, ['-e', address, ...words]);
  for (const grant of [
    ['--read', ''],
    ['--write', ''],
    ['--write-only', ''],
    ['--erase', ''],
    ['--range', 'write', '', ''],
  ])
    t.match(await kvctl('token', 'create', 'tenant', ...grant), { code: 2, stderr: /use --all-keys/ });
  const url = `http://${address}/v1/auth`;
  const post = async (change: object) => {
    const response = await fetch(url, { method: 'POST', body: JSON.stringify(change) });
    return { status: response.status, text: await response.text() };
  };
  const reader = { name: 'reader', id: 'a'.repeat(32) };
  t.match(await post({ create: { ...reader, allKeys: ['read', 'write-only', 'erase'] } }), { status: 200 });
  for (const grant of [
    { read: [''] },
    { write: ['a/', ''] },
    { erase: [''] },
    { ranges: [{ access: 'write', from: '', to: '' }] },
    { ranges: [{ access: 'write-only', fromBase64: '', toBase64: '' }] },
  ])
    for (const change of [
      { create: { name: 'tenant', id: 'b'.repeat(32), ...grant } },
      { update: { name: 'reader', ...grant } },
    ])
      t.match(await post(change), { status: 400, text: /allKeys/ }, JSON.stringify(change));
  t.match(await (await fetch(`${url}?tokens=true`)).json(), {
    tokens: [
      {
        grants: [{ access: 'read', prefix: /^$/ }],
        ranges: ['write-only', 'erase'].map((access) => ({ access, from: /^$/, to: /^$/ })),
      },
    ],
  });
  t.match(await kvctl('token', 'update', 'reader', '--write', 'a/', '--write', ''), { code: 2 });

  const { stdout: token } = await kvctl('token', 'create', 'writer', '--all-keys', 'write');
  t.match(await kvctl('token', 'update', 'reader', '--all-keys', 'read'), { code: 0, stderr: /^$/ });
  await kvctl('auth', 'enable');
  const env = { KVCTL_TOKEN: token.trim() };
  t.match(await runProgram(kvctlBin, ['-e', address, 'put', 'any', '1'], { env }), { code: 0 });
});

test('a Level database without a prefix clears a range or a sublevel, but not the whole store', async (t) => {
  const db = new KvdLevel({ endpoints: await startReplica(t) });
  try {
    await db.batch(['a', 'orders/17'].map((key) => ({ type: 'put', key, value: '' })));
    await db.sublevel('cache').put('b', '');
    for (const options of [{}, { gte: '' }, { gt: '' }, { limit: 1 }, { reverse: true }])
      await t.rejects(db.clear(options), { code: 'LEVEL_NOT_SUPPORTED', message: /prefix/ });
    await db.sublevel('cache').clear();
    await db.clear({ lt: 'b' });
    t.same(await db.keys().all(), ['orders/17']);
  } finally {
    await db.close();
  }
});
