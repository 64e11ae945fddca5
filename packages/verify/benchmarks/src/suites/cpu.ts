/**
 * Measures the throughput of puts, journal appends and linearizable gets on three local replicas, and the CPU time that
 * one operation costs each process. CPU time depends less on other load on the machine than throughput does.
 */
import { randomBytes } from 'node:crypto';
import { defineBenchmark, integerOption, numberOption } from '../benchmark.js';
import { type CpuSample, measureCpu, withKvd } from '../harness/kvd-cluster.js';
import { describeMachine, formatMachine } from '../harness/machine.js';
import { closedLoop } from '../harness/measure.js';
import { median } from '../harness/statistics.js';
import { formatNumber, markdownTable } from '../harness/table.js';

const KEYS = 10_000;
const VALUE_BYTES = 100;
const IN_FLIGHT = [1, 64, 1_024];
const COLUMNS = ['perSecond', 'clientUs', 'leaderUs', 'followerUs'] as const;

export const benchmark = defineBenchmark({
  options: {
    rounds: integerOption('rounds; the median is reported', 3),
    seconds: numberOption('seconds per round', 3, 0.1),
    warmUp: numberOption('seconds of warm-up before each measurement', 2, 0),
  },

  async run({ rounds, seconds, warmUp }, sandbox) {
    console.log(`${formatMachine(describeMachine(sandbox.root))}\n`);
    const rows: string[][] = [];
    await withKvd(sandbox, async (client, cluster) => {
      const value = randomBytes(VALUE_BYTES);
      const journal = client.journal('bench');
      const operations: Record<string, (sequence: number) => Promise<unknown>> = {
        put: (sequence) => client.put(`key${sequence % KEYS}`, value),
        append: () => journal.append(value),
        get: (sequence) => client.get(`key${sequence % KEYS}`),
      };
      for (const [name, operation] of Object.entries(operations)) {
        for (const inFlight of IN_FLIGHT) {
          await closedLoop(inFlight, warmUp, operation);
          const samples: CpuSample[] = [];
          while (samples.length < rounds)
            samples.push(await measureCpu(cluster, inFlight, seconds, operation));
          const medians = COLUMNS.map((column) => median(samples.map((sample) => sample[column])));
          rows.push([name, ...[inFlight, ...medians].map(formatNumber)]);
        }
      }
    });
    const header = ['operation', 'in flight', 'per second', 'client µs', 'leader µs', 'follower µs'];
    console.log(markdownTable(header, rows));
  },
});
