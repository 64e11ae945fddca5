/** The guide's steps for replacing disks and for growing a cluster. */
import { rmSync } from 'node:fs';
import { openLog } from '@kvd/open-log';
import { test } from 'tap';
import { Counter, logCluster, PATIENT, until } from './support/counter-logs.js';

test('the next disk can be replaced as soon as a replica is ready', async (t) => {
  const { open, openThree, dataOf } = await logCluster(t, 3);
  const logs = await openThree(() => new Counter());
  for (const log of logs) await log.submit(1, PATIENT);
  for (const [at, old] of logs.entries()) {
    await old.close();
    rmSync(dataOf(old.id), { recursive: true });
    const log = await open(new Counter(), old.id);
    logs[at] = log;
    await until(async () => (await log.status()).ready);
  }
  t.equal(await logs[0].submit(1, PATIENT), 4);
});

test('a cluster of one without a port grows', async (t) => {
  const { open, closeAll, dataOf } = await logCluster(t, 1);
  await (await open(new Counter())).submit(1, PATIENT);
  await closeAll();
  const listen = '127.0.0.1:0';
  const first = await openLog({ listen, data: dataOf(1), machine: new Counter() });
  t.teardown(() => first.close());
  const second = await openLog({
    id: 2,
    listen,
    join: first.address ?? '',
    data: dataOf(2),
    machine: new Counter(),
  });
  t.teardown(() => second.close());
  await first.addMember(2);
  t.equal(await second.submit(1, PATIENT), 2);
});
