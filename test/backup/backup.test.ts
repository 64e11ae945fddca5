/**
 * Backups of real clusters: taken under load, checked and restored. The restored cluster has exactly the
 * state of one revision, and clients of the old cluster get an error.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { type KvdClient, KvdError } from '@kvd/client';
import { freePorts } from '@kvd/processes';
import { type Test, test } from 'tap';
import { shellScriptOf } from '../docs/support/manual.js';
import { kvctlBin, root, startCluster, type TestCluster } from '../support/cluster.js';
import { http, KvdProcess, until } from '../support/kvd-process.js';

interface Ran {
  readonly code: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

async function kvctl(endpoints: readonly string[], ...args: readonly string[]): Promise<Ran> {
  const words = [kvctlBin, '-e', endpoints.join(','), '-o', 'json', '--timeout', '20000', ...args];
  const child = spawn(process.execPath, words, { stdio: ['ignore', 'pipe', 'pipe'] });
  let stdout = '';
  let stderr = '';
  child.stdout.on('data', (bytes: Buffer) => (stdout += bytes.toString()));
  child.stderr.on('data', (bytes: Buffer) => (stderr += bytes.toString()));
  const [code] = (await once(child, 'close')) as [number | null];
  return { code, stdout, stderr };
}

function json(t: Test, ran: Ran): Record<string, unknown> {
  t.equal(ran.code, 0, ran.stderr);
  return JSON.parse(ran.stdout) as Record<string, unknown>;
}

/** Puts one new key after another, and records the revision of each acknowledged put. */
class Puts {
  readonly acknowledged = new Map<string, number>();
  private stopping = false;
  private readonly lanes: Promise<void>[];

  constructor(kv: KvdClient, lanes: number) {
    this.lanes = Array.from({ length: lanes }, (_, lane) => this.run(kv, lane));
  }

  async stop(): Promise<void> {
    this.stopping = true;
    await Promise.all(this.lanes);
  }

  private async run(kv: KvdClient, lane: number): Promise<void> {
    for (let i = 0; !this.stopping; i += 1) {
      const key = `lane ${lane} key ${i}`;
      const { revision } = await kv.put(key, valueOf(key));
      this.acknowledged.set(key, revision);
    }
  }
}

const valueOf = (key: string): string => `${key} `.repeat(8);

/** Replaces the data directories of a stopped cluster by those in `from`. */
function moveIn(cluster: TestCluster, from: string): void {
  for (const id of cluster.ids) {
    cluster.wipe(id);
    renameSync(path.join(from, `replica-${id}`), cluster.dataDir(id));
  }
}

const peersOf = (cluster: TestCluster): string =>
  cluster.ids.map((id) => `${id}=${cluster.address(id)}`).join(',');

async function codeOf(promise: Promise<unknown>): Promise<string> {
  try {
    await promise;
    return 'done';
  } catch (error) {
    return error instanceof KvdError ? error.code : String(error);
  }
}

