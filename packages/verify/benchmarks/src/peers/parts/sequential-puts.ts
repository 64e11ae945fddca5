/**
 * The `sequential` part of the `peers` benchmark: one put at a time, as locks and elections make them. A JIT compiler
 * makes a new process slower than one that has run for a while, so each cluster is measured twice: on its very first
 * puts (cold), and after several thousand more (warm). Phases are counted in puts, not seconds, so that every system
 * gets the same warm-up. The CPU time per put varies less between runs than the throughput does.
 */
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import type { Cluster } from '../../harness/cluster.js';
import { missingFromPath } from '../../harness/programs.js';
import type { Comparison } from '../comparison.js';
import { h2loadOverGrpc } from '../h2load.js';
import { DEFAULT_DATASET, withColdLoadGenerator } from '../load-generator.js';
import type { Sample } from '../results.js';

/** The lengths of the warm-up and of the warm phase, as multiples of the cold phase. */
const WARM_UP_FACTOR = 5;
const WARM_FACTOR = 3;

/** Makes this many puts, one after the other. */
type PutSequence = (puts: number) => Promise<Sample>;

export async function measureSequentialPuts(comparison: Comparison): Promise<void> {
  const { rounds } = comparison.options;
  const [missing] = missingFromPath('h2load', 'nghttp2-client');
  if (missing !== undefined) comparison.skip('sequential puts from a C client', missing);
  for (let round = 1; round <= rounds; round++) {
    for (const system of comparison.systems) {
      const what = `${system.name}, sequential puts, round ${round} of ${rounds}`;
      await comparison.onNewCluster(system, what, (cluster) => measureNodeClient(comparison, cluster));
      if (missing === undefined && (system.name === 'kvd' || system.name === 'etcd'))
        await comparison.onNewCluster(system, `${what}, C client`, (cluster) =>
          measureCClient(comparison, cluster),
        );
    }
  }
}

function measureNodeClient(comparison: Comparison, cluster: Cluster): Promise<void> {
  return withColdLoadGenerator(cluster, (generator) =>
    measurePhases(comparison, cluster, 'Node.js client', async (puts) => {
      const { rate, p99Ms } = await generator.call('putSequentially', { ...DEFAULT_DATASET, puts });
      return { value: rate, p99Ms };
    }),
  );
}

async function measureCClient(comparison: Comparison, cluster: Cluster): Promise<void> {
  const { ports } = await cluster.leader();
  // kvd serves its etcd API on the `extra` port.
  const port = cluster.system.name === 'kvd' ? ports.extra : ports.client;
  const valueFile = path.join(cluster.directory, 'value');
  writeFileSync(valueFile, randomBytes(DEFAULT_DATASET.valueBytes));
  await measurePhases(comparison, cluster, 'C client on the etcd API', (requests) =>
    h2loadOverGrpc({ cluster, operation: 'put', valueFile, load: { type: 'sequential', requests } }, port),
  );
}

async function measurePhases(
  { options, results }: Comparison,
  cluster: Cluster,
  client: string,
  putSequence: PutSequence,
): Promise<void> {
  const system = cluster.system.name;
  const leader = await cluster.leader();
  const measure = async (phase: 'cold' | 'warm', puts: number): Promise<void> => {
    const cpuUsOf = cluster.startCpuTimer();
    const sample = await putSequence(puts);
    results.record({ table: `Sequential puts per second, ${client}`, column: phase, system, ...sample });
    for (const member of cluster.members) {
      results.record({
        table: `CPU time per sequential put in µs, ${client}`,
        column: `${phase}, ${member === leader ? 'leader' : 'follower'}`,
        system,
        value: cpuUsOf(member) / puts,
      });
    }
  };
  await measure('cold', options.coldPuts);
  await putSequence(WARM_UP_FACTOR * options.coldPuts);
  await measure('warm', WARM_FACTOR * options.coldPuts);
}
