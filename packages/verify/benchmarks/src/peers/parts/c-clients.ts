/**
 * Measures puts and gets with load generators written in C (h2load, wrk, redis-benchmark), so that the result reflects
 * the servers and not their Node.js clients. This is the part named `neutral` of the `peers` benchmark, which compares
 * kvd with other systems. Each generator opens 64 connections to the leader, with one request in flight on each, always
 * for the same key. kvd is measured through both its own HTTP API and its etcd-compatible gRPC API.
 */
import { randomBytes } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import type { Cluster } from '../../harness/cluster.js';
import { fetchText } from '../../harness/probes.js';
import { missingFromPath } from '../../harness/programs.js';
import type { Member, SystemName } from '../../harness/system.js';
import type { Comparison } from '../comparison.js';
import { h2loadOverGrpc, h2loadOverHttp, type H2loadTest, KEY } from '../h2load.js';
import { DEFAULT_DATASET } from '../load-generator.js';
import type { Sample } from '../results.js';

const CONNECTIONS = 64;
const TABLE = `Requests per second from load generators in C, ${CONNECTIONS} connections`;
const VALUE_BYTES = DEFAULT_DATASET.valueBytes;
const DEBIAN_PACKAGES = { h2load: 'nghttp2-client', wrk: 'wrk', 'redis-benchmark': 'redis-tools' };
const MS_PER_UNIT: Readonly<Record<string, number>> = { us: 0.001, ms: 1, s: 1000 };

interface LoadTest {
  readonly cluster: Cluster;
  readonly leader: Member;
  readonly operation: 'put' | 'get';
  /** Contains the value to put. */
  readonly valueFile: string;
  /** Whole seconds, which is all that h2load and wrk accept. */
  readonly seconds: number;
  /** In whole seconds too. */
  readonly warmUp: number;
}

/** One row of the report: a system, and the program that puts load on it. */
interface CClient {
  readonly label: string;
  readonly system: SystemName;
  readonly program: keyof typeof DEBIAN_PACKAGES;
  readonly measure: (test: LoadTest) => Promise<Sample>;
}

const C_CLIENTS: readonly CClient[] = [
  {
    label: 'kvd',
    system: 'kvd',
    program: 'h2load',
    measure: (test) => h2loadOverHttp(h2loadTest(test), test.leader.address),
  },
  { label: 'kvd (wrk)', system: 'kvd', program: 'wrk', measure: wrkOverHttp },
  {
    label: 'kvd (etcd API)',
    system: 'kvd',
    program: 'h2load',
    // kvd serves its etcd API on the `extra` port.
    measure: (test) => h2loadOverGrpc(h2loadTest(test), test.leader.ports.extra),
  },
  {
    label: 'etcd',
    system: 'etcd',
    program: 'h2load',
    measure: (test) => h2loadOverGrpc(h2loadTest(test), test.leader.ports.client),
  },
  { label: 'redis', system: 'redis', program: 'redis-benchmark', measure: redisBenchmark },
];

export async function measureWithCClients(comparison: Comparison): Promise<void> {
  const available = C_CLIENTS.flatMap((client) => {
    const system = comparison.systems.find(({ name }) => name === client.system);
    if (system === undefined) return [];
    const [missing] = missingFromPath(client.program, DEBIAN_PACKAGES[client.program]);
    if (missing === undefined) return [{ ...client, system }];
    comparison.skip(`${client.label} under a load generator`, missing);
    return [];
  });
  const { rounds } = comparison.options;
  const seconds = Math.ceil(comparison.options.seconds);
  const warmUp = Math.ceil(comparison.options.warmUp);
  for (let round = 1; round <= rounds; round++) {
    for (const { label, system, measure } of available) {
      await comparison.onNewCluster(
        system,
        `${label}, load generator, round ${round} of ${rounds}`,
        async (cluster) => {
          const leader = await cluster.leader();
          const valueFile = path.join(cluster.directory, 'value');
          writeFileSync(valueFile, randomBytes(VALUE_BYTES));
          for (const operation of ['put', 'get'] as const) {
            const sample = await measure({ cluster, leader, operation, valueFile, seconds, warmUp });
            comparison.results.record({ table: TABLE, column: operation, system: label, ...sample });
          }
        },
      );
    }
  }
}

function h2loadTest({ cluster, operation, valueFile, seconds, warmUp }: LoadTest): H2loadTest {
  return {
    cluster,
    operation,
    valueFile,
    load: { type: 'timed', connections: CONNECTIONS, seconds, warmUp },
  };
}

async function wrkOverHttp(test: LoadTest): Promise<Sample> {
  const { cluster, leader, operation, valueFile, seconds, warmUp } = test;
  const url = `http://${leader.address}/v1/kv/${KEY}`;
  // Make sure that the key exists, so that gets find it.
  await fetchText(url, { method: 'PUT', body: readFileSync(valueFile) });
  const script = path.join(cluster.directory, 'put.lua');
  writeFileSync(
    script,
    `wrk.method = "PUT"\nlocal f = io.open("${valueFile}", "rb")\nwrk.body = f:read("*a")\nf:close()\n`,
  );
  const put = operation === 'put' ? ['-s', script] : [];
  const runFor = (duration: number): Promise<string> =>
    runProgram(test, 'wrk', ['-t', 1, '-c', CONNECTIONS, '-d', `${duration}s`, '--latency', ...put, url]);
  if (warmUp > 0) await runFor(warmUp);
  const output = await runFor(seconds);
  const failed = Number(/Non-2xx or 3xx responses: (\d+)/.exec(output)?.[1] ?? 0);
  const [, p99, unit = ''] = /99%\s+([\d.]+)(us|ms|s)\b/.exec(output) ?? [];
  return {
    value: Number(/Requests\/sec:\s+([\d.]+)/.exec(output)?.[1]),
    p99Ms: Number(p99) * (MS_PER_UNIT[unit] ?? Number.NaN),
    errors: failed > 0 ? { failed } : {},
  };
}

/** redis-benchmark takes a number of requests instead of a duration, so a short first run estimates that number. */
async function redisBenchmark(test: LoadTest): Promise<Sample> {
  const command = test.operation === 'put' ? 'set' : 'get';
  const args = ['-p', test.leader.ports.client, '-c', CONNECTIONS, '-d', VALUE_BYTES, '-t', command, '--csv'];
  const runRequests = async (count: number): Promise<Sample> => {
    const output = await runProgram(test, 'redis-benchmark', [...args, '-n', count]);
    // The columns are test, rps, and the latencies avg, min, p50, p95, p99 and max.
    const columns = (output.trim().split('\n').at(-1) ?? '').replaceAll('"', '').split(',');
    return { value: Number(columns[1]), p99Ms: Number(columns[6]) };
  };
  const estimate = await runRequests(20_000);
  return runRequests(Math.ceil(estimate.value * test.seconds));
}

function runProgram(test: LoadTest, program: string, args: readonly (string | number)[]): Promise<string> {
  return test.cluster.sandbox.run(program, args, (test.seconds + test.warmUp + 60) * 1000);
}
