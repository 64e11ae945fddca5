/** A log refuses bad options, and the directories and peers of kvd and of other clusters. kvd refuses those of a log. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readdirSync, rmSync, statSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { openLog } from '@kvd/log-library';
import { test } from 'tap';
import { kvctlBin, kvdBin, root, runProgram } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';
import { releasedProgram } from '../support/released.js';
import { Counters, freeAddress, PATIENT } from './support/counters.js';

/** Changes whenever a file is written, created or removed. */
function listingOf(directory: string): string[] {
  return readdirSync(directory, { recursive: true, encoding: 'utf8' })
    .sort()
    .map((name) => `${name} ${statSync(path.join(directory, name)).ctimeMs}`);
}

test('a bad option is named, and nothing is created', async (t) => {
  const logs = new Counters(t);
  const address = await freeAddress();
  for (const [options, message] of [
    [{ peer: {} }, /no option 'peer'; did you mean 'peers'/],
    [{ etcd: address }, /no option 'etcd'/],
    [{ data: undefined }, /^data is missing/],
    [{ data: 5 }, /^data must be/],
    [{ machine: undefined }, /machine/],
    [{ machine: { apply() {} } }, /snapshot/],
    [{ id: '1' }, /^id must be an integer/],
    [{ peers: { 1: address } }, /^id is missing/],
    [{ id: 2, peers: { 1: address } }, /^peers does not list this replica/],
    [{ id: 2, join: [address] }, /^join needs advertise or listen/],
    [{ listen: 17_000 }, /^listen must be HOST:PORT/],
    [{ listen: 'no-port' }, /^listen must be HOST:PORT/],
    [{ heartbeatMs: 500 }, /must be below electionTimeoutMs/],
    [{ tlsCert: 'a.pem' }, /^tlsCert requires tlsKey and tlsCa/],
    [{ log: true }, /^log must be/],
    [{ log: logs.path('missing/events') }, /^log: cannot open/],
    [{ signal: 1 }, /^signal must be/],
  ] as const)
    await t.rejects(logs.open('a', options as object), { code: 'KVD_BAD_REQUEST', message });
  await t.rejects(openLog(undefined as never), { code: 'KVD_BAD_REQUEST' });
  t.notOk(existsSync(logs.path('a')));
  writeFileSync(logs.path('file'), '');
  await t.rejects(logs.open('file'), { code: 'KVD_STORAGE', message: /not a directory/ });
});

test('a directory is open only once, and an attempt in the same process leaves the lock in place', async (t) => {
  const logs = new Counters(t);
  const attempts = [logs.open('a'), logs.open('a')];
  t.strictSame((await Promise.allSettled(attempts)).map(({ status }) => status).sort(), [
    'fulfilled',
    'rejected',
  ]);
  symlinkSync(logs.path('a'), logs.path('link'));
  await t.rejects(logs.open('link'), { code: 'KVD_STORAGE', message: /in use/ });
  writeFileSync(
    logs.path('other.mjs'),
    `import { openLog } from '${root}packages/log/library/dist/index.js';
    await (await openLog({ data: process.argv[2], machine: { apply() {}, snapshot: () => [], restore() {} } })).close();`,
  );
  t.match(await runProgram(logs.path('other.mjs'), [logs.path('a')]), {
    code: 1,
    stderr: /in use by another process/,
  });
  t.equal(await (await Promise.any(attempts)).submit(1, PATIENT), 1);
});

test('a port in use, and a canceled join, leave the directory free', async (t) => {
  const logs = new Counters(t);
  const listen = await freeAddress();
  const joining = { id: 2, join: listen, listen: await freeAddress() };
  const controller = new AbortController();
  const canceled = logs.open('b', { ...joining, signal: controller.signal });
  await logs.untilLogged('b', /join-waits/);
  controller.abort();
  await t.rejects(canceled, { code: 'KVD_CLOSED' });
  await logs.open('a', { listen });
  await t.rejects(logs.open('b', { ...joining, listen, advertise: joining.listen }), {
    code: 'KVD_UNAVAILABLE',
    message: /in use/,
  });
  await t.resolves(logs.open('b', joining));
});

