/**
 * Replicas that lag, lose their disk or find it corrupted, on real processes and LevelDB directories. They recover from
 * their peers, and never vote when they may have forgotten a promise.
 */
import {
  cpSync,
  openSync,
  closeSync,
  readFileSync,
  readdirSync,
  rmSync,
  statSync,
  truncateSync,
  writeSync,
} from 'node:fs';
import { randomBytes } from 'node:crypto';
import path from 'node:path';
import { connect } from '@kvd/client';
import { freePorts } from '@kvd/processes';
import { type Test, test } from 'tap';
import { BadSectors, noBadSectors } from './support/bad-sectors.js';
import { kvctlBin, type RunResult, runProgram, startCluster, type TestCluster } from '../support/cluster.js';
import { http, KvdProcess, status as statusOf, until, untilReady } from '../support/kvd-process.js';

const KEYS = 40;
const MIB = 1024 * 1024;

async function putAll(cluster: TestCluster, prefix: string, count = KEYS): Promise<void> {
  const kv = await cluster.connect();
  await Promise.all(Array.from({ length: count }, (_, i) => kv.put(`${prefix}${i}`, `value ${i}`)));
  await kv.close();
}

async function readAll(cluster: TestCluster, prefix: string, count = KEYS): Promise<number> {
  const kv = await cluster.connect();
  let right = 0;
  for (let i = 0; i < count; i++) if ((await kv.get(`${prefix}${i}`))?.text() === `value ${i}`) right += 1;
  await kv.close();
  return right;
}

/** The write-ahead log (WAL) file of a LevelDB, which holds its latest writes. */
function levelLogOf(directory: string): string {
  const files = readdirSync(directory).filter((name) => name.endsWith('.log'));
  const largest = files
    .map((name) => path.join(directory, name))
    .sort((a, b) => statSync(b).size - statSync(a).size)[0];
  if (largest === undefined) throw new Error(`no write-ahead file in ${directory}`);
  return largest;
}

function flipByteInTheMiddle(file: string): void {
  const bytes = readFileSync(file);
  const middle = Math.floor(bytes.length / 2);
  const handle = openSync(file, 'r+');
  writeSync(handle, Buffer.of((bytes[middle] as number) ^ 0x40), 0, 1, middle);
  closeSync(handle);
}

const DAMAGES: readonly { readonly name: string; readonly inflict: (directory: string) => void }[] = [
  { name: 'its directory is wiped', inflict: (directory) => rmSync(directory, { recursive: true }) },
  {
    name: 'a byte in the middle of its log is flipped',
    inflict: (directory) => flipByteInTheMiddle(levelLogOf(path.join(directory, 'log'))),
  },
  {
    // The last write alone might not have been acknowledged.
    name: 'the last writes of its log are cut off',
    inflict: (directory) => {
      const segment = path.join(directory, 'log', '000001.wal');
      truncateSync(segment, readFileSync(segment).findLastIndex((byte) => byte !== 0) - 2_000);
    },
  },
  {
    name: 'the CURRENT of its log is gone',
    inflict: (directory) => rmSync(path.join(directory, 'log', 'CURRENT')),
  },
];

for (const { name, inflict } of DAMAGES) {
  test(`replica 3 does not vote while replica 1 is down, after ${name}`, async (t) => {
    const cluster = await startCluster({ replicas: 3 });
    t.teardown(() => cluster.close());
    await putAll(cluster, 'k');
    const before = (await cluster.status(3))?.incarnation;
    await cluster.kill(1);
    await putAll(cluster, 'later');
    await cluster.kill(3);
    inflict(cluster.dataDir(3));
    await cluster.start(3);

    await isCaughtUpLearner(cluster, 3);
    const status = await cluster.status(3);
    t.not(status?.incarnation, before, 'it has a new incarnation');
    t.match(status?.reason ?? '', /does not vote/, 'status says why it is a learner');
    t.equal(await staleRead(cluster, 3, 'later7'), 'value 7', 'it has learned everything and serves reads');
    for (const id of [2, 3])
      t.equal(await tryPut(cluster, id), 503, `replica ${id} refuses writes while replica 1 is down`);
    if (name !== DAMAGES[0]?.name) await cluster.waitLogged(3, /directory-set-aside/);
    if (name === DAMAGES[1]?.name) await isToldUntilSeen(t, cluster);

    await cluster.restart(1);
    t.equal(await tryPut(cluster, 3), 200, 'writes are accepted again when replica 1 is back');
    t.equal(await readAll(cluster, 'k'), KEYS);
    t.equal(await readAll(cluster, 'later'), KEYS, 'everything acknowledged is there');
    await cluster.waitFor('replica 3 to vote again', async () => {
      const { role = '' } = (await cluster.status(3)) ?? {};
      return role === 'follower' || role === 'leader' || undefined;
    });
    await cluster.waitSameState();
  });
}

