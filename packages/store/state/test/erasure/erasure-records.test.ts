/** Erasure records guard restores (E5), count against quotas and a limit, and can be removed (E6). */
import {
  CLUSTER_VERSION,
  type Command,
  ERASURE_RECORDS_BYTES_MAX,
  NO_ORIGIN,
  op,
  tokenIdOf,
  versionOf,
  withReserve,
} from '@kvd/store-protocol';
import { test } from 'tap';
import { Cluster, WALL } from '../auth-cluster.js';
import { bytes, put } from '../helpers.js';
import { eraseKey, erasePrefix } from './erasure-fixture.js';

const REFUSED = { code: 'KVD_CONDITION_FALSE' };
const RESTORED = { type: 'txn', succeeded: true };
const OVER_QUOTA = { code: 'KVD_FORBIDDEN', message: /quota exceeded/ };
const FORGET_ALL: Command = { type: 'forget-erasures', origin: NO_ORIGIN, through: 99 };

function restore(key: string, revision: number, copiedMs: number | null = null): Command {
  const success = [{ ...op.put(key, 'old'), copyOf: { revision, copiedMs } }];
  return { type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] };
}

async function withTeam(maxKeys: number, maxBytes: number, version = CLUSTER_VERSION): Promise<Cluster> {
  const cluster = await Cluster.start(version);
  await cluster.as('root', {
    type: 'token-create',
    origin: NO_ORIGIN,
    name: 'team',
    token: tokenIdOf('team'),
    rights: { admin: false, grants: [{ access: 'write', prefix: bytes('t') }], endsMs: 0, rate: 0 },
    more: { ranges: [{ access: 'erase', from: bytes('t'), to: bytes('u') }], roles: [] },
    quota: { maxKeys, maxBytes, rateBytes: null },
  });
  return cluster;
}

test('a copy of any key of a job is refused once the job is erased', async (t) => {
  const cluster = await Cluster.start(CLUSTER_VERSION);
  await cluster.as('root', put('first', ''));
  await cluster.as('root', {
    type: 'erase',
    origin: NO_ORIGIN,
    target: { type: 'job', queue: 'q', id: 'old' },
  });
  // The value of a key under `ready/` is the job's id.
  t.match(await cluster.as('root', restore('kvd/queue/q/ready/0000000000000001', 1)), REFUSED);
  t.match(await cluster.as('root', restore('kvd/queue/q/suspended/old', 1)), REFUSED);
  t.match(await cluster.as('root', restore('kvd/queue/q/suspended/other', 1)), RESTORED);
  t.match(await cluster.as('root', restore('kvd/queue/q/suspended/old', 900)), RESTORED, 'of a newer job');
});

test('a copy is refused if its key was erased later, by revision or by time', async (t) => {
  const cluster = await Cluster.start(CLUSTER_VERSION);
  await cluster.as('root', put('p/1', 'old'), erasePrefix('p/'), put('p/1', 'new'));
  cluster.wallMs = WALL - 100;
  await cluster.as('root', eraseKey('p/1/x'));
  t.match(await cluster.as('root', restore('p/1', 1)), REFUSED);
  t.match(await cluster.as('root', restore('p/1', 900, WALL - 1)), REFUSED);
  t.match(await cluster.as('root', restore('p/1/x', 900, WALL - 1)), REFUSED, 'the clock went back');
  t.match(await cluster.as('root', restore('p/1', 3)), RESTORED);
  t.match(await cluster.as('root', restore('p/1', 900, WALL + 1)), RESTORED);
  t.match(await cluster.as('root', restore('q', 0, 0)), RESTORED);
});

test('a token with a full quota can erase, but not without end', async (t) => {
  for (const cluster of [await withTeam(1, 0), await withTeam(0, 50)]) {
    t.match(await cluster.as('team', put('t1', 'x'.repeat(48))), { type: 'put' });
    for (const key of ['t1', 't2']) t.match(await cluster.as('team', eraseKey(key)), { type: 'erased' });
    await cluster.reload();
    t.match(await cluster.as('team', eraseKey('t3')), OVER_QUOTA);
    t.match(await cluster.as('team', put('t1', '')), OVER_QUOTA);
  }
  const old = await withTeam(1, 1, versionOf('erasure'));
  t.match(await old.as('team', eraseKey('t1'), eraseKey('t2'), eraseKey('t3')), { id: 3 });
});

test('a token that fills the table does not keep others from erasing', async (t) => {
  const cluster = await withTeam(0, 0);
  const large = eraseKey('t'.repeat(4_096));
  // Really filling the table would take many seconds.
  cluster.state.model.erasures.bytes = withReserve(ERASURE_RECORDS_BYTES_MAX) - 5_000;
  t.match(await cluster.as('team', large), { type: 'erased' });
  t.match(await cluster.as('team', large), { code: 'KVD_TOO_LARGE', message: /--forget-before/ });
  t.match(await cluster.as('root', large), { type: 'erased' });
});

test('only records that are purged and compacted are removed, which frees their quota', async (t) => {
  const cluster = await withTeam(2, 0);
  const idsAfter = async (command: Command): Promise<number[]> => {
    await cluster.as('root', command, FORGET_ALL);
    return cluster.state.erasures.list(0, 9).map(({ id }) => id);
  };
  await cluster.as('team', put('t1', 'x'), erasePrefix('t'), eraseKey('t2'), eraseKey('t3'));
  await cluster.as('root', put('other', 'x'));
  t.same(await idsAfter({ type: 'complete-erasures', through: 2 }), [1, 2, 3]);
  t.same(await idsAfter({ type: 'compact', revision: 5 }), [2, 3]);
  t.same(await idsAfter({ type: 'complete-erasures', through: 3 }), [3]);
  for (const when of ['before a restart', 'after it']) {
    t.match(await cluster.as('team', restore('t2', 0)), RESTORED, when);
    t.match(await cluster.as('team', restore('t3', 0)), REFUSED, when);
    t.same(cluster.state.model.erasures.forgotten, { revision: 3, wallMs: WALL });
    await cluster.reload();
  }
  t.match(await cluster.as('team', eraseKey('t4')), { id: 4 });
});
