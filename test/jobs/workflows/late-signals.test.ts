/** A signal that is sent after a deadline loses to it, even if no tick of the leader has run the timer yet. */
import { connect } from '@kvd/client';
import t from 'tap';
import { startDaemonCluster } from '../../support/daemon-cluster.js';
import { until } from '../../support/kvd-process.js';

/** Far less than a tick, and more than the rounding of the leader's clock. */
const LATE_MS = 5;

const cluster = await startDaemonCluster(t, { replicas: 1 });
const kv = await connect({ endpoints: [cluster.address(1)], timeoutMs: 60_000 });
t.teardown(() => kv.close());

t.test('a signal between a deadline and the next tick is too late', async (t) => {
  const queue = kv.queue('offers');
  const worker = queue.workflow(async (job) => {
    const inTime = await job.waitFor('accept', { timeoutMs: 50 });
    return inTime ?? `late ${String(await job.waitFor('accept'))}`;
  });
  t.teardown(() => worker.close());

  for (let round = 0; round < 10; round += 1) {
    const { id } = await queue.add(null);
    const deadlineMs = async (): Promise<number> =>
      (await queue.get(id))?.waits?.['accept']?.untilMs ?? Infinity;
    await until(async () => Date.now() > (await deadlineMs()) + LATE_MS, 'the deadline');
    await queue.signal(id, 'accept', 'yes');
    t.equal(await queue.result(id), 'late yes');
  }
});

t.test("the cluster's time is not behind a write that was made between two ticks", async (t) => {
  const queue = kv.queue('stamps');
  for (let round = 0; round < 20; round += 1) {
    const { addedMs = Infinity } = (await queue.get((await queue.add(null)).id)) ?? {};
    t.ok(Number(await kv.now()) + LATE_MS >= addedMs);
  }
});
