/** `queue.result()` for jobs that are deleted when they end, so that only the history has their outcome. */
import { tracingChannel } from 'node:diagnostics_channel';
import { op, type TracedRequest } from '@kvd/client';
import t, { type Test } from 'tap';
import { kv, newQueue } from './workflows/support/workflow-cluster.js';

function onHistoryRead(t: Test, task: () => void): void {
  const { start } = tracingChannel('kvd:request');
  const listener = (request: unknown): void => {
    if ((request as TracedRequest).operation === 'history') task();
  };
  start.subscribe(listener);
  t.teardown(() => start.unsubscribe(listener));
}

t.test('jobs that end together share the read of their revision, and each has its own outcome', async (t) => {
  const queue = kv.queue('deleted-at-once');
  const ids = Array.from({ length: 100 }, (_, i) => `${i}`);
  await Promise.all([...ids, 'done'].map((id) => queue.add(null, { id, keepMs: 0 })));
  await kv
    .txn()
    .then(...ids.map((id) => op.cancel(queue, id)))
    .commit();
  const worker = queue.work(() => undefined);
  await queue.result('done');
  await worker.close();
  let reads = 0;
  onHistoryRead(t, () => (reads += 1));
  const outcomes = await Promise.all(
    [...ids, 'done', 'never'].map((id) => queue.result(id).catch(({ code }: { code: string }) => code)),
  );
  t.strictSame(outcomes, [...ids.map(() => 'KVD_JOB_FAILED'), undefined, 'KVD_NOT_FOUND']);
  t.ok(reads < ids.length / 2, `${reads} reads of the history`);
});

t.test('the signal also ends the lookup in the history', async (t) => {
  const controller = new AbortController();
  onHistoryRead(t, () => controller.abort());
  await t.rejects(newQueue().result('a', { signal: controller.signal }), { code: 'KVD_CLOSED' });
});

t.test('the timeout also ends the lookup in the history', async (t) => {
  const queue = newQueue();
  await queue.add(null, { id: 'a' });
  await queue.cancel('a');
  const timeoutMs = 200;
  onHistoryRead(t, () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, timeoutMs));
  await t.rejects(queue.result('a', { timeoutMs }), { code: 'KVD_TIMEOUT' });
});
