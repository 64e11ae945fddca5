/** Reads of keys that are expiring, at a follower: the log decides, and a revision keeps its contents. */
import assert from 'node:assert/strict';
import { connect, op } from '@kvd/client';
import t from 'tap';
import { base64, startMembers } from '../../packages/store/etcd/test/json-cluster.js';
import { startDaemonCluster } from '../support/daemon-cluster.js';
import { status, until } from '../support/kvd-process.js';

t.setTimeout(200_000);

/** More than a page of a scan, and more than the leader deletes at once. */
const KEYS = 600;
const HOUR_MS = 3_600_000;

const { cluster, follower } = await startMembers(t, startDaemonCluster);
const kv = await connect({ endpoints: cluster.address(follower.id), timeoutMs: 60_000 });
t.teardown(() => kv.close());

/** Puts many keys, and returns their revision and a wait for their expiry time. */
async function putAll(prefix: string, ttlMs: number, count = KEYS) {
  const puts = Array.from({ length: count }, (_, i) => op.put(`${prefix}${i}`, '1', { ttlMs }));
  const { revision } = await kv
    .txn()
    .then(...puts)
    .commit();
  const dueMs = Date.now() + ttlMs + 20;
  return { revision, untilDue: () => until(() => Date.now() > dueMs, 'the expiry time') };
}

await t.test(
  'a revision keeps its keys after their expiry time, and a restore keeps the renewed ones',
  async (t) => {
    const { revision, untilDue } = await putAll('a/', 2_000);
    await putAll('a/', HOUR_MS, 100);
    await untilDue();
    for (const consistency of ['linearizable', 'stale'] as const) {
      t.equal((await kv.list({ prefix: 'a/', revision, consistency })).length, KEYS);
      t.equal(await kv.count({ prefix: 'a/', revision, consistency }), KEYS);
      t.ok(await kv.get('a/599', { revision, consistency }));
    }
    const range = { key: base64('a/'), range_end: base64('a0'), revision: revision + 1, limit: 1 };
    t.match(await follower.post('kv/range', range), { count: String(KEYS) });
    // On a busy machine, the renewal may have come too late.
    const renewed = (await kv.list({ prefix: 'a/' })).filter(({ version }) => version === 2);
    await kv.restore({ prefix: 'a/', revision });
    t.equal(await kv.count({ prefix: 'a/' }), renewed.length);
  },
);

await t.test('no read shows a key that is due but not deleted yet', async (t) => {
  const range = { key: base64('b/'), range_end: base64('b0') };
  const get = { request_range: range };
  const put = { request_put: { key: base64('b/'), value: base64('1') } };
  const never = [{ key: base64('none'), target: 'VERSION', result: 'EQUAL', version: 7 }];
  const inEtcd = async (call: string, body: object): Promise<boolean> => {
    const response = await follower.post(call, body);
    assert.ok(response.header, response.message);
    return JSON.stringify(response).includes(`"${base64('b/0')}"`);
  };
  const reads: Record<string, () => Promise<unknown>> = {
    get: () => kv.get('b/0'),
    count: async () => (await kv.count({ prefix: 'b/' })) > 1,
    snapshot: async () => kv.get('b/0', { revision: await kv.revision() }),
    'later page': async () => (await kv.list({ from: 'an', to: 'c' })).some(({ key }) => key === 'b/0'),
    'read-only transaction': () => inEtcd('kv/txn', { success: [get] }),
    'failed transaction': () => inEtcd('kv/txn', { compare: never, success: [put], failure: [get] }),
    'range before a put': () => inEtcd('kv/txn', { success: [get, put] }),
    'deleted keys': () => inEtcd('kv/deleterange', { ...range, prev_kv: true }),
  };
  await putAll('another/', HOUR_MS);
  for (const [name, read] of Object.entries(reads)) {
    for (let round = 0; round < 3; round += 1) {
      await kv.put('b/', 'permanent');
      await (await putAll('b/', 1, 1)).untilDue();
      t.notOk(await read(), name);
    }
  }
});

await t.test('without a leader, every page of a stale scan hides the due keys', async (t) => {
  const port = Number(cluster.address(follower.id).split(':')[1]);
  await putAll('c/live', HOUR_MS);
  const { revision, untilDue } = await putAll('c/short', 300, 5);
  const follows = async (): Promise<boolean> => Number((await status(port))['revision']) >= revision;
  // The client may be connected to the leader. Its stale reads wait for its own writes, so the follower must have them.
  await until(follows, 'the follower to apply the writes');
  await Promise.all(cluster.ids.filter((id) => id !== follower.id).map((id) => cluster.stop(id)));
  await untilDue();
  t.equal((await kv.list({ prefix: 'c/', consistency: 'stale' })).length, KEYS, 'before it notices the loss');
  // The replica stops being ready before it gives up its leader.
  await until(async () => !(await status(port))['leader'], 'the loss of the leader');
  t.equal((await kv.list({ prefix: 'c/', consistency: 'stale' })).length, KEYS);
});
