/** For benchmarks of kvd alone: starts three local replicas with a client in this process, and measures CPU time. */
import { connect, type KvdClient } from '@kvd/client';
import { type Cluster, withCluster } from './cluster.js';
import { kvd } from './kvd-system.js';
import { closedLoop, ownCpuUs } from './measure.js';
import type { Sandbox } from './sandbox.js';

export function withKvd<T>(
  sandbox: Sandbox,
  action: (client: KvdClient, cluster: Cluster) => Promise<T>,
): Promise<T> {
  return withCluster(sandbox, kvd, async (cluster) => {
    const client = await connect({ endpoints: cluster.endpoints, timeoutMs: 30_000 });
    try {
      return await action(client, cluster);
    } finally {
      await client.close();
    }
  });
}

/** CPU times are per operation. */
export interface CpuSample {
  readonly perSecond: number;
  readonly clientUs: number;
  readonly leaderUs: number;
  /** The mean of the followers. */
  readonly followerUs: number;
  /** The sum of the client and all replicas. */
  readonly totalUs: number;
}

/** Keeps `inFlight` calls of `operation` running for `seconds`, and measures the CPU time of each process. */
export async function measureCpu(
  cluster: Cluster,
  inFlight: number,
  seconds: number,
  operation: (sequence: number) => Promise<unknown>,
): Promise<CpuSample> {
  const leader = await cluster.leader();
  const cpuUsOf = cluster.startCpuTimer();
  const beforeUs = ownCpuUs();
  const { count, perSecond } = await closedLoop(inFlight, seconds, operation);
  const clientUs = (ownCpuUs() - beforeUs) / count;
  const leaderUs = cpuUsOf(leader) / count;
  const followers = cluster.members.filter((member) => member !== leader);
  const followersUs = followers.reduce((sum, member) => sum + cpuUsOf(member), 0) / count;
  const totalUs = clientUs + leaderUs + followersUs;
  return { perSecond, clientUs, leaderUs, followerUs: followersUs / followers.length, totalUs };
}
