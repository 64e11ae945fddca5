/** Runs h2load, a load generator written in C, against kvd's HTTP API or the gRPC API of etcd. It always uses one key. */
import { readFileSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import type { Cluster } from '../harness/cluster.js';
import { fetchJson } from '../harness/probes.js';
import { quantile } from '../harness/statistics.js';
import { grpcFrame } from './grpc-frame.js';
import type { Sample } from './results.js';

export const KEY = 'key';
/** The time that h2load gets in addition to the duration of a timed load. */
const TIMEOUT_MS = 120_000;

/** Each connection has one request in flight. h2load accepts only whole seconds. */
type Load =
  | {
      readonly type: 'timed';
      readonly connections: number;
      readonly seconds: number;
      readonly warmUp: number;
    }
  | { readonly type: 'sequential'; readonly requests: number };

export interface H2loadTest {
  readonly cluster: Cluster;
  readonly operation: 'put' | 'get';
  /** Contains the value to put. */
  readonly valueFile: string;
  readonly load: Load;
}

export function h2loadOverHttp(test: H2loadTest, address: string): Promise<Sample> {
  const url = `http://${address}/v1/kv/${KEY}`;
  const put = test.operation === 'put' ? ['-d', test.valueFile, '-H', ':method: PUT'] : [];
  return h2load(test, ['--h1', ...put, url], async () => {
    const response = await fetch(url);
    await response.arrayBuffer();
    return Number(response.headers.get('Kvd-Version') ?? 0);
  });
}

export function h2loadOverGrpc(test: H2loadTest, port: number): Promise<Sample> {
  const origin = `http://127.0.0.1:${port}`;
  const key = Buffer.from(KEY);
  const isPut = test.operation === 'put';
  const frameFile = path.join(test.cluster.directory, `${test.operation}.grpc`);
  writeFileSync(frameFile, isPut ? grpcFrame(key, readFileSync(test.valueFile)) : grpcFrame(key));
  const url = `${origin}/etcdserverpb.KV/${isPut ? 'Put' : 'Range'}`;
  const args = ['-d', frameFile, '-H', 'content-type: application/grpc', '-H', 'te: trailers', url];
  return h2load(test, args, async () => {
    const request = { method: 'POST', body: JSON.stringify({ key: key.toString('base64') }) };
    const { kvs } = await fetchJson<{ kvs?: { version: string }[] }>(`${origin}/v3/kv/range`, request);
    return Number(kvs?.[0]?.version ?? 0);
  });
}

/**
 * Runs h2load and parses its output. A failed gRPC call has HTTP status 200, so h2load counts it as a success. Puts are
 * therefore verified by the key's version, which every put increments and `readVersion` fetches. Gets are verified by
 * the number of bytes received.
 */
async function h2load(
  { cluster, operation, valueFile, load }: H2loadTest,
  args: readonly string[],
  readVersion: () => Promise<number>,
): Promise<Sample> {
  const logFile = path.join(cluster.directory, `h2load-${operation}.log`);
  // h2load appends to its log.
  writeFileSync(logFile, '');
  const versionBefore = await readVersion();
  const isTimed = load.type === 'timed';
  const extent = isTimed
    ? ['-c', load.connections, '-D', load.seconds, '--warm-up-time', load.warmUp]
    : ['-c', 1, '-n', load.requests];
  const timeoutMs = TIMEOUT_MS + (isTimed ? (load.seconds + load.warmUp) * 1000 : 0);
  const output = await cluster.sandbox.run('h2load', [...extent, '--log-file', logFile, ...args], timeoutMs);
  const succeeded = Number(/status codes: (\d+) 2xx/.exec(output)?.[1]);
  const failed = Number(/(\d+) failed/.exec(output)?.[1]);
  const receivedBytes = Number(/\((\d+)\) data/.exec(output)?.[1]);
  const applied = (await readVersion()) - versionBefore;
  if (operation === 'put' && applied < succeeded)
    throw new Error(`h2load counted ${succeeded} puts, but only ${applied} were applied`);
  if (operation === 'get' && receivedBytes < succeeded * statSync(valueFile).size)
    throw new Error(`h2load counted ${succeeded} gets, but received only ${receivedBytes} bytes`);
  // h2load logs one line per request. The third column is its duration in µs.
  const latenciesUs = readFileSync(logFile, 'utf8')
    .trim()
    .split('\n')
    .map((line) => Number(line.split('\t')[2]));
  return {
    value: isTimed ? succeeded / load.seconds : Number(/finished in .*?([\d.]+) req\/s/.exec(output)?.[1]),
    p99Ms: quantile(latenciesUs, 0.99) / 1000,
    errors: failed > 0 ? { failed } : {},
  };
}