/** Asserts that replica 3 reports its repair in status and metrics until the `repairs` file is deleted. */
async function isToldUntilSeen(t: Test, cluster: TestCluster): Promise<void> {
  const { port } = new URL(`http://${cluster.address(3)}`);
  const told = async () => ({
    status: (await http(Number(port), 'GET', '/v1/status')).text,
    metrics: (await http(Number(port), 'GET', '/metrics')).text,
  });
  t.match(await told(), {
    status: /"repairs":\[\{"atMs":\d+,"part":"log"/,
    metrics: /^kvd_damage_repaired\{part="log",replica="3"\} 1$/m,
  });
  rmSync(path.join(cluster.dataDir(3), 'repairs'));
  t.notMatch((await told()).status, /repairs/);
  t.match((await told()).metrics, /^kvd_damage_repaired\{part="log",replica="3"\} 0$/m);
}

test('a replica that lost its state but not its log keeps voting', async (t) => {
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  await putAll(cluster, 'k');
  const before = (await cluster.status(3))?.incarnation;
  await cluster.kill(1);
  await cluster.kill(3);
  rmSync(path.join(cluster.dataDir(3), 'state'), { recursive: true });
  await cluster.restart(3);
  t.equal(await tryPut(cluster, 2), 200, 'replicas 2 and 3 are a majority');
  const status = await cluster.status(3);
  t.equal(status?.incarnation, before, 'it has the same incarnation');
  t.not(status?.role, 'learner');
  t.equal(await readAll(cluster, 'k'), KEYS);
  await cluster.waitSameState([2, 3]);
});

test('a replica crashes on bad disk sectors, and rebuilds its state at the next start', {
  skip: noBadSectors,
}, async (t) => {
  const bad = new BadSectors(t);
  const cluster = await startCluster({ replicas: 3, env: bad.env });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  // More data than LevelDB's read cache holds.
  const keys = Array.from({ length: 14 }, (_, i) => `large${i}`);
  for (const key of keys) await kv.put(key, randomBytes(MIB));
  await kv.close();
  const before = (await cluster.status(3))?.incarnation;
  // A restart flushes the latest writes to table files, and leaves nothing in memory.
  await cluster.stop(3);
  await cluster.restart(3);
  const values = path.join(cluster.dataDir(3), 'values');
  for (const name of readdirSync(values).filter((file) => file.endsWith('.ldb'))) {
    const table = path.join(values, name);
    for (let offset = 0; offset < statSync(table).size; offset += MIB / 4) bad.spoil(table, offset);
  }
  while (cluster.isRunning(3))
    for (const key of keys) await staleRead(cluster, 3, key).catch(() => undefined);
  t.same(await cluster.ended(3), { code: null, signal: 'SIGBUS' });

  await cluster.restart(3);
  await cluster.waitLogged(3, /the state was dropped and is being rebuilt: .*cannot be read: EIO/);
  t.equal((await cluster.status(3))?.incarnation, before, 'it votes as before');
  await cluster.waitSameState();
});

test('a replica whose directory was replaced by an older copy exits, and restarts as a learner', async (t) => {
  const cluster = await startCluster({ replicas: 3, flags: ['--readmit', 'manual'] });
  t.teardown(() => cluster.close());
  await putAll(cluster, 'k');
  await cluster.stop(3);
  const copy = path.join(t.testdir({}), 'copy');
  cpSync(cluster.dataDir(3), copy, { recursive: true });
  await cluster.restart(3);
  await putAll(cluster, 'later');
  await cluster.waitSameState();
  await cluster.kill(3);
  rmSync(cluster.dataDir(3), { recursive: true });
  cpSync(copy, cluster.dataDir(3), { recursive: true });
  await cluster.start(3);
  t.same(await cluster.ended(3), { code: 4, signal: null }, 'storage failed');
  t.match(cluster.log(3), /older copy of itself/);
  await cluster.start(3);
  await isCaughtUpLearner(cluster, 3);
  t.equal(await readAll(cluster, 'later'), KEYS);
});

test('a single replica with a corrupted log does not bootstrap a new cluster', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  await putAll(cluster, 'k');
  await cluster.kill(1);
  flipByteInTheMiddle(levelLogOf(path.join(cluster.dataDir(1), 'log')));
  await cluster.start(1);
  const status = await cluster.waitFor('an answer', async () => (await cluster.status(1)) ?? undefined);
  t.equal(status.role, 'founding');
  t.match(status.reason, /quarantined/);
  t.equal(await tryPut(cluster, 1), 503, 'it refuses writes');
  const still = await cluster.status(1);
  t.equal(still?.clusterId, '', 'it belongs to no cluster');
  t.equal(still?.ready, false);

  await cluster.kill(1);
  await cluster.start(1);
  await cluster.waitFor('an answer', async () => (await cluster.status(1)) ?? undefined);
  t.equal(await tryPut(cluster, 1), 503, 'it still refuses writes after another start');
});

test('a replica that was down while the log was truncated catches up by snapshot', async (t) => {
  const cluster = await startCluster({ replicas: 3, flags: ['--snapshot-slots', '300'] });
  t.teardown(() => cluster.close());
  await putAll(cluster, 'early');
  await cluster.kill(3);
  const missedFrom = (await cluster.status(1))?.chosenThrough ?? 0;
  const kv = await cluster.connect();
  const cutAbove = async (): Promise<true | undefined> => {
    const statuses = await Promise.all([1, 2].map((id) => cluster.status(id)));
    return statuses.every((status) => (status?.cutThrough ?? 0) > missedFrom + 100) ? true : undefined;
  };
  // Puts one key after another, so that each put takes its own slot.
  for (let i = 0; (await cutAbove()) === undefined; i++) await kv.put(`missed${i % 500}`, `value ${i % 500}`);
  await kv.delete('early0');
  await kv.close();
  await cluster.restart(3);
  await cluster.waitSameState();
  await cluster.waitLogged(3, /snapshot-installed/);
  t.equal(await staleRead(cluster, 3, 'missed250'), 'value 250');
  t.equal(
    await staleRead(cluster, 3, 'early0'),
    undefined,
    'a key that was deleted meanwhile is gone there too',
  );
  await cluster.kill(1);
  await cluster.leader();
  t.equal(await tryPut(cluster, 3), 200, 'it votes like any other');
});

async function isCaughtUpLearner(cluster: TestCluster, id: number): Promise<void> {
  const goal = (await cluster.status(2))?.chosenThrough ?? 0;
  await cluster.waitFor(`replica ${id} to be a learner that knows ${goal} slots`, async () => {
    const status = await cluster.status(id);
    return status?.role === 'learner' && status.appliedThrough >= goal && goal > 1 ? true : undefined;
  });
}

async function tryPut(cluster: TestCluster, id: number): Promise<number> {
  const answer = await fetch(`http://${cluster.address(id)}/v1/kv/probe`, {
    method: 'PUT',
    body: 'x',
    headers: { 'Kvd-Timeout-Ms': '2000' },
  });
  await answer.text();
  return answer.status;
}

async function staleRead(cluster: TestCluster, id: number, key: string): Promise<string | undefined> {
  const answer = await fetch(`http://${cluster.address(id)}/v1/kv/${key}?consistency=stale`);
  const text = await answer.text();
  return answer.status === 200 ? text : undefined;
}

test('the replica that bootstrapped a cluster restarts first, with an empty disk', async (t) => {
  const { data, start, first, addresses } = await grown(t);
  const kvctl = (...words: readonly string[]): Promise<RunResult> =>
    runProgram(kvctlBin, [...words, '--endpoints', addresses.join(), '--timeout', '3000']);
  const kv = await connect({ endpoints: addresses, timeoutMs: 2_000 });
  t.teardown(() => kv.close());
  t.equal((await kv.get('a'))?.text(), 'kept');

  let running = start.all();
  /** Stops all replicas, and starts the one that bootstrapped the cluster on an empty disk. */
  const loseInitialMember = async (): Promise<KvdProcess> => {
    await Promise.all(running.map((kvd) => kvd.kill('SIGTERM')));
    rmSync(data(1), { recursive: true });
    const initialMember = await start.one(1);
    await untilReady(first);
    t.equal((await http(first, 'GET', '/v1/kv/a')).status, 404, 'it cannot know of the others');
    return initialMember;
  };
  const founder = await loseInitialMember();
  await t.rejects(
    kv.get('a'),
    /(this is|belongs to) cluster .*, not /,
    'a client that knows its cluster refuses the new one',
  );
  const second = await start.one(2);
  for (const words of [['get', 'a'], ['put', 'a', 'x'], ['member', 'list'], ['status']])
    t.match(await kvctl(...words), { code: 4, stderr: /KVD_WRONG_CLUSTER.* cluster/ }, words.join(' '));
  t.equal((await statusOf(first))['role'], 'leader', 'one replica alone stops nobody');

  running = [second, await start.one(3)];
  t.equal(await founder.ended, 6, 'it does not join by itself, although nothing was written');

  const writer = await loseInitialMember();
  t.equal((await http(first, 'PUT', '/v1/kv/b', { body: 'new' })).status, 200);
  running = [await start.one(2), await start.one(3)];
  t.equal(await writer.ended, 6, 'what somebody has written is not put away');
  const why =
    /The data written here since then is in .* move .* away and start with --join .*delete .*removed/;
  t.match(writer.stderr, why);
  const again = start.process(1);
  t.equal(await again.ended, 6);
  t.match(again.stderr, why);
  await until(async () => (await kvctl('get', 'a')).stdout === 'kept\n', 'the others to answer');
  t.match((await kvctl('status')).stdout, /another cluster answered at its address/);
  rmSync(path.join(data(1), 'removed'));
  const [elsewhere = 0] = await freePorts(1);
  const where = `127.0.0.1:${elsewhere}`;
  await new KvdProcess(t, ['--id', '1', '--peers', `1=${where}`, '--data', data(1)]).ready();
  await untilReady(elsewhere);
  t.equal((await http(elsewhere, 'GET', '/v1/kv/b')).text, 'new', 'and it can be read');
});

test('the operator of a sole founder is told to use --join, which survives the loss of its disk', async (t) => {
  const { data, start, first, addresses } = await grown(t);
  for (const kvd of start.all()) t.notMatch(kvd.stderr, /second cluster/);

  await Promise.all(start.all().map((kvd) => kvd.kill('SIGTERM')));
  const founder = start.process(1);
  const advice = ['--join', addresses.slice(1).join(), '--advertise', addresses[0] ?? ''];
  t.equal(await founder.ended, 2, 'its first command line is refused');
  t.match(founder.stderr, `replace --peers with ${advice.join(' ')}`);

  rmSync(data(1), { recursive: true });
  const advised = new KvdProcess(t, ['--id', '1', '--data', data(1), ...advice]);
  await until(async () => advised.stderr.includes('join-waits'), 'it to wait for the others');
  await Promise.all([start.one(2), start.one(3), advised.ready()]);
  await until(async () => (await http(first, 'GET', '/v1/kv/a')).text === 'kept', 'its data');
});

/**
 * A cluster that one replica bootstrapped and two others joined. The founder runs without its --peers while they are
 * added, but `start` gives each replica its first command line.
 */
async function grown(t: Test) {
  const directory = t.testdir({});
  const ports = await freePorts(3);
  const [first = 0] = ports;
  const addresses = ports.map((port) => `127.0.0.1:${port}`);
  const data = (id: number): string => path.join(directory, `${id}`);
  const started = new Map<number, KvdProcess>();
  const start = {
    process(id: number): KvdProcess {
      const own = addresses[id - 1] ?? '';
      const how = id === 1 ? ['--peers', `1=${own}`] : ['--join', addresses[0] ?? '', '--listen', own];
      const fast = { KVD_ELECTION_TIMEOUT_MS: '300', KVD_HEARTBEAT_MS: '40' };
      const kvd = new KvdProcess(t, ['--id', `${id}`, '--data', data(id), ...how], fast);
      started.set(id, kvd);
      return kvd;
    },
    one: (id: number): Promise<KvdProcess> => start.process(id).ready(),
    all: (): readonly KvdProcess[] => [...started.values()],
  };
  await start.one(1);
  await untilReady(first);
  t.equal((await http(first, 'PUT', '/v1/kv/a', { body: 'kept' })).status, 200);
  await start.all()[0]?.kill('SIGTERM');
  started.set(
    1,
    await new KvdProcess(t, ['--id', '1', '--data', data(1), '--advertise', addresses[0] ?? '']).ready(),
  );
  for (const id of [2, 3]) {
    await start.one(id);
    const add = ['member', 'add', `${id}`, '--endpoints', addresses[0] ?? ''];
    await until(async () => (await runProgram(kvctlBin, add)).code === 0, `replica ${id} to be added`);
  }
  return { data, start, first, addresses };
}
