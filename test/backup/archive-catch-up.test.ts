/** A replica that restarts while an archiver is catching up. */
import { test } from 'tap';
import { startCluster } from '../support/cluster.js';

const SLOTS = 20;

test('a replica that is killed while an archiver reads its spool keeps the rest of the spool', async (t) => {
  const cluster = await startCluster({
    replicas: 1,
    flags: ['--snapshot-slots', String(SLOTS), '--alpha', '16'],
  });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const url = (from: number): string => `http://${cluster.address(1)}/v1/log?reader=archive&from=${from}`;
  const acknowledge = async (from: number) => t.ok((await fetch(url(from), { method: 'POST' })).ok);
  const status = async () => ({ logKeptFrom: 0, cutThrough: 0, ...(await cluster.status(1)) });
  /** Writes, and waits until the log has been truncated, which it is once the spool has the writes. */
  const write = async (): Promise<void> => {
    const from = (await cluster.status(1))?.chosenThrough ?? 0;
    for (let i = 0; i < 6 * SLOTS; i += 1) await kv.put('k', String(i));
    await cluster.waitFor(
      'a shorter log',
      async () => (await status()).cutThrough > from + SLOTS || undefined,
    );
  };

  await acknowledge(1);
  for (let burst = 0; burst < 3; burst += 1) await write();
  const next = 8 * SLOTS;
  await acknowledge(next);
  await cluster.waitFor('a shorter spool', async () => (await status()).logKeptFrom > 1 || undefined);
  await cluster.kill(1);
  await cluster.restart(1);
  await write();

  const response = await fetch(url(next));
  await response.body?.cancel();
  t.equal(response.status, 200, 'the archiver can continue without a gap');
});
