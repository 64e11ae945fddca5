/**
 * The `kill` part of the `peers` benchmark: the time from killing the leader (kill -9) until the next acknowledged
 * write, with each system's default timeouts and usual client. All members are running again before the next kill.
 */
import { killAndWait } from '@kvd/processes';
import type { Comparison } from '../comparison.js';
import { DEFAULT_DATASET, withLoadGenerator } from '../load-generator.js';

const TABLE = 'Failover: time from killing the leader until a new write is acknowledged';

export async function measureFailover(comparison: Comparison): Promise<void> {
  const { kills } = comparison.options;
  for (const system of comparison.systems.filter(({ size }) => size > 1)) {
    await comparison.onNewCluster(system, `${system.name}, leader killed ${kills} times`, (cluster) =>
      withLoadGenerator(cluster, async (generator) => {
        for (let kill = 0; kill < kills; kill++) {
          const leader = await cluster.leader();
          const child = cluster.processOf(leader);
          if (child.pid === undefined) throw new Error('the leader has no process');
          const ms = await generator.call('failover', { ...DEFAULT_DATASET, pid: child.pid });
          // Check that another member has taken over.
          await cluster.leader(cluster.members.filter((member) => member !== leader));
          comparison.results.record({ table: TABLE, column: 'ms', system: system.name, value: ms });
          await killAndWait(child);
          await cluster.start([leader]);
        }
      }),
    );
  }
}
