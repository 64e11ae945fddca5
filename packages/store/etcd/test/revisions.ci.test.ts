/**
 * Tests the revisions in response headers, and reads and watches that run into a compaction, on three real replicas.
 */
import { type Test, test } from 'tap';
import { startPausableCluster } from '../../../../test/support/daemon-cluster.js';
import { until } from '../../../../test/support/kvd-process.js';
import { base64, enableAuth, type Json, type Member, revisionOf, startMembers } from './json-cluster.js';

const COMPACTED = 'etcdserver: mvcc: required revision has been compacted';
const under = (prefix: string): object => ({ key: base64(`${prefix}/`), range_end: base64(`${prefix}0`) });
const put = (key: string): object => ({ request_put: { key: base64(key), value: base64('1') } });
const del = (key: string): object => ({ request_delete_range: { key: base64(key) } });

/** Runs `body` while `work` is repeated by several clients. */
async function during(
  clients: number,
  work: () => Promise<unknown>,
  body: () => Promise<void>,
): Promise<void> {
  let isOver = false;
  const loops = Array.from({ length: clients }, async () => {
    while (!isOver) await work();
  });
  try {
    await body();
  } finally {
    isOver = true;
    await Promise.all(loops);
  }
}

/** Returns the first events that a new watch receives, or the response that cancels it. */
async function firstResponse(t: Test, member: Member, request: object, token = ''): Promise<Json> {
  const watch = await member.watch(t, request, token);
  const created = await watch.next();
  return created.canceled ? created : watch.next();
}

