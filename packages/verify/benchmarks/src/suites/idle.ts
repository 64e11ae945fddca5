/**
 * Measures whether three local replicas stay warm: the CPU time of sequential puts before and after an idle period. Also
 * what the replicas cost while they are idle, and how much memory they release.
 */
import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { defineBenchmark, integerOption, numberOption } from '../benchmark.js';
import type { Cluster } from '../harness/cluster.js';
import { withKvd } from '../harness/kvd-cluster.js';
import { describeMachine, formatMachine } from '../harness/machine.js';
import { closedLoop } from '../harness/measure.js';
import { median } from '../harness/statistics.js';
import { formatNumber, markdownTable } from '../harness/table.js';

const KEYS = 1_000;
const VALUE_BYTES = 100;
const BURST_IN_FLIGHT = 1_024;
/** The figure before the idle period is the median of this many measurements. */
const SAMPLES_BEFORE = 3;

export const benchmark = defineBenchmark({
  options: {
    rounds: integerOption('idle periods, one row each', 1),
    idle: numberOption('seconds without requests', 75, 0.1),
    puts: integerOption('sequential puts per measurement', 1_000),
    warmUp: integerOption('sequential puts before each round', 20_000, 0),
    burst: numberOption('seconds with 1,024 puts in flight, before the warm-up', 0, 0),
  },
  notes:
    'CPU time per put is the sum of the three replicas. Idle CPU time and memory are the mean of one replica.',

  async run({ rounds, idle, puts, warmUp, burst }, sandbox) {
    console.log(`${formatMachine(describeMachine(sandbox.root))}\n`);
    const rows: string[][] = [];
    await withKvd(sandbox, async (client, cluster) => {
      const value = randomBytes(VALUE_BYTES);
      const put = (sequence: number): Promise<unknown> => client.put(`key${sequence % KEYS}`, value);
      const putSequentially = async (count: number): Promise<void> => {
        for (let sequence = 0; sequence < count; sequence++) await put(sequence);
      };
      const measurePutUs = async (): Promise<number> =>
        (await cpuUsDuring(cluster, () => putSequentially(puts))) / puts;

      while (rows.length < rounds) {
        if (burst > 0) await closedLoop(BURST_IN_FLIGHT, burst, put);
        await putSequentially(warmUp);
        const samples: number[] = [];
        while (samples.length < SAMPLES_BEFORE) samples.push(await measurePutUs());
        const beforeUs = median(samples);
        const busyMiB = meanMemoryMiB(cluster);
        const idleUs = await cpuUsDuring(cluster, () => sleep(idle * 1_000));
        const idleMiB = meanMemoryMiB(cluster);
        const afterUs = await measurePutUs();
        const idlePercent = (100 * idleUs) / cluster.members.length / (idle * 1_000_000);
        rows.push([
          formatNumber(beforeUs),
          formatNumber(afterUs),
          (afterUs / beforeUs).toFixed(2),
          idlePercent.toFixed(2),
          formatNumber(busyMiB),
          formatNumber(idleMiB),
        ]);
      }
    });
    const header = ['µs before', 'µs after', 'after / before', 'idle % of a core', 'MiB before', 'MiB after'];
    console.log(markdownTable(header, rows));
  },
});

/** The CPU time that all replicas together use while `action` runs. */
async function cpuUsDuring(cluster: Cluster, action: () => Promise<void>): Promise<number> {
  const cpuUsOf = cluster.startCpuTimer();
  await action();
  return cluster.members.reduce((sum, member) => sum + cpuUsOf(member), 0);
}

function meanMemoryMiB(cluster: Cluster): number {
  const { members } = cluster;
  return members.reduce((sum, member) => sum + cluster.memoryMiB(member, 'RssAnon'), 0) / members.length;
}
