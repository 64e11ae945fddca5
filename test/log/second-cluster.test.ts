/** Options that would lead to two clusters are refused. */
import { restoreLog } from '@kvd/log-library';
import { test } from 'tap';
import { Counters, freeAddress, PATIENT } from './support/counters.js';

const code = 'KVD_BAD_REQUEST';

test('the founder of a cluster that has grown needs join, or the others in peers', async (t) => {
  const counters = new Counters(t);
  const [one, two] = [await freeAddress(), await freeAddress()];
  const first = await counters.open('1', { listen: one });
  await counters.open('2', { id: 2, listen: two, join: one });
  await first.addMember(2, PATIENT);
  await first.submit(5, PATIENT);
  await first.close();
  const remedy = new RegExp(`second cluster.* join: '${two}', advertise: '${one}'$`);
  for (const options of [{}, { listen: one }, { peers: { 1: one } }])
    await t.rejects(counters.open('1', options), { code, message: remedy });
  for (const options of [{ join: two, advertise: one }, { peers: { 1: one, 2: two } }]) {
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
