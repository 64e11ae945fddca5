/** The guide's steps for replacing disks and for growing a cluster. */
import { rmSync } from 'node:fs';
import { openLog } from '@kvd/log-library';
import { test } from 'tap';
import { Counter, logCluster, PATIENT, until } from './support/counter-logs.js';
import { closeToGrow, Counters, freeAddress } from './support/counters.js';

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
  const address = await freeAddress();
  const first = await openLog({ listen: address, join: address, data: dataOf(1), machine: new Counter() });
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

test('later starts use only the addresses in peers, through additions and removals', async (t) => {
  const logs = new Counters(t);
  const [one, two, three, four] = [
    await freeAddress(),
    await freeAddress(),
    await freeAddress(),
    await freeAddress(),
  ];
  const initial = { 1: one, 2: two, 3: `${three}/witness` };
  const start = (id: number, peers: Record<number, string>) => logs.open(`r${id}`, { id, peers });
  await (await start(1, initial)).close();
  await t.rejects(
    start(1, { 1: one }),
    { message: /initial members given/ },
    'before the bootstrap, the list counts',
  );
  let [first, second, witness] = await Promise.all([start(1, initial), start(2, initial), start(3, initial)]);
  let total = await first.submit(1, PATIENT);
  const restartFirst = async (peers: Record<number, string>): Promise<void> => {
    await first.close();
    first = await start(1, peers);
    t.equal(await first.submit(1, PATIENT), (total += 1));
  };
  const future = { ...initial, 4: four };
  await restartFirst(future);
  const fourth = await start(4, future);
  await until(async () => /call addMember\(4\)/.test((await fourth.status()).reason));
  await second.addMember(4, PATIENT);
  await witness.close();
  witness = await start(3, { 1: one, 3: three });
  await until(async () => (await witness.status()).role === 'witness');
  await second.removeMember(3, PATIENT);
  await restartFirst(future);
  await restartFirst({ 2: two });
  const moved = await freeAddress();
  await Promise.all([second.close(), fourth.close()]);
  second = await start(2, { 1: one, 2: moved });
  await restartFirst({ 1: one, 2: moved });
});

test('a program that is too old is refused with the reason, and leaves no learner behind', async (t) => {
  const logs = new Counters(t);
  const listen = await freeAddress();
  const upgraded = () => ({ machine: Object.assign(new Counter(), { version: 2, oldestVersion: 1 }) });
  const founder = await logs.open('1', { listen, ...upgraded() });
  await founder.submit(1, PATIENT);
  const first = await logs.open('1', { ...(await closeToGrow(founder)), ...upgraded() });
  const refusal = { code: 'KVD_MEMBERS_REFUSED', message: /has stopped: .*this program has only version 1/ };
  (await logs.open('2', { id: 2, listen: await freeAddress(), join: [listen] })).on('error', () => undefined);
  await t.rejects(first.addMember(2), refusal);
  t.same(
    (await first.status()).members.map(({ id }) => id),
    [1],
  );
  await logs.open('2-new', {
    id: 2,
    listen: await freeAddress(),
    join: [listen],
    machine: Object.assign(new Counter(), { version: 2, oldestVersion: 1 }),
  });
  await first.addMember(2, PATIENT);
});

test('without a quorum, a change is refused instead of waiting for ten minutes', async (t) => {
  const [first, ...others] = await new Counters(t).openThree();
  await first.submit(1, PATIENT);
  await Promise.all(others.map((log) => log.close()));
  await until(async () => (await first.status()).leader === 0);
  const refusal = { code: 'KVD_UNAVAILABLE', message: /no quorum.*nothing was done/ };
  await Promise.all([
    t.rejects(first.transferLeadership(2), refusal),
    t.rejects(first.removeMember(3), refusal),
  ]);
});
