/**
 * `kvctl bench` on real replicas: every workload, closed and open loop, cleanup, and how it exits when it is
 * interrupted or the cluster loses its quorum.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { connect } from '@kvd/client';
import t, { type Test } from 'tap';
import { kvctlBin, type RunResult, runProgram, startCluster } from '../support/cluster.js';

interface Figures {
  readonly throughput: number;
  readonly count: number;
  readonly errors: Readonly<Record<string, number>>;
  readonly absent: number;
  readonly [latency: string]: unknown;
}

interface Report extends Figures {
  readonly operations: Readonly<Record<string, Figures>>;
  readonly interrupted: boolean;
  readonly skipped: number;
  readonly setting: { readonly prefix: string; readonly rate: number | null };
  readonly cluster: unknown;
}

const KEYS = 300;
const COUNT = 200;
const LATENCIES = ['min', 'p50', 'p90', 'p99', 'p99.9', 'max'];

const cluster = await startCluster({ replicas: 3 });
t.teardown(() => cluster.close());
const kv = await connect({ endpoints: cluster.endpoints, timeoutMs: 30_000 });
t.teardown(() => kv.close());
const env = { KVCTL_ENDPOINTS: cluster.endpoints.join(',') };
const kvctl = (args: readonly string[]): Promise<RunResult> => runProgram(kvctlBin, args, { env });
const small = ['--keys', String(KEYS), '--value-size', '50', '--warm-up', '0', '-o', 'json'];

/** Runs a benchmark to its end. @throws Error if it fails */
async function bench(args: readonly string[]): Promise<Report> {
  const { code, stdout, stderr } = await kvctl(['bench', ...args, ...small]);
  if (code !== 0) throw new Error(`bench ${args.join(' ')} ended with ${code}: ${stderr}`);
  return JSON.parse(stdout) as Report;
}

function keysLeft(): Promise<number> {
  return kv.count({ prefix: 'bench/' });
}

function sum(errors: Readonly<Record<string, number>>): number {
  return Object.values(errors).reduce((total, count) => total + count, 0);
}

t.test('every workload runs the requested number of operations, without errors', async (t) => {
  const kinds: Readonly<Record<string, readonly string[]>> = {
    put: ['put'],
    get: ['get'],
    mixed: ['put', 'get'],
    append: ['append'],
    txn: ['txn'],
    'ycsb-a': ['put', 'get'],
    'ycsb-b': ['put', 'get'],
    'ycsb-c': ['get'],
    'ycsb-d': ['get', 'insert'],
    'ycsb-e': ['insert', 'scan'],
    'ycsb-f': ['get', 'read-modify-write'],
  };
  for (const [workload, expected] of Object.entries(kinds)) {
    const report = await bench([workload, '--count', String(COUNT), '--connections', '2']);
    t.same(Object.keys(report.operations), expected, `${workload}: the kinds of operations`);
    t.equal(report.count, COUNT, `${workload}: as many as asked for`);
    const each = Object.values(report.operations);
    t.equal(
      each.reduce((total, { count }) => total + count, 0),
      COUNT,
      `${workload}: every operation is counted for its kind`,
    );
    for (const figures of [report, ...each]) {
      t.same(figures.errors, {}, `${workload}: none failed`);
      t.equal(figures.absent, 0, `${workload}: all keys were there`);
      t.ok(figures.throughput > 0);
      const latencies = LATENCIES.map((name) => figures[name] as number);
      const sorted = [...latencies].sort((a, b) => a - b);
      t.ok(
        latencies.every((ms) => ms > 0),
        `${workload}: every latency is above 0`,
      );
      t.same(latencies, sorted, `${workload}: no percentile is below a lower one`);
    }
    t.match(report.cluster, { replicas: 3, reachable: 3, versions: [/^\d/] });
  }
  t.equal(await keysLeft(), 0, 'no key is left');
});

t.test('watch: every watcher receives an event for every put', async (t) => {
  const report = await bench(['watch', '--count', String(COUNT), '--watchers', '5', '--connections', '2']);
  t.match(report, { count: COUNT * 5, watchers: 5, watchersBehind: 0, absent: 0 });
  t.match(report.operations, { put: { count: COUNT, errors: {} }, event: { count: COUNT * 5, errors: {} } });
});

