/** Test helpers: connect a client to fake replicas, and capture the errors of rejected promises. */
import { connect, type KvdClient, KvdError } from '@kvd/client';
import type { Test } from 'tap';
import { FakeCluster } from './fake-cluster.js';

export async function setUp(
  test: Test,
  replicas: number,
  options: Partial<Parameters<typeof connect>[0]> = {},
): Promise<{ cluster: FakeCluster; kv: KvdClient }> {
  const cluster = await FakeCluster.start(replicas);
  test.teardown(() => cluster.close());
  const kv = await connect({ endpoints: cluster.endpoints, timeoutMs: 60_000, ...options });
  test.teardown(() => kv.close());
  return { cluster, kv };
}

/** The error that a promise was rejected with. */
export async function failure(promise: Promise<unknown>): Promise<KvdError> {
  try {
    await promise;
  } catch (error) {
    if (error instanceof KvdError) return error;
    throw error;
  }
  throw new Error('it was fulfilled');
}

/** @throws Error if the condition is still false after a minute */
export async function until(condition: () => boolean): Promise<void> {
  const deadlineMs = performance.now() + 60_000;
  while (!condition()) {
    if (performance.now() > deadlineMs) throw new Error(`waited a minute for ${condition.toString()}`);
    await new Promise((resolve) => setTimeout(resolve, 5));
  }
}
