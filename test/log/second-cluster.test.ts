/** Options that would lead to two clusters are refused, and a new replica stays out of a cluster that had its address. */
import { once } from 'node:events';
import { restoreLog } from '@kvd/log-library';
import { test } from 'tap';
import { until } from '../support/kvd-process.js';
import { closeToGrow, Counters, freeAddress, PATIENT } from './support/counters.js';

const code = 'KVD_BAD_REQUEST';

test('a sole founder needs join, or the others in peers, to add a member and ever after', async (t) => {
  const counters = new Counters(t);
  const [one, two] = [await freeAddress(), await freeAddress()];
  const remedy = (join: string) => new RegExp(`second cluster.* join: '${join}', advertise: '${one}'$`);
  const founder = await counters.open('1', { listen: one });
  const openSecond = () => counters.open('2', { id: 2, listen: two, join: one });
  const waiting = await openSecond();
  await t.rejects(founder.addMember(2, { learner: true, ...PATIENT }), {
    code: 'KVD_MEMBERS_REFUSED',
    message: remedy(one),
  });
  await waiting.close();
  const first = await counters.open('1', await closeToGrow(founder));
  await openSecond();
  await first.addMember(2, PATIENT);
  await first.submit(5, PATIENT);
  await first.close();
  for (const options of [{}, { listen: one }, { peers: { 1: one } }])
    await t.rejects(counters.open('1', options), { code, message: remedy(two) });
  for (const options of [
    { join: one, listen: one },
    { join: two, advertise: one },
    { peers: { 1: one, 2: two } },
  ]) {
    const log = await counters.open('1', options);
    t.equal(await log.submit(0, PATIENT), 5);
    await log.close();
  }
});

test('a cluster of one refuses options that name other replicas', async (t) => {
  const counters = new Counters(t);
  const [one, two] = [await freeAddress(), await freeAddress()];
  const source = await counters.open('source');
  await source.submit(5);
  await restoreLog({ from: await source.backup(PATIENT), data: counters.path('restored') });
  await source.close();
  for (const name of ['source', 'restored']) {
    for (const options of [{ peers: { 1: one, 2: two } }, { join: two, listen: one }])
      await t.rejects(counters.open(name, options), { code, message: /is a cluster of one/ });
    const log = await counters.open(name, { peers: { 1: one } });
    t.equal(await log.submit(1, PATIENT), 6);
    await log.close();
  }
});

test('a restored founder with its own address in join grows, and founds nothing after the loss of its disk', async (t) => {
  const counters = new Counters(t);
  const [one, two] = [await freeAddress(), await freeAddress()];
  const source = await counters.open('source');
  await source.submit(5);
  await restoreLog({ from: await source.backup(PATIENT), data: counters.path('1') });
  const founding = await counters.open('1', { peers: { 1: one } });
  const openSecond = () => counters.open('2', { id: 2, listen: two, join: one });
  const waiting = await openSecond();
  await t.rejects(founding.addMember(2, PATIENT), { code: 'KVD_MEMBERS_REFUSED', message: /second cluster/ });
  const options = { id: 1, ...(await closeToGrow(founding)) };
  await waiting.close();
  const first = await counters.open('1', options);
  const second = await openSecond();
  await first.addMember(2, PATIENT);
  t.equal(await second.submit(1, PATIENT), 6);
  await first.close();
  await second.close();
  await t.rejects(counters.open('emptied', options), { code, message: /lists only this replica itself/ });
});

test('a cluster of one that began without a port, or from a backup, needs join to grow too', async (t) => {
  const counters = new Counters(t);
  const portless = await counters.open('portless');
  await restoreLog({ from: await portless.backup(PATIENT), data: counters.path('restored') });
  await portless.close();
  for (const name of ['portless', 'restored']) {
    const listen = await freeAddress();
    const founder = await counters.open(name, { listen });
    await counters.open(`${name}-2`, { id: 2, listen: await freeAddress(), join: listen });
    await t.rejects(founder.addMember(2, PATIENT), {
      code: 'KVD_MEMBERS_REFUSED',
      message: /second cluster/,
    });
    await (await counters.open(name, await closeToGrow(founder))).addMember(2, PATIENT);
  }
});

/** Runs a cluster whose total is 1,000, and closes its member 1. The others keep dialing `address`. */
async function loseFirstMember(counters: Counters) {
  const [lost, survivor] = await counters.openThree();
  await lost.submit(1_000, PATIENT);
  await survivor.read(() => 0, PATIENT);
  await lost.close();
  return { address: lost.address ?? '', survivor };
}

test('a new cluster is founded at the address of a member that another has lost', async (t) => {
  const counters = new Counters(t);
  const { address, survivor } = await loseFirstMember(counters);
  const peers = { 1: address, 2: await freeAddress(), 3: await freeAddress() };
  const first = await counters.open('new-1', { id: 1, peers });
  await counters.untilLogged('new-1', /was not given replica 2/);
  await counters.untilLogged('new-1', /was not given replica 3/);
  await Promise.all([2, 3].map((id) => counters.open(`new-${id}`, { id, peers })));
  t.equal(await first.submit(1, PATIENT), 1);
  t.equal(await survivor.submit(0, PATIENT), 1_000);
});

test('a cluster of one at the address of a missing member stops, and never joins by itself', async (t) => {
  const counters = new Counters(t);
  const { address: listen, survivor } = await loseFirstMember(counters);
  const message = /has the id and address of a member of cluster .* start with join/;
  const stopped = counters.open('new', { listen }).then((log) => once(log, 'error'));
  t.match(await stopped.catch((error: unknown) => [error]), [{ message }]);
  await t.rejects(counters.open('new', { listen }), { message });
  const rejoined = await counters.open('empty', { id: 1, listen, join: survivor.address ?? '' });
  t.equal(await rejoined.submit(1, PATIENT), 1_001);
});

test('new replicas find each other under other addresses than they advertise', async (t) => {
  const counters = new Counters(t);
  const [one, two] = [await freeAddress(), await freeAddress()];
  const byName = (address: string) => address.replace('127.0.0.1', 'localhost');
  const peersOfFirst = { 1: one, 2: byName(two) };
  const first = await counters.open('1', { id: 1, peers: peersOfFirst });
  await counters.open('2', { id: 2, peers: { 1: byName(one), 2: two } });
  t.equal(await first.submit(5, PATIENT), 5);
  await first.close();
  const emptied = await counters.open('emptied', { id: 1, peers: peersOfFirst });
  await counters.untilLogged('emptied', /"peer-link-up"/);
  await until(async () => (await emptied.status()).members.length === 2, 'it to learn the members');
});
