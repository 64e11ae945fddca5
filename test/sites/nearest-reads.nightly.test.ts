/** Tests stale reads and failover of a client at one of three sites, with real replicas behind slow links. */
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import t from 'tap';
import type { KvdClient } from '@kvd/client';
import { decodeServerFrame, EXTENDED_WELCOME_HEADER, type Welcome } from '@kvd/store-protocol';
import { dialWebSocket } from '@kvd/socket';
import { ClientNetwork } from './support/client-network.js';
import { startCluster } from '../support/cluster.js';

const SITES = ['berlin', 'paris', 'boston'];
const STALE = { consistency: 'stale' } as const;

t.test('a client at a follower’s site', async (t) => {
  const cluster = await startCluster({ replicas: 3, flagsOf: (id) => ['--site', SITES[id - 1] as string] });
  t.teardown(() => cluster.close());
  await cluster.waitFor(
    'the sites to be known',
    async () =>
      (await cluster.statuses()).every(({ members }) => members.every(({ site }) => site)) || undefined,
  );
  const leader = await cluster.leader();
  const [near, other] = cluster.ids.filter((id) => id !== leader) as [number, number];
  const roundTripsMs = cluster.ids.map((id) => (id === near ? 0 : id === leader ? 100 : 300));
  const readUntilAt = async (kv: KvdClient, network: ClientNetwork, id: number): Promise<void> => {
    for (await kv.get('a', STALE); network.lastId !== id; await kv.get('a', STALE)) await sleep(10);
  };
  // The near replica forwards the client's writes until the handshake with the leader has completed.
  const writeUntilAtLeader = (kv: KvdClient, network: ClientNetwork): Promise<true> =>
    cluster.waitFor('a write that is sent to the leader', async () => {
      await kv.put('a', 'before');
      return network.lastId === leader || undefined;
    });

  await t.test('is welcomed without a round trip for its hello', async (t) => {
    const headers = { [EXTENDED_WELCOME_HEADER]: '1' };
    const socket = dialWebSocket(cluster.address(near), '/client', { headers }, null);
    const [bytes] = (await once(socket, 'message')) as [Buffer];
    socket.terminate();
    const ignore = (): void => undefined;
    const welcomes: Welcome[] = [];
    decodeServerFrame(bytes, {
      onWelcome: (each) => welcomes.push(each),
      onResponse: ignore,
      onWatchMessage: ignore,
    });
    t.has(welcomes, [{ members: SITES.map((site) => ({ site, role: 'voter' })) }]);
  });

  await t.test('reads, watches and mirrors locally from the start, and sees its own writes', async (t) => {
    // The near replica must win the race of the handshakes even if its process stalls.
    const longRoundTripsMs = roundTripsMs.map((ms) => ms && ms + 200);
    const network = await ClientNetwork.start(t, cluster.endpoints, longRoundTripsMs);
    const kv = await network.connect([other, leader, near], STALE);
    await kv.get('a');
    const mirror = await kv.mirror({ prefix: 'a' });
    t.same(new Set([...network.requests.map(({ id }) => id), ...network.watched]), new Set([near]));
    await writeUntilAtLeader(kv, network);
    for (let i = 0; i < 5; i++) {
      await kv.put('a', String(i));
      t.equal(network.lastId, leader);
      t.equal((await kv.get('a', i % 2 === 0 ? {} : { maxStalenessMs: 5_000 }))?.text(), String(i));
      t.equal(network.lastId, near);
    }
    await cluster.waitFor('the mirror', () => mirror.get('a')?.text() === '4' || undefined);

    network.cut(near);
    await kv.put('a', 'later');
    t.equal((await kv.get('a'))?.text(), 'later', 'another replica takes over');
    await cluster.waitFor('the mirror to fail over', () => mirror.get('a')?.text() === 'later' || undefined);
    network.heal(near);
    await readUntilAt(kv, network, near);
    t.equal(network.watched.at(-1), near, 'the watch comes back too');
  });

  await t.test('keeps reading while the leader’s site is lost, and without any leader', async (t) => {
    const network = await ClientNetwork.start(t, cluster.endpoints, roundTripsMs);
    const kv = await network.connect([near]);
    await writeUntilAtLeader(kv, network);
    await kv.get('a', STALE);
    network.requests.length = 0;
    cluster.pause(leader);
    const sum = kv.add('count', 1);
    t.equal((await kv.get('a', STALE))?.text(), 'before');
    t.equal(Number((await sum).value), 1);
    t.same(
      network.requests.filter(({ request }) => request.type === 'get').map(({ id }) => id),
      [near],
    );

    t.equal((await kv.get('count', STALE))?.text(), '1');
    cluster.pause(other);
    const reader = await network.connect([leader, other, near], STALE);
    t.equal((await reader.get('count'))?.text(), '1');
    await t.rejects(reader.get('count', { maxStalenessMs: 0, timeoutMs: 300 }), 'a bound cannot be kept');
  });
});
