/**
 * Measures how a large number of keys affects throughput, memory and restart time. Throughput is measured with the
 * small default dataset, and again after loading `options.keys` keys. This is the part named `size` of the `peers`
 * benchmark, which compares kvd with other systems.
 */
import type { Cluster } from '../../harness/cluster.js';
import type { Comparison } from '../comparison.js';
import { DEFAULT_DATASET, withLoadGenerator } from '../load-generator.js';
import type { OperationKind } from '../load-protocol.js';
import type { Sample } from '../results.js';

const IN_FLIGHT = 64;
const PRELOAD_TIMEOUT_MS = 30 * 60_000;

export async function measureManyKeys(comparison: Comparison): Promise<void> {
  for (const system of comparison.systems) {
    const what = `${system.name}, ${comparison.options.keys.toLocaleString('en')} keys`;
    await comparison.onNewCluster(system, what, (cluster) => measure(comparison, cluster));
  }
}

async function measure({ options, results }: Comparison, cluster: Cluster): Promise<void> {
  const { valueBytes } = DEFAULT_DATASET;
  const table = `${options.keys.toLocaleString('en')} keys of ${valueBytes} B, ${IN_FLIGHT} in flight`;
  const record = (column: string, sample: Sample): void =>
    results.record({ table, column, system: cluster.system.name, ...sample });

  await withLoadGenerator(cluster, async (generator) => {
    const measureRates = async (when: string, keys: number) => {
      const rates: { readonly kind: OperationKind; readonly rate: number }[] = [];
      for (let round = 0; round < options.rounds; round++) {
        for (const kind of generator.keyValueOperations) {
          const measurement = await generator.measure(
            { kind, inFlight: IN_FLIGHT, keys, valueBytes },
            options.seconds,
          );
          record(`${kind}/s ${when}`, { value: measurement.rate, ...measurement });
          rates.push({ kind, rate: measurement.rate });
        }
      }
      return rates;
    };

    await generator.warmUp(options.warmUp);
    const before = await measureRates('before loading', DEFAULT_DATASET.keys);
    console.error(`${cluster.system.name}: loading`);
    await generator.call(
      'preload',
      { from: DEFAULT_DATASET.keys, keys: options.keys, valueBytes },
      PRELOAD_TIMEOUT_MS,
    );
    const after = await measureRates('after loading', options.keys);
    for (const [index, { kind, rate }] of after.entries())
      record(`${kind}: % retained`, { value: (100 * rate) / (before[index]?.rate ?? Number.NaN) });
    for (const member of cluster.members) record('resident MiB', { value: cluster.memoryMiB(member) });
  });
  for (const member of cluster.members) record('restart ms', { value: await cluster.restart(member) });
}
