/** Schedules on replicas whose runtimes have different time zone databases. */
import { rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import t from 'tap';
import { root, startCluster } from '../support/cluster.js';

t.setTimeout(200_000);

t.test(
  'a schedule waits under a leader that does not support its time zone, and resumes under the next leader',
  async (t) => {
    const marker = path.join(t.testdir(), 'old-zones');
    writeFileSync(marker, '');
    const preload = JSON.stringify(path.join(root, 'test/jobs/support/old-time-zones.cjs'));
    const env = { NODE_OPTIONS: `--require ${preload}`, KVD_TEST_OLD_ZONES: marker };
    const cluster = await startCluster({ replicas: 3, env });
    t.teardown(() => cluster.close());
    const kv = await cluster.connect();
    t.teardown(() => kv.close());
    const until = (what: string, holds: () => Promise<unknown>): Promise<true> =>
      cluster.waitFor(what, async () => ((await holds().catch(() => false)) ? true : undefined));
    const queue = kv.queue('q');
    await until('the cluster version', () => queue.resume().then(() => true));

    // More schedules than fit into one of the leader's commands, all due, as an earlier leader would have left them.
    const dueMs = Date.now() - 1_000;
    const record = JSON.stringify({ cron: '0 7 1 1 *', timeZone: 'Europe/Kyiv', nextMs: dueMs });
    const ids = Array.from({ length: 300 }, (_, index) => `kyiv-${index}`);
    await Promise.all(ids.map((id) => kv.put(`kvd/queue/q/schedule/${id}`, record)));

    await queue.schedule('other', { everyMs: 20 });
    await until('many runs of another schedule', async () => (await queue.status()).waiting >= 10);
    await queue.unschedule('other');
    const leader = await cluster.leader();
    await cluster.waitLogged(leader, /"event":"schedule-time-zone-unknown"/);
    t.equal(cluster.log(leader).match(/"event":"schedule-time-zone-unknown"/g)?.length, 1, 'one warning');
    const before = await queue.schedules();
    t.same(new Set(before.map(({ nextMs }) => nextMs)), new Set([dueMs]), 'all are still due');
    const { waiting } = await queue.status();

    rmSync(marker);
    for (const id of [...cluster.ids.filter((each) => each !== leader), leader]) {
      await cluster.stop(id);
      await cluster.restart(id);
    }
    await until('the missed runs', async () => (await queue.status()).waiting >= waiting + ids.length);
    t.equal((await queue.status()).waiting, waiting + ids.length, 'each runs once');
    t.ok(
      (await queue.schedules()).every(({ nextMs }) => (nextMs ?? 0) > dueMs),
      'and has a next run',
    );
  },
);