test('a backup taken under load restores every write up to its revision, and no later one', async (t) => {
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  const old = await cluster.connect();
  t.teardown(() => old.close());
  const { lease } = json(t, await kvctl(cluster.endpoints, 'lease', 'grant', '3600'));
  t.equal((await kvctl(cluster.endpoints, 'put', 'leased', 'still here', '--lease', String(lease))).code, 0);
  await http(portOf(cluster, 1), 'PUT', '/v1/kv/ordered', {
    headers: { 'Idempotency-Key': 'order-7' },
    body: 'once',
  });
  const puts = new Puts(old, 4);
  const file = path.join(cluster.dir, 'while-writing.backup');
  const saves = [];
  let leases = 1;
  // Each replica in turn, leader or follower, must save everything that was acknowledged before it began.
  for (const id of cluster.ids) {
    const size = puts.acknowledged.size;
    await until(() => puts.acknowledged.size > size + 300, 'more writes');
    const before = Math.max(...puts.acknowledged.values());
    // Granting a lease creates no revision, but the backup must still contain it.
    await kvctl(cluster.endpoints, 'lease', 'grant', '3600');
    leases += 1;
    const saved = json(t, await kvctl([cluster.address(id)], 'snapshot', 'save', file, '--overwrite'));
    t.equal(saved['replica'], id);
    t.equal(saved['leases'], leases, 'it has the lease that was granted just before');
    t.ok(Number(saved['revision']) >= before, `revision ${String(saved['revision'])} of at least ${before}`);
    saves.push(saved);
  }
  const size = puts.acknowledged.size;
  await until(() => puts.acknowledged.size > size + 100, 'writes after the backup');
  await puts.stop();
  const saved = saves.at(-1) ?? {};
  const revision = Number(saved['revision']);
  const status = json(t, await kvctl([], 'snapshot', 'status', file));
  t.match(status, { ...saved, ms: undefined }, 'status reports the same as save');

  const restored = path.join(cluster.dir, 'restored');
  const said = json(
    t,
    await kvctl([], 'snapshot', 'restore', file, '--data', restored, '--peers', peersOf(cluster)),
  );
  const firstRevision = Number(said['revision']);
  t.equal(said['compactRevision'], firstRevision);
  t.ok(firstRevision >= revision + 1_000_000_000);
  const again = ['--data', path.join(cluster.dir, 'again'), '--peers', peersOf(cluster)];
  const second = json(t, await kvctl([], 'snapshot', 'restore', file, ...again));
  t.ok(Number(second['revision']) > firstRevision, 'a later restore continues higher');
  t.equal(said['contentHash'], saved['contentHash'], 'the hash is that of the backup');
  t.not(said['clusterId'], saved['clusterId']);

  // The new cluster replaces the old one at the same addresses, without notifying any client.
  await Promise.all(cluster.ids.map((id) => cluster.stop(id)));
  moveIn(cluster, restored);
  await Promise.all(cluster.ids.map((id) => cluster.start(id)));
  await cluster.waitReady();
  await cluster.waitSameState();
  for (const each of await cluster.statuses())
    t.match(each, { clusterId: said['clusterId'], reason: '', compactRevision: firstRevision });

  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const found = new Map<string, string>();
  for await (const entry of kv.scan({ prefix: 'lane ' })) found.set(entry.key, entry.text());
  const wrong = [...puts.acknowledged].filter(([key, at]) =>
    at <= revision ? found.get(key) !== valueOf(key) : found.has(key),
  );
  t.same(wrong, [], 'exactly the keys that were put up to the revision of the backup are there');
  t.equal(found.size, [...puts.acknowledged.values()].filter((at) => at <= revision).length);
  t.ok(found.size < puts.acknowledged.size, 'some keys were put after the backup');

  await t.test('watches, reads and clients that still refer to the old cluster get an error', async (t) => {
    const latest = Math.max(...puts.acknowledged.values());
    for (const fromRevision of [1, revision, revision + 1, latest + 1]) {
      const events = kv.watch({ prefix: '', fromRevision });
      t.equal(await codeOf(events[Symbol.asyncIterator]().next()), 'KVD_COMPACTED', `from ${fromRevision}`);
      t.equal(await codeOf(kv.get('leased', { revision: fromRevision })), 'KVD_COMPACTED');
    }
    const resumed = await http(portOf(cluster, 2), 'GET', '/v1/watch?prefix=', {
      headers: { 'Last-Event-ID': String(latest) },
    });
    t.match(resumed, { status: 410, text: /KVD_COMPACTED/ });
    const refused = await old.put('from the past', '1').catch((error: unknown) => error);
    t.match(
      refused,
      { code: 'KVD_WRONG_CLUSTER', outcome: 'not-done' },
      'a client of the old cluster does not write to the new one',
    );
    t.equal(await kv.get('from the past'), undefined);
  });

  await t.test('revisions keep increasing, and leases and idempotency keys are preserved', async (t) => {
    t.ok((await kv.put('new', '1')).revision > firstRevision);
    t.match(json(t, await kvctl(cluster.endpoints, 'lease', 'show', String(lease))), { lease });
    t.equal((await kv.get('leased'))?.text(), 'still here');
    const again = await http(portOf(cluster, 3), 'PUT', '/v1/kv/ordered', {
      headers: { 'Idempotency-Key': 'order-7' },
      body: 'once',
    });
    t.ok(
      (JSON.parse(again.text) as { revision: number }).revision <= revision,
      'the put was applied before the backup, and not again',
    );
  });

  await t.test('a wiped replica of the new cluster gets its state from the others', async (t) => {
    const leader = await cluster.leader();
    const follower = cluster.ids.find((id) => id !== leader) ?? 1;
    await cluster.kill(follower);
    cluster.wipe(follower);
    await cluster.start(follower);
    await cluster.waitReady();
    t.ok(await cluster.waitSameState());
  });
});

test('a restore that is killed halfway leaves no directory that starts as a cluster', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  await Promise.all(Array.from({ length: 200 }, (_, i) => kv.put(`key ${i}`, 'x'.repeat(10_000))));
  await kv.close();
  const file = path.join(cluster.dir, 'whole.backup');
  json(t, await kvctl(cluster.endpoints, 'snapshot', 'save', file));
  const bytes = readFileSync(file);

  const [port = 0] = await freePorts(1);
  const data = path.join(cluster.dir, 'killed');
  const peers = `1=127.0.0.1:${port}`;
  const words = [kvctlBin, 'snapshot', 'restore', '-', '--data', data, '--peers', peers];
  const restore = spawn(process.execPath, words, { stdio: ['pipe', 'inherit', 'inherit'] });
  // The restore is killed before it has read all of its input.
  restore.stdin.on('error', () => undefined);
  restore.stdin.write(bytes.subarray(0, bytes.length / 2));
  await until(
    () => existsSync(path.join(data, 'replica-1', 'state', 'CURRENT')),
    'the restore to begin the state',
  );
  restore.kill('SIGKILL');
  await once(restore, 'close');
  t.notOk(existsSync(path.join(data, 'replica-1', 'identity.json')));

  const kvd = await new KvdProcess(t, [
    '--id',
    '1',
    '--peers',
    peers,
    '--data',
    path.join(data, 'replica-1'),
  ]).ready();
  await kvd.waitLogged(/WARNING.*identity file is missing/);
  t.match((await http(port, 'GET', '/readyz')).status, 503);
  t.match(await http(port, 'GET', '/v1/status'), { text: /"role":"founding".*quarantined/ });
  t.equal(await kvd.kill('SIGTERM'), 0);
  const again = await kvctl([], 'snapshot', 'restore', file, '--data', data, '--peers', peers);
  t.match(again, { code: 4, stderr: /KVCTL_BACKUP_NOT_EMPTY/ });
});

