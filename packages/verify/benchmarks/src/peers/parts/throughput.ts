/**
 * The throughput and latency measurements of the `peers` benchmark, which compares kvd with other systems, each through
 * its usual Node.js client. In each round, every system in turn is started empty and runs all workloads. Interleaving
 * the systems like this makes other load on the machine affect them all alike.
 */
import type { Comparison } from '../comparison.js';
import { DEFAULT_DATASET, type LoadGenerator, withLoadGenerator } from '../load-generator.js';
import type { OperationKind, Workload } from '../load-protocol.js';
import type { Part } from '../options.js';

/** The numbers of concurrent requests to measure. Each is a column of the report. */
const WRITES_IN_FLIGHT = [1, 64, 1_024];
/** Includes 256, because etcd's client is fastest with that many gets in flight. */
const READS_IN_FLIGHT = [1, 64, 256, 1_024];
const ONE_REPLICA = 'kvd, one replica';
const LARGE_VALUES = { keys: 1_000, inFlight: 64 };

/** A workload, and the cell of the report for its result. */
interface Cell {
  /** The name by which --only and --without select this workload. */
  readonly part: Part;
  readonly workload: Workload;
  readonly table: string;
  readonly column: string;
  /** Converts operations per second to the unit of the table. */
  readonly scale: number;
}

/** In the order in which they run. */
const CELLS: readonly Cell[] = [
  ...byConcurrency('put', WRITES_IN_FLIGHT, 'Puts'),
  ...byConcurrency('append', WRITES_IN_FLIGHT, 'Appends to one ordered log (a journal or a stream)'),
  ...byConcurrency('job', WRITES_IN_FLIGHT, 'Jobs added and completed (a queue, or BullMQ)'),
  ...byConcurrency('get', READS_IN_FLIGHT, 'Linearizable gets'),
  ...byConcurrency('stale', READS_IN_FLIGHT, "Stale gets (ZooKeeper's default reads, direct gets of NATS)"),
  ...[1_000, 10_000].flatMap((valueBytes) => [
    largeValues('put', valueBytes),
    largeValues('get', valueBytes),
  ]),
];

export async function measureThroughput(comparison: Comparison): Promise<void> {
  const { rounds, parts } = comparison.options;
  const cells = CELLS.filter(({ part }) => parts.includes(part));
  if (cells.length === 0) return;
  const jobCells = cells.filter(({ part }) => part === 'job');
  for (let round = 1; round <= rounds; round++) {
    for (const system of comparison.systems) {
      await comparison.onNewCluster(
        system,
        `${system.name}, throughput, round ${round} of ${rounds}`,
        (cluster) =>
          withLoadGenerator(cluster, (generator) => measureCells(comparison, system.name, generator, cells)),
      );
      if (system.name !== 'kvd' || jobCells.length === 0) continue;
      // Redis is not replicated, so this is the like-for-like comparison with BullMQ.
      await comparison.onNewCluster(
        { ...system, size: 1 },
        `${ONE_REPLICA}, round ${round} of ${rounds}`,
        (cluster) =>
          withLoadGenerator(cluster, (generator) =>
            measureCells(comparison, ONE_REPLICA, generator, jobCells),
          ),
      );
    }
  }
}

async function measureCells(
  { options, results }: Comparison,
  system: string,
  generator: LoadGenerator,
  cells: readonly Cell[],
): Promise<void> {
  let loadedValueBytes = DEFAULT_DATASET.valueBytes;
  for (const { workload, table, column, scale } of cells) {
    if (!generator.supported.includes(workload.kind)) continue;
    // Gets must find values of the workload's size, so rewrite the keys whenever that size changes.
    if (workload.valueBytes !== loadedValueBytes) {
      loadedValueBytes = workload.valueBytes;
      await generator.call('preload', workload);
    }
    // V8 reoptimizes when the concurrency changes, so each workload has its own warm-up.
    if (options.warmUp > 0) await generator.measure(workload, options.warmUp);
    const measurement = await generator.measure(workload, options.seconds);
    results.record({ table, column, system, value: measurement.rate * scale, ...measurement });
  }
}

function byConcurrency(kind: OperationKind, concurrencies: readonly number[], subject: string): Cell[] {
  return concurrencies.map((inFlight) => ({
    part: kind,
    workload: { ...DEFAULT_DATASET, kind, inFlight },
    table: `${subject} per second, by requests in flight`,
    column: inFlight.toLocaleString('en'),
    scale: 1,
  }));
}

function largeValues(kind: OperationKind, valueBytes: number): Cell {
  return {
    part: 'values',
    workload: { ...LARGE_VALUES, kind, valueBytes },
    table: `MB of values per second, ${LARGE_VALUES.inFlight} in flight`,
    column: `${kind} ${valueBytes / 1_000} KB`,
    scale: valueBytes / 1e6,
  };
}
