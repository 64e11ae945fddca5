/** With `admin: true`, the port of a log serves health checks, metrics and kvctl. */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { get, type IncomingMessage } from 'node:http';
import { buffer, text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { freePorts } from '@kvd/processes';
import { test } from 'tap';
import { jsonLines } from '../support/cluster.js';
import { peersOf, until } from '../support/kvd-process.js';
import { call, kvctl } from './support/admin.js';
import { closeToGrow, Counter, Counters, freeAddress, PATIENT } from './support/counters.js';

const ADMIN = { admin: true };

test('the health checks follow the start and the quorum, and the metrics are those of the log', async (t) => {
  const logs = new Counters(t);
  const ports = await freePorts(2);
  const options = { peers: peersOf(ports), ...ADMIN };
  const address = `127.0.0.1:${ports[0]}`;
  let finishStart = (): void => undefined;
  const durableIndex = new Promise<number>((resolve) => (finishStart = () => resolve(0)));
  const machine = Object.assign(new Counter(), { durableIndex: () => durableIndex });
  const opening = logs.open('1', { id: 1, machine, ...options });
  await until(async () => (await call(address, '/healthz').catch(() => null))?.status === 200, 'the port');
  for (const path of ['/readyz', '/metrics', '/v1/status'])
    t.match(await call(address, path), { status: 503, text: /is starting/ }, path);
  finishStart();
  const log = await opening;
  t.match(await call(address, '/readyz'), { status: 503, text: /KVD_UNAVAILABLE/ }, 'without a quorum');
  t.match(await call(address, '/livez'), { status: 200 });
  t.match(await kvctl(address, 'status'), { code: 3, stderr: /no leader/ });

  await logs.open('2', { id: 2, ...options });
  await log.submit(5, PATIENT);
  await until(async () => (await call(address, '/readyz')).status === 200, 'the replica to be ready');
  t.match(await call(address, '/metrics'), { status: 200, text: /^kvd_machine_index\{replica="1"\} 1$/m });
});

test('status shows every member with its index, its lag and the version of its machine', async (t) => {
  const logs = new Counters(t);
  const peers = peersOf(await freePorts(3));
  const open = (id: number, version: number) =>
    logs.open(`${id}`, {
      id,
      peers,
      machine: Object.assign(new Counter(), { version, oldestVersion: 1 }),
      ...ADMIN,
    });
  const [first, second, old] = await Promise.all([open(1, 1), open(2, 1), open(3, 1)]);
  await first.submit(1, PATIENT);
  await old.close();
  const third = await open(3, 2);
  await first.transferLeadership(1);
  await Promise.all([second, third].map((log) => log.read(() => undefined, PATIENT)));

  const rows = jsonLines(await kvctl(second, 'status', '-o', 'json'));
  const common = { service: 'kvd/log', reachable: true, index: 1, lagCommands: 0, activeMachineVersion: 1 };
  t.match(rows, [
    { id: 1, role: 'leader', machineVersion: 1, version: /^\d+\.\d+/, revision: null, ...common },
    { id: 2, role: 'follower', machineVersion: 1, lag: Number, ...common },
    { id: 3, role: 'follower', machineVersion: 2, ...common },
  ]);
  const { code, stdout } = await kvctl(second, 'status');
  t.equal(code, 0);
  t.match(stdout, /lag.*index\W+machine version/s);
  t.notMatch(stdout, /revision|alarm/);
  t.match(await kvctl(second, 'upgrade', 'status'), { code: 0, stdout: /none in progress/ });

  await until(async () => (await first.status()).members[2]?.lagCommands === 0, 'the report of replica 3');
  await third.close();
  await first.submit(1, PATIENT);
  t.match(jsonLines(await kvctl(first, 'status', '-o', 'json'))[2], {
    id: 3,
    role: 'unreachable',
    index: null,
    lagCommands: 1,
  });
});

test('kvctl grows a cluster, moves its leader, and removes the replica that it calls', async (t) => {
  const logs = new Counters(t);
  let first = await logs.open('1', { listen: await freeAddress(), ...ADMIN });
  await first.submit(7);
  first = await logs.open('1', { ...(await closeToGrow(first)), ...ADMIN });
  const join = async (id: number) =>
    logs.open(`${id}`, { id, listen: await freeAddress(), join: first.address ?? '', ...ADMIN });
  const [second, third] = [await join(2), await join(3)];
  const list = async (at = first) => jsonLines(await kvctl(at, 'member', 'list', '-o', 'json'));
  await until(async () => (await list()).filter(({ waiting }) => waiting).length === 2, 'both to connect');

  t.match(await kvctl(first, 'member', 'add', '9'), { code: 4, stderr: /KVD_MEMBERS_REFUSED.*option join/ });
  t.match(await kvctl(first, 'member', 'plan', 'add', '2'), { code: 0 });
  t.match(await kvctl(first, 'member', 'add', '2'), { code: 0, stdout: /replica 2 is a voter/ });
  t.match(await kvctl(second, 'member', 'add', '3', '--learner'), { code: 0, stdout: /is a learner/ });
  t.match(await kvctl(second, 'member', 'promote', '3'), { code: 0, stdout: /replica 3 is a voter/ });
  t.match(await kvctl(third, 'member', 'move-leader', '2'), { code: 0, stdout: /replica 2 is the leader/ });
  t.ok(second.isLeader);
  t.match(await kvctl(third, 'member', 'demote', '3'), { code: 0, stdout: /replica 3 is a learner/ });
  t.match(await kvctl(first, 'member', 'remove', '1'), { code: 0, stdout: /no longer a member/ });
  t.match(await list(third), [
    { id: 2, leader: true },
    { id: 3, role: 'learner' },
  ]);
  t.equal(await third.submit(1, PATIENT), 8);
});

test('snapshot save writes the bytes of backup(), and needs a quorum unless it is stale', async (t) => {
  const logs = new Counters(t);
  const [first, ...others] = await logs.openThree(ADMIN);
  await first.submit(7, PATIENT);
  const file = logs.path('backup');
  const saved = await kvctl(first, 'snapshot', 'save', file, '-o', 'json', '--timeout', '60000');
  const { clusterId } = await first.status();
  t.match(jsonLines(saved), [{ file, whole: true, clusterId, index: 1, bytes: readFileSync(file).length }]);
  t.strictSame(readFileSync(file), await buffer(await first.backup({ stale: true })));
  t.match(await kvctl(first, 'snapshot', 'save', file), { code: 4, stderr: /exists/ });

  await Promise.all(others.map((log) => log.close()));
  const again = ['snapshot', 'save', file, '--overwrite'];
  t.match(await kvctl(first, ...again, '--timeout', '300'), { code: 3 });
  t.match(await kvctl(first, ...again, '--consistency', 'stale'), { code: 0, stdout: /index 1/ });
});

test('snapshot save waits for a machine whose snapshot takes longer than the timeout', async (t) => {
  const logs = new Counters(t);
  async function* slowChunks(): AsyncGenerator<Uint8Array> {
    // Longer than kvctl waits for a silent replica, which is three timeouts and a second.
    await sleep(3_500);
    yield Buffer.from('1');
  }
  const machine = {
    apply: () => 1,
    snapshot: () => slowChunks(),
    restore: (chunks: AsyncIterable<Uint8Array>) => text(chunks).then(() => undefined),
  };
  const log = await logs.open('1', { listen: await freeAddress(), machine, ...ADMIN });
  await log.submit(1);
  t.match(await kvctl(log, 'snapshot', 'save', logs.path('backup'), '--timeout', '500'), { code: 0 });
});

test('a backup has no interim response unless the caller asks for them', async (t) => {
  async function* slowChunks(): AsyncGenerator<Uint8Array> {
    await sleep(1_200);
    yield Buffer.from('1');
  }
  const machine = Object.assign(new Counter(), { snapshot: () => slowChunks() });
  const log = await new Counters(t).open('1', { listen: await freeAddress(), machine, ...ADMIN });
  await log.submit(1, PATIENT);
  const request = get(`http://${log.address}/v1/snapshot`, { headers: { 'Kvd-Timeout-Ms': 60_000 } });
  request.on('information', ({ statusCode }) => t.fail(`got ${statusCode}`));
  const [response] = (await once(request, 'response')) as [IncomingMessage];
  t.equal(response.statusCode, 200);
  t.not(await text(response), '');
});

test('an offer of HTTP/2 is ignored, also with a body', async (t) => {
  const log = await new Counters(t).open('1', { listen: await freeAddress(), ...ADMIN });
  const headers = { Connection: 'Upgrade, HTTP2-Settings', Upgrade: 'h2c', 'HTTP2-Settings': '' };
  for (const path of ['/livez', '/metrics', '/v1/status'])
    t.match(await call(log, path, { headers }), { status: 200 }, path);
  const body = '{"change":{"type":"remove","id":7}}';
  t.match(await call(log, '/v1/members', { method: 'POST', headers, body }), {
    status: 200,
    text: /not a member/,
  });
});

test('commands about keys say that this is a kvd/log cluster', async (t) => {
  const logs = new Counters(t);
  for (const admin of [true, false]) {
    const log = await logs.open(`${admin}`, { listen: await freeAddress(), admin });
    for (const args of [
      ['get', 'a'],
      ['put', 'a', 'b'],
      ['queue', 'list'],
      ['token', 'list'],
    ])
      t.match(await kvctl(log, ...args), { code: 4, stderr: /this is a kvd\/log cluster/ }, args.join(' '));
  }
});

test('without the option, the port offers nothing, and kvctl names the option', async (t) => {
  const log = await new Counters(t).open('1', { listen: await freeAddress() });
  for (const path of [
    '/healthz',
    '/livez',
    '/readyz',
    '/metrics',
    '/v1/status',
    '/v1/members',
    '/v1/snapshot',
  ])
    t.match(await call(log, path), { status: 404 }, path);
  for (const args of [['status'], ['member', 'list'], ['snapshot', 'save', '-']]) {
    const { code, stdout, stderr } = await kvctl(log, ...args, '-o', 'json', '--timeout', '1000');
    t.match({ code, output: stdout + stderr }, { code: 3, output: /kvd\/log.*admin: true/ }, args.join(' '));
  }
});

test('bad options and bad requests are refused', async (t) => {
  const logs = new Counters(t);
  const refusal = (message: RegExp) => ({ code: 'KVD_BAD_REQUEST', message });
  await t.rejects(logs.open('a', { admin: 'yes' as never }), refusal(/true or false/));
  await t.rejects(logs.open('a', ADMIN), refusal(/needs a port/));
  await (await logs.open('a')).close();
  await t.rejects(logs.open('a', ADMIN), refusal(/needs a port/), 'also at a later start');

  const log = await logs.open('a', { listen: await freeAddress(), ...ADMIN });
  const post = (body: string) => call(log, '/v1/members', { method: 'POST', body });
  t.match(await post('{'), { status: 400 });
  t.match(await post('{"change":{"type":"remove","id":0}}'), { status: 400 });
  t.match(await post(' '.repeat(100_000)), { status: 413 });
  t.match(await call(log, '/v1/members', { headers: { 'kvd-timeout-ms': 'soon' } }), { status: 400 });
  t.match(await call(log, '/v1/snapshot?consistency=eventual'), { status: 400 });
  t.match(await call(log, '/v1/status', { method: 'DELETE' }), { status: 405 });
  t.equal(await log.submit(1), 1);
});
