/** Runs features in a random order on real processes, with random writes between them. */
import type { Test } from 'tap';
import { Archiver } from '../../backup/support/archiver.js';
import { startCluster } from '../../support/cluster.js';
import { seededRandom } from '../../support/random.js';
import { FEATURES, type Step } from './features.js';
import { Violation } from './oracle.js';
import { Workload } from './workload.js';

export type Feature = keyof typeof FEATURES;

export interface Plan {
  readonly seed: number;
  readonly replicas: number;
  readonly features: readonly Feature[];
  /** How often each feature is used. */
  readonly repetitions: number;
}

/** Resolves with the first broken promise and the steps that led to it, or with null. */
export async function combine(
  t: Test,
  { seed, replicas, features, repetitions }: Plan,
): Promise<string | null> {
  const cluster = await startCluster({ replicas });
  t.teardown(() => cluster.close());
  const leader = await cluster.leader();
  const kv = await cluster.connect(cluster.address(cluster.ids.find((id) => id !== leader) ?? leader));
  t.teardown(() => kv.close());
  const workload = new Workload(seededRandom(seed), cluster, kv, new Archiver(t, cluster.endpoints));
  await workload.start();

  const { oracle } = workload;
  const pending = features.flatMap((name) =>
    Array.from({ length: repetitions }, () => ({ name, step: FEATURES[name] as Step })),
  );
  const done: Feature[] = [];
  try {
    while (pending.length > 0) {
      const next = workload.choose(pending);
      pending.splice(pending.indexOf(next), 1);
      await workload.mark();
      done.push(next.name);
      const step = await next.step(workload, t);
      if (step !== undefined) pending.push({ ...next, step });
      await workload.verify(
        () => workload.writeAtRandom(),
        (when) => oracle.read(oracle.keys, when),
      );
    }
    return null;
  } catch (error) {
    if (!(error instanceof Violation)) throw error;
    return `${done.pop()}: ${error.message}, after ${done.join(', ')}`;
  }
}
