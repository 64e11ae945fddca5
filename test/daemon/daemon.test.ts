import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import {
  closeSync,
  existsSync,
  linkSync,
  openSync,
  readdirSync,
  readSync,
  renameSync,
  statSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { freePorts } from '@kvd/processes';
import { MEMORY_SETTINGS } from '@kvd/store-protocol';
import { type Test, test } from 'tap';
import { environmentOf } from '../support/environment.js';
import { http, KVD, KvdProcess, peersOf, status, until, untilReady } from '../support/kvd-process.js';
import { HAS_TERMINAL, onTerminal } from '../support/terminal.js';

const NO_PIPES = spawnSync('mkfifo', ['--version']).error === undefined ? false : 'there is no mkfifo';
/** Each campaign writes a few lines to the log. */
const CAMPAIGNS = 1_000;

function one(port: number, data: string, ...more: readonly string[]): string[] {
  return ['--id', '1', '--peers', `1=127.0.0.1:${port}`, '--data', data, ...more];
}

function first(ports: readonly number[]): number {
  const [port] = ports;
  if (port === undefined) throw new Error('no port');
  return port;
}

/** Stderr without log lines: the human-readable messages. */
function messages(kvd: KvdProcess): string[] {
  return kvd.stderr.split('\n').filter((line) => line !== '' && !line.startsWith('{'));
}

/** Asserts that kvd exits on its own, with this exit code and a one-line explanation. */
async function refuses(t: Test, argv: readonly string[], exitCode: number, why: RegExp): Promise<void> {
  const kvd = new KvdProcess(t, argv);
  t.equal(await kvd.ended, exitCode, argv.join(' '));
  t.match(messages(kvd).join('\n'), why);
  t.equal(messages(kvd).length, 1, 'one line, no stack');
  t.equal(kvd.stdout, '');
}

test('a single replica serves HTTP, shuts down cleanly, and has all data after a restart', async (t) => {
  const data = join(t.testdir({}), 'data');
  const port = first(await freePorts(1));
  const kvd = await new KvdProcess(t, one(port, data)).ready();
  t.equal(kvd.stdout, `kvd ready: replica 1, 127.0.0.1:${port}\n`);
  t.equal((await http(port, 'GET', '/livez')).status, 200);
  await untilReady(port);
  t.match(await http(port, 'PUT', '/v1/kv/a%FF', { body: 'one' }), { status: 200, text: '{"revision":1}\n' });
  const got = await http(port, 'GET', '/v1/kv/a%FF');
  t.equal(got.text, 'one');
  t.equal(got.headers.get('kvd-mod-revision'), '1');
  const keyed = { headers: { 'Idempotency-Key': 'order-7' }, body: 'two' };
  t.match(await http(port, 'PUT', '/v1/kv/b', keyed), { status: 200, text: '{"revision":2}\n' });
  t.match(
    await http(port, 'PUT', '/v1/kv/b', keyed),
    { status: 200, text: '{"revision":2}\n' },
    'it is applied once',
  );
  t.equal((await http(port, 'PUT', '/v1/kv/b', { ...keyed, body: 'x' })).status, 409);
  t.match(await http(port, 'DELETE', '/v1/kv/none'), { text: '{"revision":2,"deleted":0}\n' });
  t.match((await http(port, 'GET', '/v1/kv?keys_only')).text, /^\{"keyBase64":"Yf8=",.*\n\{"key":"b",.*\n$/);
  t.match(await status(port), { role: 'leader', reachable: true, ready: true, revision: 2, version: /\d/ });
  const metrics = (await http(port, 'GET', '/metrics')).text;
  t.match(metrics, /^kvd_revision\{replica="1"\} 2$/m);
  t.match(metrics, /^kvd_log_write_seconds_count\{replica="1"\} [1-9]/m);
  t.match(metrics, /^kvd_request_seconds_count\{replica="1",type="mutate",result="ok"\} \d+$/m);

  const before = performance.now();
  t.equal(await kvd.kill('SIGTERM'), 0);
  t.ok(performance.now() - before < 5_000, 'within five seconds');
  for (const line of kvd.stderr.trim().split('\n'))
    t.type(JSON.parse(line), 'object', 'the log is JSON lines');

  const again = await new KvdProcess(t, ['--id', '1', '--data', data]).ready();
  t.match(again.stdout, `replica 1, 127.0.0.1:${port}`, 'without --peers it uses the stored address');
  await untilReady(port);
  t.equal((await http(port, 'GET', '/v1/kv/b')).text, 'two');
  t.match(
    await http(port, 'PUT', '/v1/kv/b', keyed),
    { status: 200, text: '{"revision":2}\n' },
    'it is still applied once',
  );
  t.equal(await again.kill('SIGINT'), 0);
});

test('startup waits for an unresponsive disk, reports that, and exits on SIGTERM', {
  skip: NO_PIPES,
}, async (t) => {
  const data = join(t.testdir({}), 'data');
  const port = first(await freePorts(1));
  const argv = one(port, data);
  const before = await new KvdProcess(t, argv).ready();
  await untilReady(port);
  await http(port, 'PUT', '/v1/kv/a', { body: 'precious' });
  await before.kill('SIGTERM');

  // Reading a named pipe blocks until a process writes to it.
  const current = join(data, 'log', 'CURRENT');
  const pipe = join(data, 'pipe');
  renameSync(current, `${current}.kept`);
  spawnSync('mkfifo', [pipe]);
  linkSync(pipe, current);
  const stopped = new KvdProcess(t, argv);
  await until(async () => (await http(port, 'GET', '/livez')).status === 200, '/livez');
  t.match(await http(port, 'GET', '/readyz'), {
    status: 503,
    text: /this replica is starting: it is reading its data/,
  });
  t.equal(await stopped.kill('SIGTERM'), 0);

  const waiting = new KvdProcess(t, argv);
  const why = /has waited for its disk for \d+ s: still reading log\/CURRENT/;
  await until(async () => why.test((await http(port, 'GET', '/readyz')).text), 'the reason');
  t.equal((await http(port, 'GET', '/livez')).status, 200);
  t.match(await http(port, 'GET', '/v1/kv/a'), { status: 503, text: why });
  await waiting.waitLogged(/"event":"disk-waits","reason":"still reading log\/CURRENT"/);
  renameSync(`${current}.kept`, current);
  closeSync(openSync(pipe, 'w'));
  await waiting.ready();
  await untilReady(port);
  t.equal((await http(port, 'GET', '/v1/kv/a')).text, 'precious');
  t.notOk(existsSync(join(data, 'set-aside')));
  t.equal(await waiting.kill('SIGTERM'), 0);
});

test('a replica that is exposed to unauthenticated clients warns at every start and in its status', async (t) => {
  const data = join(t.testdir({}), 'data');
  const port = first(await freePorts(1));
  for (const start of ['first', 'second']) {
    const kvd = await new KvdProcess(t, one(port, data, '--listen', `0.0.0.0:${port}`, '--insecure')).ready();
    const { exposure } = await status(port);
    t.match(exposure, /without TLS or tokens.* firewall/, `the ${start} start`);
    await until(() => kvd.stderr.includes('"event":"exposed"'), 'the warning');
    const line = kvd.stderr.split('\n').find((each) => each.includes('"event":"exposed"')) ?? '';
    t.match(JSON.parse(line), { level: 'warn', host: '0.0.0.0', port, reason: exposure });
    t.equal(await kvd.kill('SIGTERM'), 0);
  }
  const local = await new KvdProcess(t, one(port, data)).ready();
  t.match(await status(port), { exposure: '' }, 'a replica on loopback has nothing to say');
  t.notMatch(local.stderr, '"event":"exposed"');
});

test('on a terminal kvd writes a human-readable log, and Ctrl-C stops it', {
  skip: !HAS_TERMINAL,
}, async (t) => {
  const port = first(await freePorts(1));
  const kvd = onTerminal(t, [KVD, ...one(port, join(t.testdir({}), 'data'))]);
  t.ok(await kvd.waitForOutput(/INFO.*replica-start[^]*INFO.*leader/), 'it starts and leads');
  kvd.type('\u0003');
  t.equal(await kvd.ended, 0);
});

test('after kill -9 in the middle of writes, every acknowledged write is there', async (t) => {
  const data = join(t.testdir({}), 'data');
  const port = first(await freePorts(1));
  const kvd = await new KvdProcess(t, one(port, data)).ready();
  await untilReady(port);
  const answered: number[] = [];
  const writers = Array.from({ length: 8 }, async (_, writer) => {
    for (let i = writer; ; i += 8) {
      const reply = await http(port, 'PUT', `/v1/kv/k${i}`, { body: `v${i}` });
      if (reply.status !== 200) return;
      answered.push(i);
      if (answered.length === 200) kvd.child.kill('SIGKILL');
    }
  });
  await Promise.all(writers);
  t.equal(await kvd.ended, 'SIGKILL');
  await new KvdProcess(t, one(port, data)).ready();
  await untilReady(port);
  const lines = (await http(port, 'GET', '/v1/kv?prefix=k')).text.trim().split('\n');
  const found = new Set(lines.map((line) => (JSON.parse(line) as { key: string }).key));
  t.ok(answered.length >= 200);
  t.strictSame(
    answered.filter((i) => !found.has(`k${i}`)),
    [],
  );
});

test('a usage error exits with code 2 and a one-line explanation', async (t) => {
  const directory = t.testdir({});
  const data = join(directory, 'data');
  const port = first(await freePorts(1));
  await refuses(t, ['--id', '1', '--data', data], 2, /initial members must be given/);
  await refuses(t, [...one(port, data), '--fast'], 2, /^kvd: Unknown argument: fast$/);
  const kvd = await new KvdProcess(t, one(port, data)).ready();
  await kvd.kill('SIGTERM');
  const others = `1=127.0.0.1:${port},2=127.0.0.1:1`;
  const initialMembersDiffer =
    /belongs to a cluster bootstrapped with '1=.*', but the initial members given are '1=.*,2=/;
  await refuses(t, ['--id', '1', '--peers', others, '--data', data], 2, initialMembersDiffer);
  const help = new KvdProcess(t, ['--help']);
  t.equal(await help.ended, 0);
  t.match(help.stdout, /--election-timeout-ms/);
});

test('the path of the data directory may pass through a directory that does not exist', async (t) => {
  const directory = t.testdir({});
  const kvd = await new KvdProcess(t, one(first(await freePorts(1)), `${directory}/missing/../data`)).ready();
  t.equal(await kvd.kill('SIGTERM'), 0);
  t.same(readdirSync(directory), ['data']);
});

test('kvd waits for an address that its machine does not have yet, and can be stopped meanwhile', async (t) => {
  const port = first(await freePorts(1));
  const kvd = new KvdProcess(
    t,
    one(port, join(t.testdir({}), 'data'), '--listen', '203.0.113.1:1', '--insecure'),
  );
  await until(() => kvd.stderr.includes('own-address-missing'), 'the warning');
  t.equal(await kvd.kill('SIGTERM'), 0);
  t.equal(kvd.stdout, '');
});

test('kvd exits with 3 if its directory is in use or not its own, and with 5 if its port is taken', async (t) => {
  const directory = t.testdir({});
  const data = join(directory, 'data');
  const ports = await freePorts(2);
  const port = first(ports);
  const peers = peersOf(ports);
  const argv = ['--id', '1', '--peers', peers, '--data', data];
  const kvd = await new KvdProcess(t, argv).ready();
  await refuses(t, argv, 3, /in use by another process/);
  await refuses(
    t,
    ['--id', '2', '--peers', peers, '--data', data],
    3,
    /belongs to replica 1, this is replica 2/,
  );
  await refuses(t, one(port, join(directory, 'other')), 5, new RegExp(`127.0.0.1:${port} is already in use`));
  t.equal(await kvd.kill('SIGTERM'), 0, 'a replica without its peers ends cleanly too');
});

test('any of three replicas serves requests, a majority is enough, and one alone serves only stale reads', async (t) => {
  const directory = t.testdir({});
  const ports = await freePorts(3);
  const peers = peersOf(ports);
  const start = (i: number): KvdProcess =>
    new KvdProcess(t, ['--id', String(i + 1), '--data', join(directory, `${i}`)], { KVD_PEERS: peers });
  const replicas = ports.map((_, i) => start(i));
  await Promise.all(replicas.map((kvd) => kvd.ready()));
  await Promise.all(ports.map(untilReady));
  for (const [i, port] of ports.entries()) {
    t.match(await http(port, 'PUT', `/v1/kv/${i}`, { body: `${i}` }), { status: 200 }, `written at ${i + 1}`);
  }
  for (const port of ports)
    t.equal((await http(port, 'GET', '/v1/kv/2')).text, '2', 'linearizable everywhere');

  const leader = Number((await status(first(ports)))['leader']) - 1;
  const [survivor, other] = [0, 1, 2].filter((i) => i !== leader) as [number, number];
  const survivorPort = ports[survivor] ?? 0;
  t.equal(await replicas[leader]?.kill('SIGTERM'), 0);
  await until(async () => (await status(survivorPort))['leader'] !== leader + 1, 'another leader');
  await untilReady(survivorPort);
  t.equal((await http(survivorPort, 'PUT', '/v1/kv/after', { body: 'x' })).status, 200);

  await replicas[other]?.kill('SIGKILL');
  await until(async () => (await http(survivorPort, 'GET', '/readyz')).status === 503, 'not being ready');
  const soon = { headers: { 'Kvd-Timeout-Ms': '300' } };
  t.match((await http(survivorPort, 'GET', '/v1/kv/2', soon)).status, 503);
  t.match((await http(survivorPort, 'PUT', '/v1/kv/2', { ...soon, body: 'y' })).status, /^50[34]$/);
  t.equal((await http(survivorPort, 'GET', '/v1/kv/2?consistency=stale')).text, '2');
  t.equal((await http(survivorPort, 'GET', '/livez')).status, 200);

  start(leader);
  await untilReady(survivorPort);
  t.equal((await http(survivorPort, 'GET', '/v1/kv/after')).text, 'x');
});

test('a cluster that moves to other ports keeps its members and its data', async (t) => {
  const directory = t.testdir({});
  const startAt = async (ports: readonly number[]): Promise<KvdProcess[]> => {
    const argv = (i: number): string[] => ['--id', `${i + 1}`, '--data', join(directory, `${i}`)];
    const started = ports.map((_, i) => new KvdProcess(t, [...argv(i), '--peers', peersOf(ports)]));
    await Promise.all(started.map((kvd) => kvd.ready()));
    await Promise.all(ports.map(untilReady));
    return started;
  };
  const ports = await freePorts(6);
  const before = await startAt(ports.slice(0, 3));
  t.equal((await http(first(ports), 'PUT', '/v1/kv/a', { body: 'x' })).status, 200);
  const { clusterId } = await status(first(ports));
  await Promise.all(before.map((kvd) => kvd.kill('SIGTERM')));
  await startAt(ports.slice(3));
  for (const port of ports.slice(3)) t.equal((await http(port, 'GET', '/v1/kv/a')).text, 'x');
  t.match(await status(ports[3] ?? 0), { clusterId, address: `127.0.0.1:${ports[3]}` });
});

test('a damaged log is quarantined with a warning, and a single replica then does not bootstrap a new cluster', async (t) => {
  const directory = t.testdir({});
  const data = join(directory, 'data');
  const port = first(await freePorts(1));
  const kvd = await new KvdProcess(t, one(port, data)).ready();
  await untilReady(port);
  await http(port, 'PUT', '/v1/kv/a', { body: 'x'.repeat(10_000) });
  await kvd.kill('SIGKILL');
  flipByteInTheMiddle(join(data, 'log'));
  const damaged = await new KvdProcess(t, one(port, data)).ready();
  await damaged.waitLogged(/"level":"warn".*"event":"directory-set-aside"/);
  await damaged.waitLogged(/^kvd: WARNING: replica 1, .*set-aside/m);
  t.ok(readdirSync(data).includes('set-aside'));
  const now = await status(port);
  t.equal(now['ready'], false);
  t.match(now['reason'], /quarantined/);
  t.equal((await http(port, 'GET', '/readyz')).status, 503);
  t.equal(
    (await http(port, 'PUT', '/v1/kv/b', { body: 'y', headers: { 'Kvd-Timeout-Ms': '300' } })).status,
    503,
  );
  t.equal(await damaged.kill('SIGTERM'), 0);
});

/** Corrupts the largest WAL file of a LevelDB. */
function flipByteInTheMiddle(folder: string): void {
  const logs = readdirSync(folder).filter((name) => name.endsWith('.log'));
  const largest = logs
    .map((name) => join(folder, name))
    .sort((a, b) => statSync(b).size - statSync(a).size)[0];
  if (largest === undefined) throw new Error(`no log file in ${folder}`);
  const file = openSync(largest, 'r+');
  const at = Math.floor(statSync(largest).size / 2);
  const byte = Buffer.alloc(1);
  readSync(file, byte, 0, 1, at);
  writeSync(file, Buffer.from([(byte[0] ?? 0) ^ 0xff]), 0, 1, at);
}

const BUSY_POOL = `--require=${fileURLToPath(new URL('./support/busy-pool.cjs', import.meta.url))}`;

test('writes continue while thread pool threads are blocked, as they are in slow DNS lookups', {
  skip: NO_PIPES,
}, async (t) => {
  const directory = t.testdir({});
  const port = first(await freePorts(1));
  // The maximum number of threads that DNS lookups use.
  const pipes = Array.from({ length: 8 }, (_, i) => join(directory, `pipe-${i}`));
  t.equal(spawnSync('mkfifo', pipes).status, 0);
  const env = { NODE_OPTIONS: BUSY_POOL, BUSY_PIPES: pipes.join(','), UV_THREADPOOL_SIZE: '' };
  const kvd = await new KvdProcess(t, one(port, join(directory, 'data')), env).ready();
  await untilReady(port);
  kvd.child.kill('SIGUSR2');
  await until(() => kvd.stderr.includes('busy'), 'the threads to hang');
  const signal = AbortSignal.timeout(20_000);
  t.match(await http(port, 'PUT', '/v1/kv/a', { body: 'x', signal }), { status: 200 });
});

test('UV_THREADPOOL_SIZE sets the number of threads, which is 16 by default', async (t) => {
  for (const [given, used] of [
    ['', '16'],
    ['5', '5'],
  ] as const) {
    const kvd = new KvdProcess(t, ['--version'], { NODE_OPTIONS: BUSY_POOL, UV_THREADPOOL_SIZE: given });
    t.equal(await kvd.ended, 0);
    t.match(kvd.stderr, `threads: ${used}\n`);
  }
});

test("kvd sets its own memory limits, and keeps the user's settings", async (t) => {
  const [port = 0] = await freePorts(1);
  const flags = ['--id', '1', '--peers', peersOf([port]), '--data', t.testdir({})];
  const replica = await new KvdProcess(t, flags, { MALLOC_ARENA_MAX: '3' }).ready();
  const { pid = 0 } = replica.child;
  t.match(environmentOf(pid), { ...MEMORY_SETTINGS, MALLOC_ARENA_MAX: '3' });
  t.notMatch(replica.stderr, /warning/i);
  t.equal(await replica.kill('SIGTERM'), 0);
});

test('fault injection enabled in a configuration file can be inspected and stopped at run time', async (t) => {
  const directory = t.testdir({});
  const port = first(await freePorts(1));
  const config = join(directory, 'kvd.json');
  writeFileSync(
    config,
    JSON.stringify({
      id: 1,
      peers: `1=127.0.0.1:${port}`,
      data: join(directory, 'data'),
      'chaos-fail-rate': 1,
      'chaos-interval-ms': 50,
      'chaos-down-ms': 50,
      'chaos-roles': 'acceptor,learner,proposer',
    }),
  );
  const kvd = await new KvdProcess(t, ['--config', config]).ready();
  await until(async () => Number(kills((await http(port, 'GET', '/metrics')).text)) >= 10, 'ten kills');
  const put = await http(port, 'PUT', '/v1/chaos', { body: '{"failRate":0}' });
  t.match(JSON.parse(put.text), { failRate: 0, intervalMs: 50, roles: ['acceptor', 'learner', 'proposer'] });
  await until(async () => (await http(port, 'GET', '/v1/chaos')).text.includes('"down":[]'), 'all roles up');
  await untilReady(port);
  t.equal((await http(port, 'PUT', '/v1/kv/a', { body: 'x' })).status, 200);
  t.equal(await kvd.kill('SIGTERM'), 0);
});

test('kvd serves requests and shuts down cleanly even if its log cannot be written', async (t) => {
  const directory = t.testdir({});
  for (const [where, stderr] of [
    ['full', openSync('/dev/full', 'w')],
    ['unread', 'pipe'],
  ] as const) {
    const port = first(await freePorts(1));
    const argv = one(port, join(directory, where), '--log-level', 'debug');
    const child = spawn(KVD, argv, { stdio: ['ignore', 'ignore', stderr] });
    t.teardown(() => child.kill('SIGKILL'));
    const ended = once(child, 'exit');
    await untilReady(port);
    // Together they log more than fits into the buffer of an unread pipe.
    for (let i = 0; i < CAMPAIGNS; i++) await http(port, 'POST', '/v1/chaos/campaign');
    await untilReady(port);
    t.equal((await http(port, 'PUT', '/v1/kv/a', { body: 'x' })).status, 200, where);
    child.kill('SIGTERM');
    t.same(await ended, [0, null], where);
  }
});

function kills(metrics: string): string {
  return /^kvd_chaos_kills_total\{replica="1"\} (\d+)$/m.exec(metrics)?.[1] ?? '0';
}
