/** Sites and the leader preference on real processes: crashes, restarts, and an operator's `move-leader`. */
import type { MembersReport } from '@kvd/store-protocol';
import { test } from 'tap';
import { startCluster } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';

const SITES = ['', 'berlin', 'paris', 'boston'];

test('the leader is at the best available site', async (t) => {
  const cluster = await startCluster({
    replicas: 3,
    flags: ['--leader-hold-down-ms', '200', '--slow-leader-ms', '0'],
    flagsOf: (id) => ['--site', SITES[id] ?? ''],
  });
  t.teardown(() => cluster.close());
  const change = async (at: number, query: object) => {
    const request = { method: 'POST', headers: { 'Kvd-Timeout-Ms': '30000' }, body: JSON.stringify(query) };
    return (await (await fetch(`http://${cluster.address(at)}/v1/members`, request)).json()) as MembersReport;
  };
  const prefer = (at: number, ...sites: string[]) => change(at, { change: { type: 'prefer-leader', sites } });
  const leads = (id: number) =>
    until(async () => (await cluster.status(id))?.role === 'leader', `replica ${id} to lead`);
  const hasLogged = (id: number, event: string) => cluster.log(id).includes(`"event":"${event}"`);

  await t.test('every replica learns the sites and the round trips', async (t) => {
    await until(
      async () => (await cluster.statuses()).every(({ layout }) => layout?.predictions.length === 3),
      'the measurements',
    );
    t.strictSame(
      (await cluster.status(2))?.members.map(({ site }) => site),
      SITES.slice(1),
    );
  });

  await t.test('a site without members is refused', async (t) => {
    t.match(
      JSON.stringify(await prefer(1, 'berlni')),
      /no member is at site berlni; the sites are berlin, boston, paris/,
    );
  });

  await t.test('leadership follows the preference through a crash and a restart', async (t) => {
    await prefer(1, 'boston', 'paris');
    await leads(3);
    await cluster.kill(3);
    await leads(2);
    await cluster.stop(1);
    await cluster.start(1);
    await cluster.waitReady([1, 2]);
    t.match(await cluster.status(1), {
      preferredSites: ['boston', 'paris'],
      members: [{}, {}, { site: 'boston' }],
    });
    await cluster.start(3);
    await leads(3);
  });

  await t.test('move-leader pins the leader until the preference is set again', async (t) => {
    t.match(await change(2, { change: { type: 'move-leader', id: 1 } }), { leader: 1, leaderPinned: true });
    await until(async () => (await cluster.status(1))?.leaderPinned === true, 'the pin');
    await cluster.waitLogged(1, /"event":"leader-pinned"/);
    await prefer(2, 'boston', 'paris');
    await leads(3);
    await cluster.waitLogged(1, /"event":"leader-unpinned","reason":"the leader preference was set"/);
  });

  await t.test('a change that makes a site critical is logged', async (t) => {
    const { layout } = await change(1, { change: { type: 'demote', id: 1 } });
    t.match(layout, {
      warnings: [/loss of site boston/, /loss of site paris/],
    });
    await until(() => cluster.ids.some((id) => hasLogged(id, 'site-layout')), 'the warning');
  });
});
