/**
 * Compares keys that have a TTL with keys that have none, each in a new cluster of three replicas: the put rate, memory
 * and start time. Then it measures how long the cluster takes to delete the keys when they all expire at once, and the
 * latency of another client in the meantime.
 */
import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect, type KvdClient, type PutOptions } from '@kvd/client';
import { defineBenchmark, integerOption, numberOption } from '../benchmark.js';
import type { Cluster } from '../harness/cluster.js';
import { withKvd } from '../harness/kvd-cluster.js';
import { describeMachine, formatMachine } from '../harness/machine.js';
import { median, quantile } from '../harness/statistics.js';
import { formatNumber, markdownTable } from '../harness/table.js';

const IN_FLIGHT = 1_024;
const VALUE_BYTES = 100;
const OTHER_KEY = 'other';
/** The pause between two rounds of the other client. */
const PROBE_INTERVAL_MS = 5;
const EXPIRY_TIMEOUT_MS = 10 * 60_000;
/** Loading keys with a TTL is assumed to take at most this many times as long as loading keys without. */
const SLOWDOWN_MAX = 4;

interface LoadResult {
  readonly putsPerSecond: number;
  /** The median of the replicas, without mapped files. */
  readonly memoryMiB: number;
  readonly startMs: number;
}

interface Latencies {
  readonly putMs: number[];
  readonly getMs: number[];
}

export const benchmark = defineBenchmark({
  options: {
    keys: integerOption('keys in each cluster', 1_000_000),
    seconds: numberOption('seconds for which the other client is measured before the keys expire', 3, 0.1),
    lead: numberOption('seconds from the first put until the keys expire; 0 estimates the time needed', 0, 0),
  },

  async run({ keys, seconds, lead }, sandbox) {
    console.log(`${formatMachine(describeMachine(sandbox.root))}\n`);
    console.error('loading keys without a TTL');
    const plain = await withKvd(sandbox, (client, cluster) => load(client, cluster, keys, undefined));
    const estimateMs = SLOWDOWN_MAX * ((1000 * keys) / plain.putsPerSecond + plain.startMs);
    const leadMs = lead > 0 ? 1000 * lead : estimateMs + 1000 * seconds;

    console.error(`loading keys that expire in ${formatNumber(leadMs / 1000)} s`);
    await withKvd(sandbox, async (client, cluster) => {
      // All keys expire together, which is the worst case.
      const expiresMs = Math.round((await client.now()) + leadMs);
      const dueMs = performance.now() + leadMs;
      const expiring = await load(client, cluster, keys, { expiresMs });
      if (performance.now() + 1000 * seconds > dueMs)
        throw new Error('the keys expired too soon to be measured: pass a longer --lead');
      // Keys with the same expiry time are deleted in key order.
      const allDeleted = deletionOf(client, keyOf(keys - 1));
      await sleep(dueMs - 1000 * seconds - performance.now());
      const other = await connect({ endpoints: cluster.endpoints, timeoutMs: EXPIRY_TIMEOUT_MS });
      const before = await probeUntil(other, sleep(dueMs - performance.now()));
      const during = await probeUntil(other, allDeleted);
      const expirySeconds = (performance.now() - dueMs) / 1000;
      await other.close();

      const loadRows = Object.entries({ 'without a TTL': plain, 'with a TTL': expiring }).map(
        ([name, { putsPerSecond, memoryMiB, startMs }]) => [
          name,
          ...[putsPerSecond, memoryMiB, startMs].map(formatNumber),
        ],
      );
      console.log(
        markdownTable([`${formatNumber(keys)} keys`, 'puts/s', 'memory MiB', 'start ms'], loadRows),
      );
      console.log(`\nAll keys were deleted ${formatNumber(expirySeconds)} s after they expired.\n`);
      const latencyRows = Object.entries({
        'before the keys expire': before,
        'while they are deleted': during,
      }).map(([name, { putMs, getMs }]) => [
        name,
        ...percentiles(putMs),
        ...percentiles(getMs),
        formatNumber(putMs.length),
      ]);
      const header = ['another client', 'put p50 ms', 'put p99 ms', 'get p50 ms', 'get p99 ms', 'samples'];
      console.log(markdownTable(header, latencyRows));
    });
  },
});

/** Puts the keys, and then restarts a follower. */
async function load(
  client: KvdClient,
  cluster: Cluster,
  keys: number,
  options: PutOptions | undefined,
): Promise<LoadResult> {
  const value = randomBytes(VALUE_BYTES);
  const startedMs = performance.now();
  let next = 0;
  const putRemaining = async (): Promise<void> => {
    while (next < keys) await client.put(keyOf(next++), value, options);
  };
  await Promise.all(Array.from({ length: IN_FLIGHT }, putRemaining));
  const putsPerSecond = (1000 * keys) / (performance.now() - startedMs);
  const memoryMiB = median(cluster.members.map((member) => cluster.memoryMiB(member, 'RssAnon')));
  const leader = await cluster.leader();
  const follower = cluster.members.find((member) => member !== leader) ?? leader;
  return { putsPerSecond, memoryMiB, startMs: await cluster.restart(follower) };
}

function keyOf(index: number): string {
  return `session/${String(index).padStart(10, '0')}`;
}

async function deletionOf(client: KvdClient, key: string): Promise<void> {
  const signal = AbortSignal.timeout(EXPIRY_TIMEOUT_MS);
  for await (const event of client.watch({ key, signal })) if (event.type === 'delete') return;
}

/** Alternates between a put and a get of OTHER_KEY until `end` settles. */
async function probeUntil(client: KvdClient, end: Promise<void>): Promise<Latencies> {
  const latencies: Latencies = { putMs: [], getMs: [] };
  const ended = end.then(() => true);
  do {
    latencies.putMs.push(await timeMs(() => client.put(OTHER_KEY, 'value')));
    latencies.getMs.push(await timeMs(() => client.get(OTHER_KEY)));
  } while (!(await Promise.race([ended, sleep(PROBE_INTERVAL_MS, false)])));
  return latencies;
}

async function timeMs(operation: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now();
  await operation();
  return performance.now() - startMs;
}

function percentiles(samplesMs: readonly number[]): string[] {
  return [0.5, 0.99].map((fraction) => formatNumber(quantile(samplesMs, fraction)));
}