t.test('an open loop reports every operation that was due as done, failed or skipped', async (t) => {
  const report = await bench(['put', '--rate', '200', '--duration', '1']);
  t.equal(report.setting.rate, 200);
  t.equal(report.count + report.skipped + sum(report.errors), 200);
  const counted = await bench(['get', '--rate', '1000', '--count', '300', '--consistency', 'stale']);
  t.equal(counted.count, 300);
  t.match(counted.setting, { consistency: 'stale' });
  const tooFast = await bench(['put', '--rate', '1000000', '--duration', '0.2', '--in-flight', '2']);
  t.ok(tooFast.skipped > 0, 'operations are skipped when the rate is too high');
});

t.test(
  'the same seed repeats the same operations on the same keys, and --keep leaves the keys',
  async (t) => {
    const versions: string[] = [];
    for (const seed of ['3', '3', '4']) {
      const args = ['ycsb-a', '--count', '100', '--in-flight', '1', '--seed', seed, '--keep'];
      const { setting } = await bench(args);
      const found: number[] = [];
      for await (const { version } of kv.scan({ prefix: setting.prefix })) found.push(version);
      t.equal(found.length, KEYS);
      versions.push(found.join());
      await kv.delete({ prefix: setting.prefix });
    }
    t.equal(versions[0], versions[1]);
    t.not(versions[0], versions[2]);
  },
);

t.test('without -o json the report is human-readable text', async (t) => {
  const { code, stdout, stderr } = await kvctl([
    'bench',
    'put',
    '--count',
    '20',
    '--keys',
    '10',
    '--warm-up',
    '0',
  ]);
  t.equal(code, 0, stderr);
  t.match(
    stdout,
    /put on 3 replicas \(kvd \d.*leader: replica \d\): closed loop, 64 in flight on 1 connection/,
  );
  t.match(stdout, /p99\.9/);
  t.equal(stderr, '', 'no progress bar outside a terminal');
});

/** Starts a benchmark that runs until it is interrupted. Resolves when it has begun to measure. */
async function startBench(
  t: Test,
  args: readonly string[],
): Promise<{ readonly interrupt: () => Promise<RunResult> }> {
  const before = await kv.revision();
  const words = [kvctlBin, 'bench', 'put', '--duration', '600', ...args, ...small];
  const child = spawn(process.execPath, words, { env: { ...process.env, ...env } });
  t.teardown(() => child.kill('SIGKILL'));
  let [stdout, stderr] = ['', ''];
  child.stdout.on('data', (chunk: Buffer) => (stdout += chunk.toString()));
  child.stderr.on('data', (chunk: Buffer) => (stderr += chunk.toString()));
  const closed = once(child, 'close');
  await cluster.waitFor('puts after those that load the keys', async () =>
    (await kv.revision()) > before + KEYS + 100 ? true : undefined,
  );
  return {
    interrupt: async () => {
      child.kill('SIGINT');
      const [code] = (await closed) as [number | null];
      return { code, stdout, stderr };
    },
  };
}

t.test('Ctrl-C stops a benchmark early: it reports what it measured and removes its keys', async (t) => {
  const running = await startBench(t, []);
  const { code, stdout } = await running.interrupt();
  t.equal(code, 130, 'the exit code that shells use for Ctrl-C');
  const report = JSON.parse(stdout) as Report;
  t.equal(report.interrupted, true);
  t.ok(report.count > 0, `${report.count} puts`);
  t.equal(await keysLeft(), 0);
});

t.test(
  'a benchmark without a quorum counts the errors, and reports which keys it could not remove',
  async (t) => {
    const running = await startBench(t, ['--timeout', '1000', '--in-flight', '4']);
    await Promise.all([cluster.kill(1), cluster.kill(2)]);
    // This put starts after those of the benchmark and waits longer, so they have failed when it fails.
    await t.rejects(kv.put('a', '1', { timeoutMs: 3_000 }));
    const { code, stdout, stderr } = await running.interrupt();
    const report = JSON.parse(stdout) as Report;
    t.ok(sum(report.errors) > 0, JSON.stringify(report.errors));
    for (const name of Object.keys(report.errors)) t.match(name, /^KVD_/);
    t.equal(code, 3, 'the keys could not be removed');
    t.match(stderr, new RegExp(`kvctl del --prefix ${report.setting.prefix}`));
  },
);