test('a file that is truncated, altered or not a backup is rejected, and nothing is written', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const file = path.join(cluster.dir, 'whole.backup');
  json(t, await kvctl(cluster.endpoints, 'put', 'a', '1'));
  const saved = json(t, await kvctl(cluster.endpoints, 'snapshot', 'save', file));
  const bytes = readFileSync(file);
  t.equal(saved['bytes'], bytes.length);
  const bad = path.join(cluster.dir, 'bad.backup');
  const data = path.join(cluster.dir, 'new');
  const middle = bytes.length >> 1;
  const flipped = Buffer.from(bytes);
  flipped[middle] = (flipped[middle] ?? 0) ^ 1;
  for (const [content, kind] of [
    [bytes.subarray(0, middle), 'DAMAGED'],
    [bytes.subarray(0, bytes.length - 1), 'DAMAGED'],
    [flipped, 'DAMAGED'],
    [Buffer.from('{"key":"a","value":"1"}\n'), 'NO_BACKUP'],
  ] as const) {
    writeFileSync(bad, content);
    t.match(await kvctl([], 'snapshot', 'status', bad), { code: 1, stdout: /"whole":false/ });
    const refused = await kvctl([], 'snapshot', 'restore', bad, '--data', data, '--peers', '1=127.0.0.1:1');
    t.match(refused, { code: 4, stderr: new RegExp(`KVCTL_BACKUP_${kind}`) });
    t.same(existsSync(data) ? readdirSync(data) : [], []);
  }
});

function portOf(cluster: TestCluster, id: number): number {
  return Number(cluster.address(id).split(':')[1]);
}

test('the commands of docs/guide/BACKUP.md work as written', async (t) => {
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  await kv.put('a', '1');
  await kv.close();
  const directory = t.testdir({});
  const ports = await freePorts(3);
  const env = {
    ...process.env,
    PATH: `${path.join(root, 'bin')}${path.delimiter}${process.env.PATH}`,
    KVCTL_ENDPOINTS: cluster.endpoints.join(','),
  };
  const here = (command: string): string =>
    command
      .replace(/10\.0\.0\.(\d):15000/g, (_, id: string) => cluster.address(Number(id)))
      .replace(/10\.0\.1\.(\d):15000/g, (_, id: string) => `127.0.0.1:${ports[Number(id) - 1]}`);
  let daemons = 0;
  for (const typed of typedIn('docs/guide/BACKUP.md')) {
    // The archive contains no earlier point in time.
    const command = typed.replace(/--at \S+/, '--revision 1');
    if (command.startsWith('kvctl archive run')) {
      const run = spawn('sh', ['-c', `exec ${command}`], { cwd: directory, env, stdio: 'ignore' });
      t.teardown(() => run.kill());
      const hasBase = (): boolean => readdirSync(directory).includes('archive') && hasBackup(directory);
      await until(hasBase, 'the first base of the archive');
      continue;
    }
    if (command.startsWith('kvd ')) {
      await new KvdProcess(t, command.split(' ').slice(1), {}, directory).ready();
      daemons += 1;
      continue;
    }
    const child = spawn('bash', ['-o', 'pipefail', '-c', here(command)], {
      cwd: directory,
      env,
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    let said = '';
    child.stdout.on('data', (bytes: Buffer) => (said += bytes.toString()));
    child.stderr.on('data', (bytes: Buffer) => (said += bytes.toString()));
    const [code] = (await once(child, 'close')) as [number | null];
    t.equal(code, 0, `${command}\n${code === 0 ? '' : said}`);
  }
  t.equal(daemons, 1);
  t.match(readdirSync(directory).sort(), [
    'archive',
    'before',
    /^kvd-\d{4}-\d\d-\d\d\.backup$/,
    'kvd.backup',
    'kvd.backup.gz',
    'restored',
  ]);
});

function hasBackup(directory: string): boolean {
  return readdirSync(path.join(directory, 'archive')).some((name) => name.endsWith('.backup'));
}

function typedIn(page: string): string[] {
  const script = shellScriptOf(page, 'test/backup/backup.test.ts')?.code ?? '';
  // A command may continue on the next line.
  return script.trim().split(/(?<!&&)\n/);
}
