/** Tests which replica a client reads from, and the bounds of its stale reads, with fake replicas behind slow links. */
import { setTimeout as sleep } from 'node:timers/promises';
import { type Test, test } from 'tap';
import { connect, type KvdClient } from '@kvd/client';
import { ClientNetwork } from '../../../../test/sites/support/client-network.js';
import { FakeCluster, isUserMutation } from './support/fake-cluster.js';
import { failure, until } from './support/set-up.js';

const STALE = { consistency: 'stale' } as const;
const FAR_MS = 200;

/** Each replica is given as its site and its round trip from the client. Replica 1 leads. */
async function setUp(t: Test, ...replicas: [site: string, roundTripMs: number][]) {
  const cluster = await FakeCluster.start(replicas.length);
  for (const [index, [site]] of replicas.entries()) cluster.replica(index + 1).site = site;
  t.teardown(() => cluster.close());
  const network = await ClientNetwork.start(
    t,
    cluster.endpoints,
    replicas.map(([, ms]) => ms),
  );
  const readUntilAt = async (kv: KvdClient, id: number): Promise<void> => {
    for (await kv.get('a', STALE); network.lastId !== id; await kv.get('a', STALE)) await sleep(10);
  };
  return { cluster, network, readUntilAt };
}

test('maxStalenessMs implies a stale read, and the client supplies its default and its revision', async (t) => {
  const { network } = await setUp(t, ['', 0]);
  const kv = await network.connect([1], { maxStalenessMs: 500 });
  const { revision } = await kv.put('a', '1');
  const sent = async (read: Promise<unknown>) => {
    await read;
    return network.requests.at(-1)?.request;
  };
  const bounded = (maxStalenessMs: number | null) => ({
    ...STALE,
    bounds: { minRevision: revision, maxStalenessMs },
  });
  t.has(await sent(kv.get('a')), bounded(500));
  t.has(await sent(kv.list({ maxStalenessMs: 20 })), bounded(20));
  t.has(await sent(kv.count({ maxStalenessMs: Number.POSITIVE_INFINITY })), bounded(null));
  const linearizable = await sent(kv.get('a', { consistency: 'linearizable', maxStalenessMs: 20 }));
  t.has(linearizable, { consistency: 'linearizable' });
  t.equal(linearizable?.bounds, undefined);

  for (const maxStalenessMs of [-1, 1.5, Number.NaN, '5', null] as number[]) {
    t.match((await failure(kv.get('a', { maxStalenessMs }))).message, /^maxStalenessMs: expected/);
    t.match(
      (await failure(connect({ endpoints: 'a:1', maxStalenessMs }))).message,
      /^maxStalenessMs: expected/,
    );
  }
  t.match((await failure(connect({ endpoints: 'a:1', site: 'a b' }))).message, /^site: /);
  const unsupported = { prefix: '', maxStalenessMs: 5 };
  t.throws(() => kv.watch(unsupported), /does not support 'maxStalenessMs'/);
  await t.rejects(kv.mirror(unsupported), /does not support 'maxStalenessMs'/);
});

test('a watch event raises the revision that stale reads must see', async (t) => {
  const { cluster, network } = await setUp(t, ['', 0]);
  const kv = await network.connect([1]);
  const watch = kv.watch({ key: 'a' });
  await until(() => cluster.replica(1).watches.length === 1);
  const event = { type: 'delete', key: Buffer.from('a'), modRevision: 9, previous: null } as const;
  cluster.replica(1).watches[0]?.tell({ type: 'created', revision: 8 });
  cluster
    .replica(1)
    .watches[0]?.tell({ type: 'events', previous: 8, revision: 9, more: false, events: [event] });
  await watch[Symbol.asyncIterator]().next();
  await kv.get('a', STALE);
  t.equal(cluster.replica(1).requests.at(-1)?.bounds?.minRevision, 9);
});

