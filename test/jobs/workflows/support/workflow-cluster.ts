/** A cluster of two daemons for a test file, with a client that is connected to the follower, and helpers for the job `a`. */
import { connect, type Job, type Queue, type WorkOptions } from '@kvd/client';
import t, { type Test } from 'tap';
import { startDaemonCluster } from '../../../support/daemon-cluster.js';
import { until } from '../../../support/kvd-process.js';

export const DAY_MS = 86_400_000;

export const cluster = await startDaemonCluster(t, { replicas: 2 });
export const follower = cluster.address((await cluster.leader()) === 1 ? 2 : 1);
export const kv = await connect({ endpoints: [follower], timeoutMs: 60_000 });
t.teardown(() => kv.close());
export const warnings: string[] = [];
process.on('warning', ({ message }) => warnings.push(message));

let lastQueue = 0;
export const newQueue = (): Queue => kv.queue(`q${++lastQueue}`, { keepMs: DAY_MS });
export const QUIET = { ttlMs: 600_000, onFailed: () => undefined };

/** Starts a workflow worker, and adds the job `a` for it. */
export async function start(
  t: Test,
  handler: (job: Job) => unknown,
  options: WorkOptions = {},
  queue = newQueue(),
): Promise<Queue> {
  const worker = queue.workflow(handler, { ...QUIET, ...options });
  t.teardown(() => worker.close({ timeoutMs: 0 }));
  await queue.add(null, { id: 'a', backoffMs: 1 });
  return queue;
}

/** Like start(), for a worker of `work()`. */
export async function startWork(
  t: Test,
  handler: (job: Job) => unknown,
  options: WorkOptions = {},
): Promise<Queue> {
  const queue = newQueue();
  const worker = queue.work(handler, { ...QUIET, ...options });
  t.teardown(() => worker.close({ timeoutMs: 0 }));
  await queue.add(null, { id: 'a' });
  return queue;
}

export const reaches = (queue: Queue, state: string, id = 'a'): Promise<void> =>
  until(async () => (await queue.get(id))?.state === state, `job ${id} to be ${state}`);
export const waitsFor = (queue: Queue, name: string): Promise<void> =>
  until(async () => {
    const { state, waits } = (await queue.get('a')) ?? {};
    return state === 'suspended' && waits?.[name] !== undefined;
  }, `the wait ${name}`);
export const outcomesOf = async (queue: Queue): Promise<string[]> =>
  (await queue.history('a')).map(({ position, name, outcome }) => `${position} ${name} ${outcome}`);
/** Moves the deadline of a sleep to the present, and waits until it is in the past. */
export async function passDeadline(queue: Queue, name: string): Promise<void> {
  const key = `kvd/queue/${queue.name}/wait/a/${name}`;
  const untilMs = (await timeOfWrite()) + 1;
  await kv.put(key, JSON.stringify({ sinceMs: 0, untilMs }));
  await until(async () => (await queue.get('a'))?.waits?.[name]?.outcome === 'timeout', 'the deadline');
  const { endMs = 0 } = (await queue.get('a'))?.waits?.[name] ?? {};
  // A signal that has the time of the deadline is still in time.
  if (endMs <= untilMs) await waitUntilAfter(untilMs);
}
/** Runs the child that the job waits for under this name, and waits until its end is in the past. */
export async function endChild(t: Test, queue: Queue, name: string, children: Queue): Promise<void> {
  const worker = children.work(() => undefined, QUIET);
  t.teardown(() => worker.close());
  await until(async () => (await queue.get('a'))?.waits?.[name]?.outcome === 'done', 'the end of the child');
  await waitUntilAfter(await timeOfWrite());
}
/** The time in the log can differ from this machine's clock by several milliseconds. */
async function timeOfWrite(): Promise<number> {
  const probes = kv.queue('probes');
  return (await probes.get((await probes.add(null)).id))?.addedMs ?? 0;
}
function waitUntilAfter(timeMs: number): Promise<void> {
  return until(async () => (await timeOfWrite()) > timeMs, 'a later timestamp');
}
export const raise = (error: unknown): never => {
  throw error;
};

export const MODES = [
  ['in memory', {}],
  ['with alwaysReplay', { alwaysReplay: true }],
  ['without a cache', { maxCachedJobs: 0 }],
] as const;
