/** Which keys an erasure covers: not the system keyspace by accident, and a job's whole family (SYSTEM-KEYS.md). */
import {
  CLUSTER_VERSION,
  type Command,
  NO_ORIGIN,
  op,
  prefixEnd,
  tokenIdOf,
  type TxnOperation,
  versionOf,
} from '@kvd/store-protocol';
import { test } from 'tap';
import { Cluster } from '../auth-cluster.js';
import { bytes, put, scanAll, text } from '../helpers.js';
import { erase, erasePrefix } from './erasure-fixture.js';

const txn = (...success: TxnOperation[]): Command => ({
  type: 'txn',
  origin: NO_ORIGIN,
  compares: [],
  success,
  failure: [],
});
const eraseJob = (queue: string, id: string): Command => erase({ type: 'job', queue, id });
const keysOf = async ({ state }: Cluster, revision = 0): Promise<string[]> =>
  (await scanAll(state, { revision })).map(({ key }) => text(key));

/** An ended wait of the job `p` in the queue `parents`. */
const waitFor = (id: string, outcome = 'done', queue = 'children'): TxnOperation =>
  op.put(
    `kvd/queue/parents/wait/p/${id}`,
    JSON.stringify({ endMs: 1, outcome, sinceMs: 1, child: { queue, id }, value: 'secret' }),
  );
const failedChild = (id: string): TxnOperation[] => [
  op.put(`kvd/queue/children/job/${id}`, '{}'),
  op.put(`kvd/queue/children/failed/${id}`, '{"error":"","failedMs":1,"place":1}'),
];

test('the erasure of a short prefix keeps the meaning of its cluster version after a restart', async (t) => {
  for (const [version, kept] of [
    [versionOf('erasure'), []],
    [CLUSTER_VERSION, ['kvd/', 'kvd/x']],
  ] as const) {
    const cluster = await Cluster.start(version);
    await cluster.as('root', ...['kvd', 'kvd.', 'kvd/', 'kvd/x', 'kvd0'].map((key) => put(key, 'v')));
    const { revision } = cluster.state;
    await cluster.as('root', erasePrefix('kvd'));
    await cluster.reload();
    t.same([await keysOf(cluster), await keysOf(cluster, revision)], [kept, kept]);
  }
});

test('an ended wait leads to a finished child with all its keys, and to no other job', async (t) => {
  const cluster = await Cluster.start(CLUSTER_VERSION);
  const malformed = ['step/own/x', 'wait/own/', 'wait/own/x', 'signal/own/x'].map((key) =>
    op.put(`kvd/queue/children/${key}`, '?'),
  );
  await cluster.as(
    'root',
    txn(
      ...failedChild('own'),
      ...malformed,
      ...failedChild('taken'),
      op.enqueue('children', 1, { id: 'unfinished' }),
    ),
    txn(waitFor('own'), waitFor('taken', 'duplicate'), waitFor('unfinished'), waitFor('reused')),
    txn(waitFor('invalid', 'done', 'a/b'), waitFor('p', 'done', 'parents'), ...failedChild('reused')),
  );
  await cluster.reload();
  const others = (await keysOf(cluster)).filter((key) => !/\/own|\/parents\//.test(key));
  t.match(await cluster.as('root', eraseJob('parents', 'p')), { erased: 12 });
  t.same(await keysOf(cluster), others);
});

test('a token needs the permission to erase each relative, and an older cluster erases none', async (t) => {
  for (const version of [versionOf('erasure'), CLUSTER_VERSION]) {
    const cluster = await Cluster.start(version);
    const from = bytes('kvd/queue/parents/');
    await cluster.as('root', txn(...failedChild('c'), waitFor('c')), {
      type: 'token-create',
      origin: NO_ORIGIN,
      name: 'desk',
      token: tokenIdOf('desk'),
      rights: { admin: false, grants: [], endsMs: 0, rate: 0 },
      more: { ranges: [{ access: 'erase', from, to: prefixEnd(from) }], roles: [] },
    });
    const isCurrent = version === CLUSTER_VERSION;
    t.match(
      await cluster.as('desk', eraseJob('parents', 'p')),
      isCurrent ? { code: 'KVD_FORBIDDEN' } : { erased: 1 },
    );
    t.equal((await keysOf(cluster)).length, isCurrent ? 3 : 2);
  }
});