test('a client probes nothing until it reads stale, and then finds a replica that it was not given', async (t) => {
  const { cluster, network, readUntilAt } = await setUp(t, ['a', FAR_MS], ['b', 0], ['b', 0], ['c', FAR_MS]);
  cluster.replica(2).role = 'witness';
  cluster.replica(3).role = 'learner';
  const kv = await network.connect([1]);
  await kv.get('a');
  t.same(network.dialed, [1]);
  await readUntilAt(kv, 3);
  await until(() => network.connected.join() === '1,3');
  await kv.get('a');
  t.equal(network.lastId, 1, 'a linearizable read goes to the leader');
  await kv.get('a', STALE);
  t.same(network.dialed, [1, 3, 4], 'each replica but the witness was dialed once');
});

test('on a local network, a client that reads stale ends up with one connection, to the leader', async (t) => {
  const { network, readUntilAt } = await setUp(t, ['', 0], ['', 0], ['', 0]);
  await readUntilAt(await network.connect([2, 3], STALE), 1);
  await until(() => network.connected.join() === '1');
});

test('a watch from now starts on the link that later writes use, and then moves to the nearest', async (t) => {
  const { cluster, network, readUntilAt } = await setUp(t, ['a', 60], ['b', 0]);
  const kv = await network.connect([1], STALE);
  await kv.put('a', '1');
  await readUntilAt(kv, 2);
  const watch = kv.watch({ key: 'a' });
  const { revision } = await kv.put('a', '2');
  t.same(network.watched, [network.lastId], 'only that replica knows that the write came after the watch');
  cluster.replica(1).watches[0]?.tell({ type: 'created', revision: revision - 1 });
  await until(() => cluster.replica(2).watches.length === 1);
  t.equal(cluster.replica(2).watches[0]?.request.fromRevision, revision);
  watch.close();
});

test('a watch from now leaves an active link to a witness', async (t) => {
  const { cluster, network } = await setUp(t, ['a', 60], ['b', 0]);
  cluster.replica(2).role = 'witness';
  const kv = await network.connect([2], STALE);
  const watch = kv.watch({ key: 'a' });
  await until(() => {
    for (const refused of cluster.replica(2).watches.splice(0))
      refused.tell({ type: 'ended', code: 'KVD_UNAVAILABLE', message: 'no state', resumeRevision: 1 });
    return cluster.replica(1).watches.length === 1;
  });
  t.equal(network.watched.at(-1), 1);
  watch.close();
});

test('the hinted site wins a tie, but not against the measurements', async (t) => {
  const { network, readUntilAt } = await setUp(t, ['a', 0], ['b', 0], ['c', FAR_MS]);
  await readUntilAt(await network.connect([1], { site: 'b' }), 2);
  t.notOk(network.dialed.includes(3));
  const misled = await network.connect([3], { site: 'c' });
  do await misled.get('a', STALE);
  while (network.lastId === 3);
});

test('stale reads leave a replica that is catching up or has no leader, and come back', async (t) => {
  const { cluster, network, readUntilAt } = await setUp(t, ['a', 60], ['b', 0]);
  const near = cluster.replica(2);
  near.isCutOff = true;
  const kv = await network.connect([2], STALE);
  await readUntilAt(kv, 1);
  for (const isCatchingUp of [false, true, false]) {
    Object.assign(near, { isCutOff: false, isCatchingUp });
    near.listener.broadcastWelcome();
    await readUntilAt(kv, isCatchingUp ? 1 : 2);
  }
});

for (const [situation, endpoint] of [
  ['has a standby link', 3],
  ['knows only the leader', 1],
] as const)
  test(`a client that ${situation} resends its write before it gives up the silent leader`, async (t) => {
    const { cluster, network } = await setUp(t, ['a', 60], ['a', 60], ['b', 0]);
    const kv = await network.connect([endpoint]);
    do await kv.put('a', '1');
    while (network.lastId !== 1);
    network.cut(1);
    network.cut(2);
    const put = kv.put('a', '2');
    await until(() => cluster.replica(3).listener.stats().connections > 0);
    let wasConnected = false;
    cluster.replica(3).misbehave = (request) => {
      wasConnected ||= isUserMutation(request) && network.connected.includes(1);
      return false;
    };
    cluster.elect(3);
    await put;
    t.ok(wasConnected);
    t.same(
      network.dialed.toSorted((a, b) => a - b),
      [1, 3],
      'the lost site is not dialed again',
    );
  });
