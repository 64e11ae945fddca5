/**
 * Runs applications built on third-party etcd clients while leaders are killed: npm's etcd3, Go's clientv3 with the
 * locks, elections and transactions of its concurrency package, and the JSON gateway from Python. Each increments a
 * counter, which must end up at no less than the acknowledged increments and no more than those that may have been
 * applied.
 */
import { spawn } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { freePorts } from '@kvd/processes';
import { Etcd3 } from 'etcd3';
import t from 'tap';
import { startCluster, type TestCluster } from '../../../../test/support/cluster.js';
import { goProgram, NO_GO } from '../../../../test/etcd/support/go.js';

interface Count {
  readonly done: number;
  /** Increments that failed with an error that does not rule out that they were applied. */
  readonly unknown: number;
  /** Changes that a watch did not receive. */
  readonly missed?: number;
  /** The last such error. */
  readonly last?: string;
}
type Counts = Readonly<Record<string, Count>>;

const SECONDS = 12;
const PROGRAMS = path.join(import.meta.dirname, 'programs');

interface Ended {
  /** Null if the executable does not exist. */
  readonly code: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

function run(command: string, args: readonly string[], timeoutMs: number): Promise<Ended> {
  return new Promise((resolve) => {
    let [stdout, stderr] = ['', ''];
    const child = spawn(command, args, { cwd: PROGRAMS, timeout: timeoutMs, killSignal: 'SIGKILL' });
    child.stdout.on('data', (text: Buffer) => (stdout += text.toString()));
    child.stderr.on('data', (text: Buffer) => (stderr += text.toString()));
    child.on('error', (error) => resolve({ code: null, stdout, stderr: error.message }));
    child.on('close', (code, signal) =>
      resolve({ code: code ?? 1, stdout, stderr: `${stderr} ${signal ?? ''}` }),
    );
  });
}

/**
 * Disables retries. By default the client retries a write that may have been applied; a software transaction (STM) then
 * mistakes its own write for another client's and increments twice.
 */
const ONCE = { execute: (send: (context: object) => unknown) => Promise.resolve(send({})) };
/** Errors that mean that the request was never sent. */
const NOT_SENT = /ECONNREFUSED|No connection established/;

/** Increments a counter with software transactions (STM) until the time is up. */
async function countInNode(endpoints: readonly string[]): Promise<Counts> {
  const hosts = endpoints.map((endpoint) => `http://${endpoint}`);
  const etcd = new Etcd3({ hosts, faultHandling: { global: ONCE as never } });
  const end = performance.now() + SECONDS * 1_000;
  let [done, unknown, last] = [0, 0, ''];
  while (performance.now() < end) {
    try {
      await etcd.stm().transact(async (tx) => {
        await tx.put('node/count').value(((await tx.get('node/count').number()) ?? 0) + 1);
      });
      done += 1;
    } catch (error) {
      if (NOT_SENT.test(String(error))) continue;
      unknown += 1;
      last = String(error);
    }
  }
  etcd.close();
  return { 'node/count': { done, unknown, last } };
}

/** Kills and restarts the leader, twice. */
async function killLeaders(cluster: TestCluster): Promise<void> {
  for (let i = 0; i < 2; i += 1) {
    await new Promise((resolve) => setTimeout(resolve, (SECONDS * 1_000) / 4));
    const leader = await cluster.leader();
    await cluster.kill(leader);
    await cluster.leader();
    await cluster.start(leader);
  }
}

function buildGo(): string {
  const sources = readdirSync(PROGRAMS)
    .filter((name) => /^go\.|\.go$/.test(name))
    .map((name) => [name, readFileSync(path.join(PROGRAMS, name), 'utf8')] as const);
  return goProgram('etcd', ['.'], Object.fromEntries(sources));
}

async function findPython(): Promise<readonly string[] | string> {
  const { code } = await run('python3', ['--version'], 10_000);
  return code === 0 ? ['python3', 'count.py'] : 'Python is not installed';
}

t.test('counters are correct after leaders were killed, with every client library', async (t) => {
  const programs = { 'Go, clientv3': NO_GO || [buildGo()], 'Python, JSON': await findPython() };
  const ports = await freePorts(3);
  const endpoints = ports.map((port) => `127.0.0.1:${port}`);
  const flagsOf = (id: number) => ['--etcd', endpoints[id - 1] ?? ''];
  const cluster = await startCluster({ replicas: 3, flagsOf });
  t.teardown(() => cluster.close());

  const counting = Object.entries(programs).map(
    async ([name, command]): Promise<readonly [string, Counts | string]> => {
      if (typeof command === 'string') return [name, command];
      const [file = '', ...args] = command;
      const { code, stdout, stderr } = await run(
        file,
        [...args, endpoints.join(','), String(SECONDS)],
        60_000,
      );
      t.equal(code, 0, `${name}: ${stderr.slice(-2_000)}`);
      return [name, code === 0 ? (JSON.parse(stdout) as Counts) : {}];
    },
  );
  const inNode = countInNode(endpoints);
  await killLeaders(cluster);

  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  for (const [name, counts] of [
    ['Node.js, etcd3', await inNode] as const,
    ...(await Promise.all(counting)),
  ]) {
    if (typeof counts === 'string') {
      await t.test(name, { skip: counts }, () => undefined);
      continue;
    }
    for (const [key, { done, unknown, missed = 0, last = '' }] of Object.entries(counts)) {
      const value = Number((await kv.get(key))?.text());
      const told = `${name}, ${key}: ${value} of ${done} done, ${unknown} unknown ${last}`;
      t.ok(done > 0 && done <= value && value <= done + unknown, told);
      t.equal(missed, 0, `${name}: the watch missed nothing`);
    }
  }
});