test('revisions', async (t) => {
  const { cluster, members, leader, follower } = await startMembers(t, startPausableCluster);
  const compact = async (revision: number): Promise<number> =>
    revisionOf(await follower.post('kv/compaction', { revision }));

  await t.test('the header of a lease revocation has the revision that deleted its keys', async (t) => {
    const watch = await leader.watch(t, { key: base64('held'), filters: ['NOPUT'] });
    await watch.next();
    await during(
      4,
      () => leader.put('noise'),
      async () => {
        for (let round = 0; round < 10; round += 1) {
          const { ID } = await follower.post('lease/grant', { TTL: 600 });
          await follower.put('held', '1', { lease: ID });
          const revision = revisionOf(await follower.post('lease/revoke', { ID }));
          t.equal((await watch.next()).events?.[0]?.kv.mod_revision, String(revision));
        }
      },
    );
  });

  await t.test('of concurrent compactions at one revision, exactly one succeeds', async (t) => {
    for (let round = 0; round < 5; round += 1) {
      const revision = await leader.put('noise');
      const answers = await Promise.all(
        [...members, ...members].map((member) => member.post('kv/compaction', { revision })),
      );
      t.strictSame(answers.map(({ header, message }) => header?.revision ?? message ?? '').toSorted(), [
        String(revision),
        ...Array<string>(5).fill(COMPACTED),
      ]);
    }
  });

  await t.test(
    'the header revision of a lease grant is below that of the first write that uses the lease',
    async (t) => {
      for (let lease = 1; lease <= 10; lease += 1) {
        const writes: number[] = [];
        const write = async (): Promise<void> => {
          const { header } = await leader.post('kv/put', { key: base64('leased'), lease });
          if (header !== undefined) writes.push(Number(header.revision));
        };
        let granted = 0;
        await during(4, write, async () => {
          granted = revisionOf(await follower.post('lease/grant', { ID: lease, TTL: 600 }));
          await write();
        });
        t.equal(granted, Math.min(...writes) - 1);
      }
    },
  );

  await t.test('the header of a campaign has the revision that wrote its value', async (t) => {
    const { ID: lease } = await follower.post('lease/grant', { TTL: 600 });
    const campaign = (value: string): Promise<Json> =>
      follower.post('election/campaign', { name: base64('office'), lease, value: base64(value) });
    await campaign('first');
    const revision = revisionOf(await campaign('second'));
    t.match(await follower.post('kv/range', under('office')), { kvs: [{ mod_revision: String(revision) }] });
  });

  await t.test('a watch at the compact revision gets the original events, or is refused', async (t) => {
    await leader.post('kv/txn', { success: [put('w/gone'), put('w/old'), put('w/same')] });
    const live = await follower.watch(t, under('w'));
    await live.next();
    const success = [put('w/new'), del('w/gone'), put('outside'), put('w/old'), put('w/also')];
    const start_revision = revisionOf(await leader.post('kv/txn', { success }));
    const { events = [] } = await live.next();
    t.equal(events.length, 4);
    await compact(start_revision);
    const first = (request: object): Promise<Json> =>
      firstResponse(t, follower, { start_revision, ...request });
    t.strictSame((await first(under('w'))).events, events, 'in their order, with the deletion');
    t.strictSame((await first({ key: base64('w/gone') })).events, [events[1]]);
    t.strictSame((await first({ ...under('w'), filters: ['NOPUT'] })).events, [events[1]]);
    t.strictSame((await first({ key: base64('w/new'), prev_kv: true })).events, [events[0]]);
    const refusal = { canceled: true, compact_revision: String(start_revision + 1), events: undefined };
    for (const keys of [under('w'), { key: base64('w/gone') }, { key: base64('w/old') }])
      t.match(await first({ ...keys, prev_kv: true }), refusal, 'the previous values are compacted');
    const later = await leader.put('w/same');
    t.match(await first({ key: base64('w/same'), prev_kv: true }), {
      events: [{ kv: { mod_revision: String(later) }, prev_kv: { version: '1' } }],
    });
  });

  await t.test(
    'a watch that starts at a future revision gets no progress notification before its start',
    async (t) => {
      const start_revision = (await follower.put('noise')) + 4;
      const watch = await follower.watch(t, { key: base64('future'), start_revision });
      await watch.next();
      watch.send({ progress_request: {} });
      for (let i = 0; i < 3; i += 1) await follower.put('future');
      t.match(await watch.next(), { watch_id: '-1', header: { revision: String(start_revision - 1) } });
    },
  );

  await t.test('a request at the current revision never fails as compacted', async (t) => {
    for (let i = 0; i < 3; i += 1) await leader.put(`pages/${i}`, 'x'.repeat(600_000));
    const reads = Array.from({ length: 6 }, () => ({ request_range: { ...under('w'), count_only: true } }));
    const compare = [{ key: base64('absent'), target: 'VERSION', result: 'GREATER', version: 0 }];
    const calls = [
      ['kv/range', { ...under('pages'), sort_target: 'VALUE', keys_only: true }],
      ['kv/txn', { success: reads }],
      ['kv/txn', { compare, success: [put('absent')], failure: reads }],
    ] as const;
    const errors: string[] = [];
    let compactions = 0;
    await during(
      3,
      async () => {
        const { header } = await leader.post('kv/compaction', { revision: await leader.put('noise') });
        if (header !== undefined) compactions += 1;
      },
      async () => {
        for (let round = 0; round < 5 || compactions < 15; round += 1)
          for (const [call, body] of calls) errors.push((await follower.post(call, body)).message ?? '');
      },
    );
    t.strictSame(errors.filter(Boolean), []);
  });

  await t.test('a transaction that reads a compacted revision writes nothing', async (t) => {
    const revision = await leader.put('noise');
    await compact(await leader.put('noise'));
    const success = [put('unwritten'), { request_range: { key: base64('noise'), revision } }];
    t.equal((await follower.post('kv/txn', { success })).message, COMPACTED);
    t.equal((await follower.post('kv/range', { key: base64('unwritten') })).kvs, undefined);
  });

  await t.test('without a majority, only serializable requests succeed', async (t) => {
    const key = base64('past');
    const revision = await follower.put('past');
    const present = await follower.put('past');
    t.equal(revisionOf(await follower.post('kv/range', { key, revision })), present);
    cluster.links.pause();
    try {
      const found = { header: { revision: String(present) }, kvs: [{ mod_revision: String(revision) }] };
      const local = { key, revision, serializable: true };
      t.match(await follower.post('kv/range', local), found);
      t.match(await follower.post('kv/txn', { success: [{ request_range: local }] }), {
        responses: [{ response_range: found }],
      });
      t.match(await follower.post('kv/range', { ...local, revision: present + 1 }), {
        message: /future revision/,
      });
      t.equal((await follower.post('kv/range', { ...local, revision: 1 })).message, COMPACTED);
      t.match(await follower.post('cluster/member/list'), { members: { length: 3 } });
      const refused = await Promise.all([
        follower.post('kv/range', { key, revision }),
        follower.post('kv/range', { ...under('w'), revision, count_only: true }),
        follower.post('kv/txn', {
          success: [{ request_range: local }, { request_range: { key, revision } }],
        }),
        follower.post('cluster/member/list', { linearizable: true }),
      ]);
      t.strictSame(
        refused.map(({ code }) => code),
        [14, 14, 14, 14],
      );
    } finally {
      cluster.links.resume();
    }
    await until(async () => (await follower.post('kv/range', { key })).header !== undefined, 'a leader');
  });

  await t.test('the compact revision is replayed only to a user who may read it', async (t) => {
    await leader.post('kv/txn', { success: [put('mine/a'), put('secret/a')] });
    const start_revision = revisionOf(
      await leader.post('kv/txn', { success: [del('mine/a'), del('secret/a')] }),
    );
    await compact(start_revision);
    const { reader } = await enableAuth(follower, 'mine');
    t.match(await firstResponse(t, follower, { ...under('mine'), start_revision }, reader), {
      events: [{ type: 'DELETE', kv: { key: base64('mine/a') } }],
    });
    t.match(await firstResponse(t, follower, { ...under('secret'), start_revision }, reader), {
      canceled: true,
      cancel_reason: 'etcdserver: permission denied',
    });
  });
});
