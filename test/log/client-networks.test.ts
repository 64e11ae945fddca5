/** Clients of a log and of the store that reach their cluster only through one address, which no member advertises. */
import { connect } from '@kvd/client';
import { startReplica } from '@kvd/embed';
import { freePorts, LinkProxy } from '@kvd/processes';
import { type Test, test } from 'tap';
import { peersOf, until } from '../support/kvd-process.js';
import { ClientLogs, PATIENT } from './support/client-logs.js';

const IDS = [1, 2, 3];

/** Three replicas whose advertised ports are closed. They reach each other through proxies, and clients through a balancer. */
async function privateNetwork(t: Test) {
  const ports = await freePorts(6);
  const portOf = (id: number): number => ports[2 + id] ?? 0;
  const openProxy = async (id: number): Promise<LinkProxy> => {
    const proxy = await LinkProxy.open(portOf(id), Math.random, 'all');
    t.teardown(() => proxy.close());
    return proxy;
  };
  const links: { from: number; to: number; proxy: LinkProxy }[] = [];
  for (const from of IDS)
    for (const to of IDS) if (from !== to) links.push({ from, to, proxy: await openProxy(to) });
  const balancer = await openProxy(1);
  return {
    balancer,
    peers: peersOf(ports.slice(0, 3)),
    optionsOf: (id: number) => ({
      id,
      peers: peersOf(ports.slice(0, 3)),
      listen: `127.0.0.1:${portOf(id)}`,
      dial: Object.fromEntries(
        links.filter(({ from }) => from === id).map(({ to, proxy }) => [to, proxy.address]),
      ),
    }),
    sendNewConnectionsTo: (id: number) => void (balancer.targetPort = portOf(id)),
    cutOff(id: number) {
      for (const { from, to, proxy } of links) if (from === id || to === id) proxy.set({ type: 'held' });
    },
  };
}

test("a log's calls, and a client that only reads, leave a replica that is cut off", async (t) => {
  const logs = new ClientLogs(t);
  const network = await privateNetwork(t);
  const [leader, other] = await logs.openCluster(network.optionsOf);
  network.sendNewConnectionsTo(leader.id);
  const open = () => logs.connect(leader, { endpoints: network.balancer.address });
  const [writer, asker, reader] = [await open(), await open(), await open()];
  const entries = reader.entries({ from: 1, ...PATIENT });
  await writer.submit('first');
  t.match(await entries.next(), { value: { command: 'first' } });

  network.cutOff(leader.id);
  const second = writer.submit('second');
  await until(() => network.balancer.connections.size > 3 || !leader.isLeader, 'the replica to be found out');
  network.sendNewConnectionsTo(other.id);
  t.equal(await second, 2);
  t.equal(await asker.query('count'), 2);
  t.match(await entries.next(), { value: { command: 'second' } });
});

test('a reader without follow keeps its end at the next replica', async (t) => {
  const logs = new ClientLogs(t);
  const network = await privateNetwork(t);
  const [leader, other] = await logs.openCluster(network.optionsOf);
  network.sendNewConnectionsTo(leader.id);
  const client = await logs.connect(leader, { endpoints: network.balancer.address });
  // More than the client and the replica read ahead.
  for (let i = 0; i < 8; i++) await client.submit('x'.repeat(600_000));
  const indexes = [];
  for await (const { index } of client.entries({ from: 1, follow: false })) {
    indexes.push(index);
    await client.submit('a correction');
    if (index > 1) continue;
    network.sendNewConnectionsTo(other.id);
    network.balancer.reset();
  }
  t.strictSame(indexes, [1, 2, 3, 4, 5, 6, 7, 8]);
  const { clusterId, version } = await leader.status();
  t.has(await client.status(), { id: other.id, clusterId, index: 16, version });
});

test('a reader asks the other replicas behind the balancer before it reports KVD_COMPACTED', async (t) => {
  const logs = new ClientLogs(t);
  const network = await privateNetwork(t);
  const forgetful = { snapshotSlots: 2, retainBytes: 0 };
  const cluster = await logs.openCluster((id) => ({
    ...network.optionsOf(id),
    alpha: 2,
    ...(id === 1 && forgetful),
  }));
  const client = await logs.connect(cluster[0], { endpoints: network.balancer.address });
  await until(async () => {
    await client.submit({ reject: {}, padding: new Uint8Array(1_000_000) }).catch(() => undefined);
    return ((await cluster.find(({ id }) => id === 1)?.status())?.firstIndex ?? 0) > 1;
  }, 'replica 1 to forget');
  network.sendNewConnectionsTo(2);
  t.match(await client.entries({ from: 1 }).next(), { value: { index: 1 } });
});

test('another cluster at the advertised addresses neither closes a client, nor gets its commands', async (t) => {
  const logs = new ClientLogs(t);
  const network = await privateNetwork(t);
  const [leader] = await logs.openCluster(network.optionsOf);
  const local = await Promise.all(IDS.map((id) => logs.openOne({ id, peers: network.peers }, `local-${id}`)));
  for (const log of local) await log.read(() => undefined, PATIENT);
  network.sendNewConnectionsTo(leader.id);
  const client = await logs.connect(leader, { endpoints: network.balancer.address });
  await client.submit('first');

  t.comment('while the tunnel is down, the client tries every address that it has learned');
  network.balancer.set({ type: 'cut' });
  await t.rejects(client.query('count', undefined, { timeoutMs: 1_500 }), { code: 'KVD_TIMEOUT' });
  network.balancer.set({ type: 'open' });
  t.equal(await client.submit('second'), 2);
  t.equal((await local[0]?.status())?.index, 0);
});

test("the store's writes and watches leave a replica that is cut off", async (t) => {
  const logs = new ClientLogs(t);
  const network = await privateNetwork(t);
  const replicas = await Promise.all(
    IDS.map((id) => startReplica({ data: logs.path(`${id}`), ...network.optionsOf(id) })),
  );
  const kv = await connect({ endpoints: network.balancer.address, ...PATIENT });
  try {
    await kv.put('a', '1');
    const changes = kv.watch({ key: 'b', fromRevision: 1 })[Symbol.asyncIterator]();
    network.cutOff(1);
    network.sendNewConnectionsTo(2);
    await kv.put('b', '2');
    t.match(await changes.next(), { value: { type: 'put', modRevision: 2 } });
  } finally {
    await kv.close();
    await Promise.all(replicas.map((replica) => replica.stop()));
  }
});
