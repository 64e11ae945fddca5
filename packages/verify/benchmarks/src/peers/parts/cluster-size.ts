/**
 * Measures how put throughput changes from 3 to 5 and 9 members, all on this machine's cores. This is the part named
 * `replicas` of the `peers` benchmark, which compares kvd with other systems.
 */
import type { Comparison } from '../comparison.js';
import { DEFAULT_DATASET, withLoadGenerator } from '../load-generator.js';

const BASE_SIZE = 3;
const SIZES = [BASE_SIZE, 5, 9];
const WORKLOAD = { ...DEFAULT_DATASET, kind: 'put', inFlight: 1_024 } as const;
const TABLE = `Puts per second with ${WORKLOAD.inFlight.toLocaleString('en')} in flight, by number of members`;

export async function measureClusterSizes(comparison: Comparison): Promise<void> {
  const { rounds, seconds, warmUp } = comparison.options;
  for (let round = 1; round <= rounds; round++) {
    for (const system of comparison.systems.filter(({ isResizable }) => isResizable)) {
      const labels = { table: TABLE, system: system.name };
      let baseRate: number | undefined;
      for (const size of SIZES) {
        const what = `${system.name}, ${size} members, round ${round} of ${rounds}`;
        await comparison.onNewCluster({ ...system, size }, what, (cluster) =>
          withLoadGenerator(cluster, async (generator) => {
            await generator.warmUp(warmUp);
            const measurement = await generator.measure(WORKLOAD, seconds);
            const { rate } = measurement;
            comparison.results.record({ ...labels, column: String(size), value: rate, ...measurement });
            if (size === BASE_SIZE) baseRate = rate;
            else if (baseRate !== undefined) {
              const column = `${size}: % of ${BASE_SIZE}`;
              comparison.results.record({ ...labels, column, value: (100 * rate) / baseRate });
            }
          }),
        );
      }
    }
  }
}
