/** `npm run bench` on a machine where none of the other systems is installed. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import t, { type Test } from 'tap';
import { waitFor } from '../../packages/verify/benchmarks/src/harness/wait.js';
import type { PeersReport } from '../../packages/verify/benchmarks/src/peers/report.js';
import { root } from '../support/cluster.js';

const PEERS = ['etcd', 'zookeeper', 'nats', 'redis'];

/** `directory` is empty and serves as temporary directory and as PATH, so that no other system is found. */
function start(directory: string, args: readonly string[]): ChildProcess {
  return spawn(process.execPath, [path.join(root, 'scripts/bench.mjs'), ...args], {
    env: { ...process.env, PATH: directory, TMPDIR: directory },
    stdio: ['ignore', 'pipe', 'pipe'],
  });
}

interface Ended {
  readonly code: number;
  readonly stdout: string;
  readonly stderr: string;
}

async function run(t: Test, args: readonly string[], directory = t.testdir({})): Promise<Ended> {
  const child = start(directory, args);
  t.teardown(() => child.kill('SIGTERM'));
  let [stdout, stderr] = ['', ''];
  child.stdout?.on('data', (chunk: Buffer) => (stdout += chunk.toString()));
  child.stderr?.on('data', (chunk: Buffer) => (stderr += chunk.toString()));
  const [code] = (await once(child, 'close')) as [number];
  return { code, stdout, stderr };
}

/** Number of processes that have `directory` on their command line. */
function processesIn(directory: string): number {
  return readdirSync('/proc').filter((pid) => {
    try {
      return /^\d+$/.test(pid) && readFileSync(`/proc/${pid}/cmdline`, 'utf8').includes(directory);
    } catch {
      return false;
    }
  }).length;
}

t.test('systems that are not installed are reported and skipped, and only kvd is measured', async (t) => {
  const short = ['--rounds', '1', '--seconds', '2', '--warm-up', '0'];
  const { code, stdout, stderr } = await run(t, ['peers', '--only', 'put', ...short, '-o', 'json']);
  t.equal(code, 0, stderr);
  const result = JSON.parse(stdout) as PeersReport;
  t.match(result.systems, [{ name: 'kvd', members: 3 }]);
  t.same(
    result.skipped.map(({ what }) => what),
    PEERS,
  );
  for (const { what, reason } of result.skipped) {
    t.match(reason, /on PATH/);
    t.match(stderr, `skipping ${what}: ${reason}`);
  }
  t.same(result.failures, []);
  const [puts, ...others] = result.tables;
  t.same(others, [], 'there is no other table than the one asked for');
  t.same(
    puts?.columns.map(({ name }) => name),
    ['1', '64', '1,024'],
  );
  for (const { name, systems } of puts?.columns ?? []) {
    const { kvd } = systems;
    t.ok(kvd !== undefined && kvd.value > 0 && (kvd.p99Ms ?? 0) > 0, `${name} in flight: ${kvd?.value}/s`);
    t.same(kvd?.errors, {});
    t.equal(kvd?.samples.length, 1);
  }
  t.same(readdirSync(t.testdirName), [], 'its temporary files are removed');
});

t.test('sequential puts are reported cold and warm, with their CPU time', async (t) => {
  // Linux counts CPU time in ticks of 10 ms, so each phase must use many ticks even on a fast machine.
  const args = ['peers', '--only', 'kvd,sequential', '--rounds', '1', '--cold-puts', '200', '-o', 'json'];
  const { code, stdout, stderr } = await run(t, args);
  t.equal(code, 0, stderr);
  const { tables, skipped } = JSON.parse(stdout) as PeersReport;
  t.match(skipped, [{ what: 'sequential puts from a C client', reason: /h2load/ }]);
  const columns = tables.flatMap((table) => table.columns);
  t.same(columns.map(({ name }) => name).sort(), [
    'cold',
    'cold, follower',
    'cold, leader',
    'warm',
    'warm, follower',
    'warm, leader',
  ]);
  for (const { name, systems } of columns) t.ok((systems.kvd?.value ?? 0) > 0, name);
});

t.test('Ctrl-C stops the benchmark and all of its processes, and removes its files', async (t) => {
  const directory = t.testdir({});
  const child = start(directory, ['peers', '--only', 'put', '--seconds', '600']);
  t.teardown(() => child.kill('SIGTERM'));
  await waitFor('three replicas to run', () => processesIn(directory) === 3 || child.exitCode !== null);
  t.equal(child.exitCode, null, 'it is still running');
  child.kill('SIGINT');
  const [code] = (await once(child, 'close')) as [number];
  t.equal(code, 130);
  t.equal(processesIn(directory), 0);
  t.same(readdirSync(directory), []);
});

t.test('a system that does not start is reported with the last line that it printed', async (t) => {
  const directory = t.testdir({});
  const script = '#!/bin/sh\n[ "$1" = --version ] && echo v=7 && exit\necho no memory left\nexit 3\n';
  for (const name of ['redis-server', 'redis-benchmark']) {
    writeFileSync(path.join(directory, name), script, { mode: 0o755 });
  }
  const args = ['peers', '--only', 'neutral,redis', '--without', 'kvd', '--rounds', '1'];
  const { code, stdout } = await run(t, args, directory);
  t.equal(code, 1);
  t.match(
    stdout,
    /failed: redis, load generator, round 1 of 1: redis 1 exited with 3; last output: no memory left/,
  );
});