test('the directory and the peers of another cluster are refused', async (t) => {
  const logs = new Counters(t);
  const peers = { 1: await freeAddress(), 2: await freeAddress() };
  for (const cluster of ['a', 'b']) {
    const members = await Promise.all([1, 2].map((id) => logs.open(cluster + id, { id, peers })));
    for (const log of members) await log.submit(1, PATIENT);
    await Promise.all(members.map((log) => log.close()));
  }
  const before = listingOf(logs.path('a1'));
  await t.rejects(logs.open('a1', { id: 2, peers }), {
    code: 'KVD_STORAGE',
    message: /belongs to replica 1/,
  });
  await t.rejects(logs.open('a1/kvd-log'), { code: 'KVD_STORAGE', message: /use its parent/ });
  t.strictSame(listingOf(logs.path('a1')), before);
  const a1 = await logs.open('a1');
  await t.rejects(logs.open('b2', { join: peers[1], listen: peers[2] }), {
    code: 'KVD_STORAGE',
    message: /belongs to cluster/,
  });
  await logs.open('b2');
  await logs.untilLogged('a1', /peer-refused.*belongs to cluster/);
  await t.rejects(a1.submit(1, { timeoutMs: 500 }));
});

for (const [release, { kvd, kvctl }] of [
  ['this release', { kvd: kvdBin, kvctl: kvctlBin }],
  ['0.6.0', releasedProgram('0.6.0')],
] as const) {
  test(`a log and kvd of ${release} refuse each other's peers and directories`, async (t) => {
    const logs = new Counters(t);
    const [ofKvd, ofLog, spare] = [await freeAddress(), await freeAddress(), await freeAddress()];
    const peers = `1=${ofKvd},2=${ofLog}`;
    const daemon = spawn(process.execPath, [kvd, '--id', '1', '--peers', peers, '--data', logs.path('kvd')]);
    t.teardown(() => daemon.kill('SIGKILL'));
    let stderr = '';
    daemon.stderr.on('data', (chunk) => (stderr += chunk));
    const log = await logs.open('log', { id: 2, peers });
    await logs.untilLogged('log', /peer-unreachable.*response: 404/);
    await until(
      () => /peer-unreachable.*response: 404/.test(stderr),
      'kvd to be refused',
      () => stderr,
    );
    t.equal((await log.status()).clusterId, '', 'they bootstrap no cluster together');
    await t.rejects(logs.open('joining', { id: 3, join: ofKvd, listen: spare }), {
      code: 'KVD_WRONG_CLUSTER',
      message: /is a replica of kvd,/,
    });
    if (kvd === kvdBin) {
      const flags = ['--id', '3', '--join', ofLog, '--listen', spare, '--data', logs.path('joining-kvd')];
      t.match(await runProgram(kvd, flags), { code: 2, stderr: /is a replica of kvd\/log/ });
    }
    daemon.kill();
    await Promise.all([once(daemon, 'close'), log.close()]);

    const before = listingOf(logs.path(''));
    const foreign = { code: 'KVD_STORAGE', message: /belongs to kvd,/ };
    await t.rejects(logs.open('kvd', { id: 1, peers }), foreign);
    for (const data of ['log', 'log/kvd-log'])
      t.match(await runProgram(kvd, ['--id', '2', '--peers', peers, '--data', logs.path(data)]), { code: 3 });
    t.match(await runProgram(kvctl, ['recover', 'plan', logs.path('log')]), {
      stderr: kvctl === kvctlBin ? /cannot be recovered: .* is empty/ : /not the data directory/,
    });
    if (kvctl === kvctlBin)
      t.match(await runProgram(kvctl, ['recover', 'plan', logs.path('log/kvd-log')]), {
        stderr: /belongs to kvd\/log/,
      });
    t.strictSame(listingOf(logs.path('')), before);
    rmSync(logs.path('kvd/identity.json'));
    await t.rejects(logs.open('kvd'), foreign, 'also without its identity file');
  });
}
