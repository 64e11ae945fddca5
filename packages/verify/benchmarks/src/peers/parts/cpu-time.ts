/**
 * The `processor` part of the `peers` benchmark: the CPU time of each member per operation, and while the cluster is
 * idle.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Cluster } from '../../harness/cluster.js';
import type { Comparison } from '../comparison.js';
import { DEFAULT_DATASET, withLoadGenerator } from '../load-generator.js';

/** Time for background work to finish after the client has disconnected. */
const SETTLE_MS = 5_000;
const IDLE_MS = 20_000;
const LOAD_TABLE = 'CPU time per operation in µs';
const IDLE_TABLE = `CPU use of a member that is idle for ${IDLE_MS / 1000} s, in % of a core`;
const LOADS = [
  { kind: 'put', inFlight: 64 },
  { kind: 'put', inFlight: 1_024 },
  { kind: 'get', inFlight: 64 },
] as const;

export async function measureCpuTime(comparison: Comparison): Promise<void> {
  for (const system of comparison.systems) {
    await comparison.onNewCluster(system, `${system.name}, CPU time`, async (cluster) => {
      await measureUnderLoad(comparison, cluster);
      await sleep(SETTLE_MS);
      await measureIdle(comparison, cluster);
    });
  }
}

function measureUnderLoad({ options, results }: Comparison, cluster: Cluster): Promise<void> {
  return withLoadGenerator(cluster, async (generator) => {
    await generator.warmUp(options.warmUp);
    const leader = await cluster.leader();
    for (let round = 0; round < options.rounds; round++) {
      for (const load of LOADS.filter(({ kind }) => generator.supported.includes(kind))) {
        const cpuUsOf = cluster.startCpuTimer();
        const { count } = await generator.measure({ ...DEFAULT_DATASET, ...load }, options.seconds);
        for (const member of cluster.members) {
          const column = `${load.kind}, ${load.inFlight} in flight, ${member === leader ? 'leader' : 'follower'}`;
          results.record({
            table: LOAD_TABLE,
            column,
            system: cluster.system.name,
            value: cpuUsOf(member) / count,
          });
        }
      }
    }
  });
}

async function measureIdle({ results }: Comparison, cluster: Cluster): Promise<void> {
  const cpuUsOf = cluster.startCpuTimer();
  await sleep(IDLE_MS);
  for (const member of cluster.members) {
    const value = (100 * cpuUsOf(member)) / (IDLE_MS * 1000);
    results.record({
      table: IDLE_TABLE,
      column: 'median of the members',
      system: cluster.system.name,
      value,
    });
  }
}
