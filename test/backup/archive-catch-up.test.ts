/** A replica that restarts while an archiver is catching up. */
import { test } from 'tap';
import { startCluster } from '../support/cluster.js';

const SLOTS = 20;

test('a replica that is killed while an archiver catches up keeps the rest of its log', async (t) => {
  const cluster = await startCluster({
    replicas: 1,
    flags: ['--snapshot-slots', String(SLOTS), '--alpha', '16'],
  });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const url = (from: number): string => `http://${cluster.address(1)}/v1/log?reader=archive&from=${from}`;
  const acknowledge = async (from: number) => t.ok((await fetch(url(from), { method: 'POST' })).ok);
  const write = async (): Promise<void> => {
    for (let i = 0; i < 6 * SLOTS; i += 1) await kv.put('k', String(i));
  };

  await acknowledge(1);
  for (let burst = 0; burst < 3; burst += 1) await write();
  const next = 8 * SLOTS;
  await acknowledge(next);
  // The log is truncated in steps of SLOTS, and only behind a saved state, which further writes bring about.
  await cluster.waitFor('a shorter log', async () => {
    await kv.put('k', 'more');
    return ((await cluster.status(1))?.cutThrough ?? 0) >= next - SLOTS || undefined;
  });
  await cluster.kill(1);
  await cluster.restart(1);
  await write();

  const response = await fetch(url(next));
  await response.body?.cancel();
  t.equal(response.status, 200, 'the archiver can continue without a gap');
});
