/**
 * Measures what erasures cost: the latency of another client's puts and gets, and the replicas' disk writes, under the
 * same steady load with and without erasures. Also measures the time until all replicas have purged an erasure.
 */
import { randomBytes, randomInt } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect, type KvdClient } from '@kvd/client';
import { defineBenchmark, integerOption, numberOption } from '../benchmark.js';
import type { Cluster } from '../harness/cluster.js';
import { withKvd } from '../harness/kvd-cluster.js';
import { describeMachine, formatMachine } from '../harness/machine.js';
import { median, quantile } from '../harness/statistics.js';
import { formatNumber, markdownTable } from '../harness/table.js';

const LOADING_IN_FLIGHT = 1_024;
const PURGE_TIMEOUT_MS = 600_000;
const MIB = 1024 * 1024;

interface Load {
  readonly keys: number;
  readonly valueBytes: number;
  readonly rate: number;
}

const keyOf = (index: number): string => `patient/${index}`;

export const benchmark = defineBenchmark({
  options: {
    keys: integerOption('number of keys', 1_000_000),
    valueBytes: integerOption('size of a value', 100),
    erasures: integerOption('number of erasures', 100),
    seconds: numberOption('duration of each measurement', 60, 0.1),
    rate: numberOption('operations per second, half of them puts', 2_000, 2),
    warmUp: numberOption('seconds of load before the first measurement', 15, 0),
  },

  async run({ erasures, seconds, warmUp, ...load }, sandbox) {
    console.log(`${formatMachine(describeMachine(sandbox.root))}\n`);
    await withKvd(sandbox, async (client, cluster) => {
      console.error(`loading ${formatNumber(load.keys)} keys`);
      await loadKeys(client, load);
      await measure(client, cluster, load, sleep(warmUp * 1000));
      console.error('measuring without erasures');
      const without = await measure(client, cluster, load, sleep(seconds * 1000));
      console.error('measuring with erasures');
      const erasing = eraseKeys(cluster, load.keys, erasures, seconds);
      const withErasures = await measure(client, cluster, load, erasing);
      const purgeSeconds = await erasing;
      const header = ['erasures', 'put p50 ms', 'put p99 ms', 'get p50 ms', 'get p99 ms', 'slowest ms'];
      const rows = [
        [0, ...without],
        [erasures, ...withErasures],
      ].map((row) => row.map(formatNumber));
      console.log(markdownTable([...header, 'MiB written per replica and minute'], rows));
      const [middle, longest] = [median(purgeSeconds), quantile(purgeSeconds, 1)].map(formatNumber);
      console.log(`\nPurged on all replicas after ${middle} s (median), and after ${longest} s at most.`);
    });
  },
});

async function loadKeys(client: KvdClient, { keys, valueBytes }: Load): Promise<void> {
  let next = 0;
  const putKeys = async (): Promise<void> => {
    while (next < keys) await client.put(keyOf(next++), randomBytes(valueBytes));
  };
  await Promise.all(Array.from({ length: LOADING_IN_FLIGHT }, putKeys));
}

/** Erases random keys at even intervals. Returns for each erasure the seconds until it was purged. */
async function eraseKeys(cluster: Cluster, keys: number, count: number, seconds: number): Promise<number[]> {
  const client = await connect({ endpoints: cluster.endpoints, timeoutMs: PURGE_TIMEOUT_MS });
  const erase = async (index: number): Promise<number> => {
    await sleep(((index + 1) * seconds * 1000) / count);
    const startMs = performance.now();
    await client.erase({ key: keyOf(randomInt(keys)) }, { wait: true });
    return (performance.now() - startMs) / 1000;
  };
  try {
    return await Promise.all(Array.from({ length: count }, (_, index) => erase(index)));
  } finally {
    await client.close();
  }
}

/** Runs an open loop of puts and gets until `end` settles. Returns the figures of one row of the table. */
async function measure(
  client: KvdClient,
  cluster: Cluster,
  { keys, valueBytes, rate }: Load,
  end: Promise<unknown>,
): Promise<number[]> {
  const putsMs: number[] = [];
  const getsMs: number[] = [];
  const operations: Promise<unknown>[] = [];
  const failures: unknown[] = [];
  const bytesBefore = cluster.writtenBytes();
  const startMs = performance.now();
  let hasEnded = false;
  void Promise.allSettled([end]).then(() => (hasEnded = true));
  while (!hasEnded && failures.length === 0) {
    while (operations.length < ((performance.now() - startMs) / 1000) * rate) {
      // Latency counts from the time when the operation was due.
      const dueMs = startMs + (operations.length * 1000) / rate;
      const isPut = operations.length % 2 === 0;
      const key = keyOf(randomInt(keys));
      const operation = isPut ? client.put(key, randomBytes(valueBytes)) : client.get(key);
      operations.push(
        operation.then(
          () => (isPut ? putsMs : getsMs).push(performance.now() - dueMs),
          (error: unknown) => failures.push(error),
        ),
      );
    }
    await sleep(1);
  }
  await Promise.all(operations);
  if (failures.length > 0) throw failures[0];
  const minutes = (performance.now() - startMs) / 60_000;
  const writtenMiB = (cluster.writtenBytes() - bytesBefore) / MIB / cluster.members.length;
  const latencies = [putsMs, getsMs].flatMap((samples) => [median(samples), quantile(samples, 0.99)]);
  return [...latencies, quantile([...putsMs, ...getsMs], 1), writtenMiB / minutes];
}
