/**
 * Bootstraps an empty cluster on disk once, as a template. Every drill starts from a copy, which is faster than
 * bootstrapping again.
 */
import path from 'node:path';
import { RunSetupError } from '@kvd/load-generator';
import { freePorts } from '@kvd/processes';
import { messageOf } from '@kvd/store-protocol';
import { DrillCluster } from './drill-cluster.js';

const BOOTSTRAP_TIMEOUT_MS = 60_000;

/** Makes templates on demand under `dir`, one for each number of replicas. */
export class Templates {
  /** The first port of each template. */
  private readonly ports = new Map<number, number>();

  constructor(private readonly dir: string) {}

  /** @throws `RunSetupError` if the cluster cannot be bootstrapped */
  async get(replicas: number): Promise<{ readonly dir: string; readonly port: number }> {
    const dir = path.join(this.dir, `founded-${replicas}`);
    const port = this.ports.get(replicas) ?? ((await freePorts(replicas))[0] as number);
    if (!this.ports.has(replicas)) await bootstrap(new DrillCluster(dir, port, replicas));
    this.ports.set(replicas, port);
    return { dir, port };
  }
}

/** Starts all members, waits until they have formed the cluster, and stops them. */
async function bootstrap(cluster: DrillCluster): Promise<void> {
  const { ids } = cluster;
  try {
    for (const id of ids) cluster.start(id);
    await cluster.expect(
      BOOTSTRAP_TIMEOUT_MS,
      () => cluster.allSatisfy(({ clusterId, ready }) => Boolean(clusterId) && ready),
      () => `the cluster did not bootstrap within ${BOOTSTRAP_TIMEOUT_MS} ms\n${cluster.logTails()}`,
    );
    await Promise.all(ids.map((id) => cluster.stop(id)));
  } catch (error) {
    throw new RunSetupError(`cannot bootstrap a cluster of ${ids.length} replicas: ${messageOf(error)}`);
  } finally {
    await cluster.close();
  }
}
