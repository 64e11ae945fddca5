/** A cluster of three for the tests of one file, and workers that run on it. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import path from 'node:path';
import { createInterface } from 'node:readline';
import type { Job, JobState, JobView, KvdClient, Queue } from '@kvd/client';
import { CLUSTER_VERSION } from '@kvd/store-protocol';
import t, { type Test } from 'tap';
import { root, startCluster } from '../../support/cluster.js';
import { until } from '../../support/kvd-process.js';

t.setTimeout(600_000);

export const HOUR_MS = 3_600_000;
export const DEADLINE = { timeoutMs: 60_000 };

export const cluster = await startCluster({ replicas: 3 });
export const follower = cluster.address(((await cluster.leader()) % 3) + 1);
export const kv = await cluster.connect(follower);
t.teardown(async () => {
  await kv.close();
  await cluster.close();
});

await until(
  async () => (await cluster.statuses()).every(({ level }) => level === CLUSTER_VERSION),
  'the cluster version',
);

export const hang = (job: Job) => once(job.signal, 'abort');

/** Starts a worker that ends with the test. `failures` lists the jobs for which it has called `onFailed`. */
export function work(
  t: Test,
  queue: Queue,
  handler: (job: Job) => unknown,
  concurrency = 1,
  method: 'work' | 'workflow' = 'work',
) {
  const failures: string[] = [];
  const onFailed = ({ id }: Job, error: unknown) => failures.push(`${id}: ${(error as Error).message}`);
  const worker = queue[method](handler, { concurrency, ttlMs: HOUR_MS, onFailed });
  t.teardown(() => worker.close({ timeoutMs: 1 }));
  return { worker, failures };
}

export const workflow = (t: Test, queue: Queue, handler: (job: Job) => unknown, concurrency = 1) =>
  work(t, queue, handler, concurrency, 'workflow');

export async function reaches(queue: Queue, id: string, state: JobState): Promise<JobView> {
  let view: JobView | undefined;
  const isThere = async (): Promise<boolean> => {
    view = await queue.get(id);
    return view?.state === state;
  };
  await until(isThere, `${id} to be ${state}`, () => JSON.stringify(view));
  return view as JobView;
}

export async function errorOf(queue: Queue, id: string): Promise<string> {
  return queue.result(id, DEADLINE).then(
    () => 'no error',
    (error: Error & { code: string }) => `${error.code} ${error.message}`,
  );
}

/** Runs poisoned-worker.mjs until it dies, and then ends its leases so that the test need not wait for their TTL. */
export async function runUntilCrash(
  t: Test,
  client: KvdClient,
  endpoint: string,
  queues: string[],
  runs: string[] = [],
) {
  const script = path.join(root, 'test/jobs/support/poisoned-worker.mjs');
  const child = spawn(process.execPath, [script, endpoint, ...queues], {
    stdio: ['ignore', 'pipe', 'ignore'],
    timeout: 60_000,
  });
  t.teardown(() => child.kill('SIGKILL'));
  createInterface(child.stdout).on('line', (line) => runs.push(line));
  await once(child, 'close');
  for (const name of queues) {
    const areGone = async (): Promise<boolean> => {
      const workers = await client.list({ prefix: `kvd/queue/${name}/worker/` });
      for (const { key, lease } of workers)
        if (await client.get(key.replace('/worker/', '/offline/'))) await client.lease.revoke(lease);
      return workers.length === 0;
    };
    await until(areGone, `the workers of ${name} to be gone`);
  }
}