t.test('unknown systems, unknown options and invalid numbers are usage errors', async (t) => {
  const wrong = [
    ['--only', 'mysql'],
    ['--rounds', '0'],
    ['--seconds', 'x'],
    ['--sedonds', '1'],
  ];
  const directory = t.testdir({});
  const ended = await Promise.all(wrong.map((args) => run(t, ['peers', ...args], directory)));
  for (const [i, { code, stdout, stderr }] of ended.entries()) {
    t.equal(code, 2, String(wrong[i]));
    t.equal(stdout, '');
    t.match(stderr, 'npm run bench -- peers', 'it shows the usage');
  }
});

t.test('without a name it lists the benchmarks, and an unknown name is a usage error', async (t) => {
  const listed = await run(t, []);
  t.equal(listed.code, 0);
  t.match(listed.stdout, /^ {2}peers +kvd beside etcd/m);
  t.match(await run(t, ['nothing']), { code: 2, stdout: '', stderr: "unknown benchmark 'nothing'" });
});

t.test('the storage benchmark reports the cost of each stage', async (t) => {
  const { code, stdout, stderr } = await run(t, ['storage', '--puts', '1280', '--keys', '1280']);
  t.equal(code, 0, stderr);
  for (const stage of ['log write', 'apply', 'flush'])
    t.match(stdout, new RegExp(`^\\| ${stage} \\| \\d+\\.\\d+ `, 'm'));
});

t.test('the log benchmarks report rates, memory and disk space', async (t) => {
  const directory = t.testdir({});
  const peers = await run(t, ['log-peers', '--rounds', '1', '--seconds', '0.1'], directory);
  t.equal(peers.code, 0, peers.stderr);
  t.match(peers.stdout, 'hashicorp/raft and Dragonboat are skipped');
  for (const name of ['kvd/log', 'the floor'])
    t.match(peers.stdout, new RegExp(`^\\| ${name}( \\| [1-9][\\d,.]*){5} \\| [\\d,.]+ \\|$`, 'm'));
  const loads = await run(t, ['log-loads', '--rounds', '1', '--seconds', '0.1'], directory);
  t.equal(loads.code, 0, loads.stderr);
  t.match(loads.stdout, /^\| the same at a follower( \| [1-9][\d,.]*){2} \| {2}\|$/m);
  const growth = await run(t, ['log-growth', '--commands', '1000'], directory);
  t.equal(growth.code, 0, growth.stderr);
  t.match(growth.stdout, /^(\| [\d,.]+ ){4}\|$/m);
  const archive = await run(t, ['log-archive', '--rounds', '1', '--seconds', '0.1', '--mib', '1'], directory);
  t.equal(archive.code, 0, archive.stderr);
  t.match(archive.stdout, /^\| 100 B, 64 in flight( \| [\d,.]+ → [\d,.]+){3} \|$/m);
  t.match(archive.stdout, /^(\| [\d,.]+ ){4}\|$/m);
});

t.test('the idempotency benchmark reports memory and start time by the number of keys', async (t) => {
  const { code, stdout, stderr } = await run(t, ['idempotency', '--keys', '100', '--steps', '1']);
  t.equal(code, 0, stderr);
  t.match(stdout, /^\| 100( \| [\d,.]+){4} \|$/m);
});

t.test('the sites benchmark delays clients and replicas, so no latency is below the minimum', async (t) => {
  const args = ['sites', '--only', 'latency', '--layouts', 'witness', '--samples', '1'];
  const { code, stdout, stderr } = await run(t, args);
  t.equal(code, 0, stderr);
  const [, minimum, ...others] = /\| boston \| (.*)/.exec(stdout)?.[0].split(' | ').slice(0, -1) ?? [];
  t.equal(minimum, '110');
  t.equal(others.length, 5, 'the prediction and four operations');
  // Each of the four delays on the way may be half a millisecond short.
  for (const ms of others) t.ok(Number(ms) >= 108, `${ms} ms`);
});

t.test('the workflows benchmark reports the rates of each case, and the memory per job', async (t) => {
  const tiny = [
    '--jobs',
    '200',
    '--group-size',
    '10',
    '--concurrency',
    '8',
    '--rounds',
    '2',
    '--warm-up',
    '10',
  ];
  const { code, stdout, stderr } = await run(t, ['workflows', ...tiny, '--replicas', '1']);
  t.equal(code, 0, stderr);
  t.match(stdout, /^\| plain( \| [\d,.]+ \(100 %\)){3} \|$/m);
  for (const name of ['200 groups of 1', '20 groups of 10', 'plain, beside 200 sleeping'])
    t.match(stdout, new RegExp(`^\\| ${name}( \\| [\\d,.]+ \\(\\d+ %\\)){3} \\|$`, 'm'));
  for (const name of ['plain', '200 groups of 1', '20 groups of 10', 'sleeping'])
    t.match(stdout, new RegExp(`^\\| ${name} \\| -?[\\d,.]+ \\|$`, 'm'));
  t.match(stdout, /^the worker's memory with 200 sleeping jobs: -?[\d.]+ MiB$/m);
});

t.test('the comparison of workflow engines runs and checks every case', async (t) => {
  const { code, stdout, stderr } = await run(t, [
    'workflow-peers',
    '--only',
    'kvd',
    '--size',
    '2',
    '--seconds',
    '0.1',
  ]);
  t.equal(code, 0, stderr);
  for (const name of [
    'three steps, 64 in flight, per second',
    '20 children in a row, ms',
    '100 children at once, ms',
  ])
    t.match(stdout, new RegExp(`^\\| ${name} \\| [\\d,.]+ \\|$`, 'm'));
});

t.test('the restart benchmark reports time and memory', async (t) => {
  const { code, stdout, stderr } = await run(t, ['restart', '--keys', '250'], t.testdir({}));
  t.equal(code, 0, stderr);
  t.match(stdout, /^\| kvd( \| [1-9][\d,.]*){3} \|$/m);
});
