import { CLUSTER_VERSION_HEADER } from '@kvd/log-core';
import { CLUSTER_VERSION } from '@kvd/protocol';
import { type Test, test } from 'tap';
import { type WebSocket, WebSocketServer } from 'ws';
import { DEFAULT_PEER_LIMITS } from '../src/index.js';
import {
  bareUpgraded,
  clientFrame,
  Gate,
  hello,
  incarnation,
  listen,
  type Node,
  startNode,
  Stranger,
  turn,
  until,
} from './harness.js';

/** The first byte of a WebSocket pong frame. */
const PONG = 0x8a;

const peersOf = (...nodes: Node[]) => nodes.map(({ id, address }) => ({ id, address }));

async function pair(t: Test, options: Parameters<typeof startNode>[2] = {}): Promise<[Node, Node]> {
  const a = await startNode(t, 1, options);
  const b = await startNode(t, 2, options);
  for (const node of [a, b]) node.mesh.setPeers(peersOf(a, b));
  await until('both send', () => [a, b].every((node) => node.mesh.stats().every((peer) => peer.connected)));
  return [a, b];
}

const stats = (node: Node) => {
  const [peer] = node.mesh.stats();
  if (peer === undefined) throw new Error('no peer');
  return peer;
};

/** Opens a raw connection and sends `bytes` as its first message. */
async function stranger(t: Test, node: Node, bytes: Uint8Array): Promise<Stranger> {
  const opened = await Stranger.open(t, `ws://${node.address}/peer`);
  opened.ws.send(bytes);
  return opened;
}

/** A mock peer with id 2 that responds to the hello and then behaves as the test specifies. */
async function fakePeer(t: Test, onConnection: (ws: WebSocket) => void) {
  const server = new WebSocketServer({ noServer: true });
  server.on('headers', (headers) => headers.push(`${CLUSTER_VERSION_HEADER}: ${CLUSTER_VERSION}`));
  return listen(t, (request, socket, head) => {
    server.handleUpgrade(request, socket, head, onConnection);
  });
}

test('the gate at one end forbids a link and then allows it again; other links stay up', async (t) => {
  let forbiddenId = 0;
  const gate = { whyForbidden: (id: number | null) => (id === forbiddenId ? 'forbidden' : null) };
  const nodes = await Promise.all([startNode(t, 1, { gate }), startNode(t, 2), startNode(t, 3)]);
  const [a, b, c] = nodes;
  for (const node of nodes) node.mesh.setPeers(peersOf(...nodes));
  const links = (node: Node) => node.mesh.stats().flatMap((peer) => (peer.connected ? peer.id : []));
  const comeIn = (node: Node) => node.mesh.stats().flatMap((peer) => (peer.incoming ? peer.id : []));
  const isWhole = () => nodes.every((node) => links(node).length === 2 && comeIn(node).length === 2);
  await until('all are connected', isWhole);
  forbiddenId = 2;
  a.mesh.enforceGate();
  t.equal(a.mesh.send(2, Uint8Array.of(1)), false);
  await until('both ways are cut', () => links(b).length === 1 && comeIn(b).length === 1);
  t.same([links(a), links(b), links(c)], [[3], [3], [1, 2]]);
  a.mesh.setPeers(peersOf(...nodes));
  t.same(links(a), [3], 'it stays cut when the members change');
  forbiddenId = 0;
  a.mesh.enforceGate();
  await until('the link is back', isWhole);
});

test('replicas connect, and messages of one event loop iteration arrive in one WebSocket message, in order', async (t) => {
  const [a, b] = await pair(t);
  t.strictSame([a.told.links, b.told.links], [['+22'], ['+11']]);
  const sent = Array.from({ length: 100 }, (_, i) => Uint8Array.of(0x91, i));
  for (const bytes of sent) t.equal(a.mesh.send(2, bytes), true);
  await until('b has them', () => b.told.frames.length > 0);
  t.strictSame(
    b.told.frames.map((f) => [f.from, Buffer.from(f.bytes)]),
    [[1, Buffer.concat(sent)]],
  );
  const { framesSent, messagesSent, bytesSent } = stats(a);
  t.strictSame({ framesSent, messagesSent, bytesSent }, { framesSent: 1, messagesSent: 100, bytesSent: 200 });
  t.equal(stats(b).framesReceived, 1);
});

test('a large message is sent unbatched, and keeps its position in the order', async (t) => {
  const [a, b] = await pair(t);
  const large = new Uint8Array(3_000_000).fill(1);
  for (const bytes of [Uint8Array.of(0), large, Uint8Array.of(2), Uint8Array.of(3)]) a.mesh.send(2, bytes);
  await until('b has them', () => b.told.frames.length === 3);
  t.strictSame(
    b.told.frames.map((f) => [f.bytes.length, f.bytes[0]]),
    [
      [1, 0],
      [3_000_000, 1],
      [2, 2],
    ],
  );
  t.equal(a.mesh.send(2, new Uint8Array(4 * 1024 * 1024 + 1)), false, 'too large to be sent at all');
  t.equal(a.mesh.send(3, Uint8Array.of(1)), false, 'to nobody');
});

test('a replica without a cluster accepts only replicas to which its own peers lead', async (t) => {
  const node = await startNode(t, 1, { clusterId: '', initialCluster: '1=h:1,2=h:2' });
  const peer = await startNode(t, 2);
  const [ours, theirs] = [incarnation('c'), incarnation('d')];
  const refusal = { code: 4003, reason: /was not given replica/ };
  for (const change of [{ clusterId: ours }, { founding: '1=h:1,2=h:2' }])
    t.match(await (await stranger(t, node, hello(2, change))).ended(), refusal);
  t.strictSame(node.told.links, []);

  node.mesh.setPeers([{ id: 2, address: peer.address }]);
  await until('it has reached its peer', () => node.mesh.stats()[0]?.connected === true);
  t.match(await (await stranger(t, node, hello(3, { clusterId: theirs }))).ended(), refusal);
  await stranger(t, node, hello(3, { clusterId: ours }));
  await until("a replica of its peer's cluster is accepted", () => node.told.links.length === 1);
});

test('a peer that lists the same members under different addresses is accepted', async (t) => {
  const node = await startNode(t, 1, { clusterId: '', initialCluster: '1=h:1,2=h:2' });
  const { address } = await startNode(t, 2, { clusterId: '' });
  node.mesh.setPeers([{ id: 2, address }]);
  await stranger(t, node, hello(2, { address, founding: '2=moved:2,1=moved:1' }));
  await until('it is a peer', () => node.told.links.length === 1);
});

test('an incompatible hello is rejected with a code, a reason and one log line', async (t) => {
  const clusterId = incarnation('c');
  const initialCluster = '1=h:1,2=h:2';
  const initialMember = await startNode(t, 1, { clusterId: '', initialCluster });
  const others = { founding: '1=h:1,3=h:3' };
  const unfit = await stranger(t, initialMember, hello(2, others));
  t.match(
    await unfit.ended(),
    { code: 4003, reason: /was founded with 1=h:1,3=h:3/ },
    'another founding list',
  );
  const node = await startNode(t, 1, { clusterId, initialCluster });
  await stranger(t, node, hello(7, others));
  await until('a known cluster tells it who the members are', () => node.told.links.length === 1);
  const cases = [
    ['another cluster', hello(2, { clusterId: incarnation('d') }), 4002, /belongs to cluster d+, not c+/],
    [
      'a second process with our id',
      hello(1, { incarnation: incarnation('e') }),
      4004,
      /another process is running as replica 1/,
    ],
    ['ourselves', hello(1), 4004, /dialed by itself/],
    [
      'another protocol version',
      Buffer.from('930002c0', 'hex'),
      4001,
      /the other side uses protocol version 2, but this side uses 1/,
    ],
    ['garbage', Buffer.from('ffff', 'hex'), 4005, /an array expected/],
  ] as const;
  for (const [what, bytes, code, reason] of cases) {
    for (let attempt = 0; attempt < 3; attempt += 1) {
      const stranger = await Stranger.open(t, `ws://${node.address}/peer`);
      stranger.ws.send(bytes);
      const ended = await stranger.ended();
      t.equal(ended.code, code, what);
      t.match(ended.reason, reason, what);
    }
  }
  const lines = node.log.named('peer-refused');
  t.equal(lines.length, cases.length, 'three attempts, one line');
  t.ok(lines.every((line) => line.level === 'error'));
  t.strictSame(node.told.links, ['+77']);
});

test('an unknown cluster id or founding member list is compatible with any other', async (t) => {
  const a = await startNode(t, 1, { clusterId: incarnation('c'), initialCluster: '1=h:1,2=h:2' });
  const b = await startNode(t, 2);
  for (const node of [a, b]) node.mesh.setPeers(peersOf(a, b));
  await until('both send', () => stats(a).connected && stats(b).connected);
  b.mesh.setCluster(incarnation('c'), 0);
  await turn();
  t.ok(stats(b).connected, 'it is the same cluster');
  b.mesh.setCluster(incarnation('d'), 0);
  await until('they part', () => !stats(a).connected && !stats(b).connected);
  t.strictSame(b.told.links, ['+11', '-11']);
});

test('a peer that responds with a different id than the one dialed is rejected', async (t) => {
  const a = await startNode(t, 1);
  const b = await startNode(t, 2);
  a.mesh.setPeers([{ id: 3, address: b.address }]);
  await until('it is logged', () => a.log.named('peer-refused').length === 1);
  t.match(
    a.log.named('peer-refused')[0]?.fields['reason'],
    /expected replica 3 at this address, but found replica 2/,
  );
  t.equal(stats(a).connected, false);
});

test('a peer is found at any of its candidate addresses, and unlisted members are discovered too', async (t) => {
  const [a, b, c, d] = (await Promise.all([1, 2, 3, 4].map((id) => startNode(t, id)))) as [
    Node,
    Node,
    Node,
    Node,
  ];
  const gone = '127.0.0.1:1';
  const fallbacks = [a, d, c, b].map(({ address }) => address);
  a.mesh.setPeers([
    { id: 2, address: gone, fallbacks },
    { id: 3, address: gone, fallbacks },
  ]);
  const isUp = (id: number, address: string): boolean =>
    a.mesh.stats().some((peer) => peer.id === id && peer.connected && peer.address === address);
  for (const { id, address } of [b, c, d]) await until(`it sends to ${id}`, () => isUp(id, address));
  t.strictSame(
    [b, c, d].map(({ told }) => told.links),
    [['+11'], ['+11'], ['+11']],
    'each has one connection',
  );
  for (const { log } of [a, b, c, d]) t.strictSame(log.named('peer-refused'), [], 'trying is no error');
  a.mesh.setPeers([{ id: 2, address: b.address, fallbacks: [gone] }]);
  t.ok(isUp(2, b.address), 'a link stays that is where the peer is');
});

test('invalid bytes from a peer close its connection only', async (t) => {
  const [a, b] = await pair(t);
  const stranger = await Stranger.open(t, `ws://${a.address}/peer`);
  stranger.ws.send(hello(7));
  await until('it is a peer', () => a.told.links.includes('+77'));
  stranger.ws.send(Uint8Array.of(0xff));
  t.equal((await stranger.ended()).code, 4005);
  t.ok(a.told.links.includes('-77'));
  const text = await Stranger.open(t, `ws://${a.address}/peer`);
  text.ws.send('hello');
  t.equal((await text.ended()).code, 4005, 'a text message');
  const huge = await Stranger.open(t, `ws://${a.address}/peer`);
  huge.ws.send(hello(3));
  huge.ws.send(new Uint8Array(4 * 1024 * 1024 + 1));
  t.equal((await huge.ended()).code, 1009, 'a message above the bound');
  t.equal(a.log.named('peer-refused').length, 2);
  b.mesh.send(1, Uint8Array.of(5));
  await until('b is heard', () => a.told.frames.length === 1);
});

test('a peer that closes each connection immediately is redialed with exponential backoff', async (t) => {
  let dials = 0;
  const garbage = await fakePeer(t, (ws) => {
    dials += 1;
    ws.on('message', () => ws.send(Uint8Array.of(0xff)));
  });
  const startedMs = performance.now();
  const limits = { backoffMinMs: 5, backoffMaxMs: 80 };
  const node = await startNode(t, 1, { limits, random: () => 1 });
  node.mesh.setPeers([{ id: 2, address: garbage.address }]);
  await until('it was dialled often', () => dials === 8);
  // 5 + 10 + 20 + 40 + 80 + 80 + 80 ms
  t.ok(performance.now() - startedMs > 300, 'the pauses grew, up to their bound');
  t.equal(node.log.named('peer-refused').length, 1);
});

test('a peer that sends no hello, or a partial one, is disconnected', async (t) => {
  const limits = { handshakeMs: 50, tickMs: 20, pingAfterMs: 20, silentMaxMs: 200 };
  const node = await startNode(t, 1, { limits });
  const mute = await Stranger.open(t, `ws://${node.address}/peer`);
  t.equal((await mute.ended()).code, 4007);
  const half = await bareUpgraded(t, node.address, '/peer');
  half.write(clientFrame(hello(2).subarray(0, 5), 40));
  await until('it is cut', () => half.closed || half.readableEnded);
  const long = await bareUpgraded(t, node.address, '/peer');
  long.write(clientFrame(new Uint8Array(20_000), 1_000_000));
  await until('it is cut', () => long.closed || long.readableEnded);
  t.match(node.log.named('peer-refused'), [{}, { fields: { reason: 'too much data before the handshake' } }]);
  t.strictSame(node.told.links, []);
});

test('a partial message and a half-open connection time out in bounded time', async (t) => {
  const limits = { tickMs: 20, pingAfterMs: 20, silentMaxMs: 200 };
  const node = await startNode(t, 1, { limits });
  const half = await bareUpgraded(t, node.address, '/peer');
  half.write(clientFrame(hello(2)));
  await until('it is a peer', () => node.told.links.includes('+22'));
  half.write(clientFrame(new Uint8Array(10), 1_000));
  const trickle = setInterval(() => half.write(Uint8Array.of(0)), 10);
  await until('it is given up, trickle or not', () => node.told.links.includes('-22'));
  clearInterval(trickle);
  const silent = await bareUpgraded(t, node.address, '/peer');
  silent.write(clientFrame(hello(3)));
  await until('the silent one is given up', () => node.told.links.includes('-33'));
  t.match(node.log.named('peer-silent')[0]?.fields, { peer: 2, reason: /no complete message for 200 ms/ });
  const alive = await Stranger.open(t, `ws://${node.address}/peer`);
  alive.ws.send(hello(4));
  let pings = 0;
  alive.ws.on('ping', () => (pings += 1));
  await until('it was asked for many signs of life', () => pings > 20);
  t.equal(alive.closed, null, 'a peer that answers pings stays connected');
});

test('a slow message arrives however long it takes, and its sender receives pongs meanwhile', async (t) => {
  const limits = { tickMs: 20, pingAfterMs: 20, silentMaxMs: 200 };
  const node = await startNode(t, 1, { limits });
  const slow = await bareUpgraded(t, node.address, '/peer');
  slow.write(clientFrame(hello(2)));
  await until('it is a peer', () => node.told.links.includes('+22'));
  let pongs = 0;
  slow.on('data', (bytes: Buffer) => {
    if (bytes.includes(PONG)) pongs += 1;
  });
  const message = clientFrame(new Uint8Array(40_000));
  let sent = 0;
  let wasArriving = 0;
  const line = setInterval(() => {
    slow.write(message.subarray(sent, (sent += 400)));
    wasArriving += node.mesh.peersWithPartialFrames().length;
  }, 10);
  await until('all of it is there', () => node.told.frames.length > 0);
  clearInterval(line);
  t.equal(node.told.frames[0]?.bytes.length, 40_000);
  t.strictSame(node.told.links, ['+22'], 'on the connection that it began on');
  t.ok(pongs > 10, `${pongs} signs of life`);
  t.ok(wasArriving > 10, 'the replica knows that a message is arriving');
  t.strictSame(node.mesh.peersWithPartialFrames(), []);
});

/** Replica 1 reaches replica 2 through a gate. */
async function gated(t: Test, options: Parameters<typeof startNode>[2] = {}): Promise<[Node, Node, Gate]> {
  const a = await startNode(t, 1);
  const b = await startNode(t, 2, options);
  const gate = await Gate.open(t, b.server.port);
  a.mesh.setPeers([{ id: 2, address: gate.address }]);
  b.mesh.setPeers(peersOf(a));
  await until('both send', () => stats(a).connected && stats(b).connected);
  return [a, b, gate];
}

const LONG = new Uint8Array(100_000).fill(1);
const URGENT = Uint8Array.of(2);

test('an urgent message overtakes large messages in flight', async (t) => {
  const [a, b, gate] = await gated(t);
  t.equal(a.mesh.isBacklogged(2), false);
  t.equal(a.mesh.sendPriority(2, URGENT), false, 'there is nothing to overtake');
  gate.set(false);
  for (let i = 0; i < 10; i += 1) a.mesh.send(2, LONG);
  t.equal(a.mesh.isBacklogged(2), true);
  t.equal(a.mesh.sendPriority(2, URGENT), true);
  await until('it arrives', () => b.told.frames.length === 1);
  t.strictSame(
    [b.told.frames[0]?.from, Buffer.from(b.told.frames[0]?.bytes ?? [])],
    [1, Buffer.from(URGENT)],
  );
  t.match(stats(a), { framesSent: 11, messagesSent: 11, bytesSent: 1_000_001 });
  gate.set(true);
  await until('the long ones arrive', () => b.told.frames.length === 11);
  await until('the way is free', () => !a.mesh.isBacklogged(2));
  t.match(stats(b), { framesReceived: 11, bytesReceived: 1_000_001 });
});

test('urgent messages do not keep a peer alive when its main connection is dead', async (t) => {
  const [a, b, gate] = await gated(t);
  gate.set(false);
  for (let i = 0; i < 10; i += 1) a.mesh.send(2, LONG);
  let sent = 0;
  const beats = setInterval(() => (sent += a.mesh.sendPriority(2, URGENT) ? 1 : 0), 10);
  t.teardown(() => clearInterval(beats));
  await until('b hears them no more', () => sent > b.told.frames.length + 20);
  t.ok(b.told.frames.length > 0, 'at first it did');
  t.equal(stats(a).connected, true);
});

test('a killed peer is detected immediately, and reconnected as soon as it is back', async (t) => {
  const [a, b] = await pair(t);
  b.mesh.close();
  await b.server.kill();
  await until('a knows', () => a.told.links.includes('-22') && !stats(a).connected);
  t.equal(a.mesh.send(2, Uint8Array.of(1)), false);
  const again = await startNode(
    t,
    2,
    { identity: { replicaId: 2, incarnation: incarnation('2') } },
    b.server.port,
  );
  again.mesh.setPeers(peersOf(a, again));
  await until('a sends again', () => stats(a).connected && stats(again).connected);
  t.equal(a.mesh.send(2, Uint8Array.of(1)), true);
  await until('it arrives', () => again.told.frames.length === 1);
});

test('a peer that connects to us is dialed immediately, skipping the remaining backoff', async (t) => {
  const limits = { backoffMinMs: 600_000, backoffMaxMs: 600_000 };
  const a = await startNode(t, 1, { limits });
  const gone = await startNode(t, 2);
  gone.mesh.close();
  await gone.server.kill();
  a.mesh.setPeers([{ id: 2, address: gone.address }]);
  await until('a has failed', () => a.log.named('peer-unreachable').length === 1);
  const b = await startNode(t, 2, {}, gone.server.port);
  b.mesh.setPeers(peersOf(a, b));
  await until('a sends', () => stats(a).connected);
  t.pass('ten minutes before its time');
});

test('a newer connection of an incarnation replaces the older one', async (t) => {
  const node = await startNode(t, 1);
  const first = await stranger(t, node, hello(2));
  await until('the first is in', () => node.told.links.length === 1);
  first.fallSilent();
  const second = await stranger(t, node, hello(2));
  t.equal((await first.ended()).code, 4006);
  t.strictSame(node.told.links, ['+22', '-22', '+22']);
  first.ws.terminate();
  second.ws.close();
  await until('the second is out', () => node.told.links.length === 4);
  t.equal(node.told.links[3], '-22');
});

test('two processes on copies of one data directory are both ignored until one exits', async (t) => {
  const a = await startNode(t, 1, { limits: { duplicateAloneMs: 300 } });
  const limits = { backoffMaxMs: 50, logIntervalMs: 0 };
  const twins = [await startNode(t, 2, { limits }), await startNode(t, 2, { limits })] as const;
  for (const twin of twins) twin.mesh.setPeers(peersOf(a));
  await until('both are told', () => twins.every(({ mesh }) => mesh.whyMuted() !== ''));
  t.match(twins[0].mesh.whyMuted(), 'two processes run as replica 2');
  t.strictSame(a.mesh.duplicateReports, [{ id: 2, addresses: twins.map(({ address }) => address).sort() }]);
  const isHeard = (): boolean =>
    a.told.links.filter((link) => link === '+22').length >
    a.told.links.filter((link) => link === '-22').length;
  await until('neither is heard', () => !isHeard());
  t.notOk(a.told.links.includes('!22'));
  const closed = twins[0].log.named('peer-refused-us').length;
  await until('they have tried again', () => twins[0].log.named('peer-link-up').length > closed);
  t.notOk(isHeard());
  twins[1].mesh.close();
  await until('the other one is heard again', isHeard);
  t.equal(a.told.links.at(-1), '!22', 'and is told at once that it may lack promises');
  t.strictSame(a.mesh.duplicateReports, []);
});

test('at a non-leader, the surviving duplicate incarnation learns why it is ignored, and is eventually accepted', async (t) => {
  const a = await startNode(t, 1, { limits: { duplicateAloneMs: 200 } });
  a.told.leads = false;
  const limits = { backoffMaxMs: 50, duplicateAloneMs: 200 };
  const twins = [await startNode(t, 2, { limits }), await startNode(t, 2, { limits })] as const;
  for (const twin of twins) twin.mesh.setPeers(peersOf(a));
  await until('both are told', () => twins.every(({ mesh }) => mesh.whyMuted() !== ''));
  twins[1].mesh.close();
  const startedMs = performance.now();
  const since = a.told.links.length;
  await until('it is heard again', () => a.told.links.slice(since).includes('+22'));
  t.ok(performance.now() - startedMs > 900, 'after six times as long');
  t.notOk(a.told.links.includes('!22'), 'its directory is not given up');
});

test("a replica that is dialed under another replica's id keeps its valid connection", async (t) => {
  const [a, b] = await pair(t);
  // Replica 3 is gone, and replica 2 has its address.
  a.mesh.setPeers([...peersOf(b), { id: 3, address: b.address }]);
  await until('a has found out', () => a.log.named('peer-refused').length > 0);
  t.match(a.log.named('peer-refused')[0], {
    fields: { reason: 'expected replica 3 at this address, but found replica 2' },
  });
  t.strictSame(b.told.links, ['+11'], 'the connection of the first link is as it was');
});

test('two processes with the same id but different incarnations can both connect and deliver messages', async (t) => {
  const [a, b] = await pair(t);
  const elsewhere = await startNode(t, 2, { identity: { replicaId: 2, incarnation: incarnation('b') } });
  elsewhere.mesh.setPeers(peersOf(a));
  await until('a knows of both', () => a.told.links.length === 2);
  t.strictSame(a.told.links, ['+22', '+2b']);
  t.equal(a.log.named('peer-other-incarnation').length, 1);
  await until('each can send to it', () => stats(b).connected && stats(elsewhere).connected);
  b.mesh.send(1, Uint8Array.of(1));
  elsewhere.mesh.send(1, Uint8Array.of(2));
  await until('a has both frames', () => a.told.frames.length === 2);
  t.strictSame(a.told.frames.map((frame) => frame.incarnation).sort(), [incarnation('2'), incarnation('b')]);
  t.match(stats(a), { incoming: true, framesReceived: 2, connected: true }, 'the one link is left alone');
  a.mesh.send(2, Uint8Array.of(3));
  await until('it goes where setPeers said', () => b.told.frames.length === 1);
  t.equal(elsewhere.told.frames.length, 0);

  elsewhere.mesh.close();
  await until('the second is gone', () => a.told.links.includes('-2b'));
  t.strictSame(a.told.links, ['+22', '+2b', '-2b'], 'and the first is not');
});

test('a peer whose address changes is dialed at the new address', async (t) => {
  const [a, b] = await pair(t);
  const moved = await startNode(t, 2, { identity: { replicaId: 2, incarnation: incarnation('b') } });
  a.mesh.setPeers(peersOf(a, moved));
  await until('the old connection is left', () => b.told.links.includes('-11'));
  await until('the new one stands', () => stats(a).connected);
  t.equal(stats(a).address, moved.address);
  a.mesh.send(2, Uint8Array.of(7));
  await until('it arrives there', () => moved.told.frames.length === 1);
  t.equal(b.told.frames.length, 0);
});

test('a limited number of non-members can connect, and members always can', async (t) => {
  const node = await startNode(t, 1, { limits: { nonMembersMax: 2 } });
  node.mesh.setPeers([{ id: 2, address: '127.0.0.1:1' }]);
  const fourth = await stranger(t, node, hello(4));
  await until('one is in', () => node.told.links.length === 1);
  const fifth = await stranger(t, node, hello(5));
  await until('both are in', () => node.told.links.length === 2);
  node.mesh.setPeers([2, 4, 5].map((id) => ({ id, address: '127.0.0.1:1' })));
  const reason = /is not expected, and 2 other such replicas are connected/;
  t.match(await (await stranger(t, node, hello(6))).ended(), { code: 4008, reason });
  await stranger(t, node, hello(2));
  await until('a peer is in', () => node.told.links.length === 3);
  const second = hello(2, { incarnation: incarnation('b') });
  t.match(await (await stranger(t, node, second)).ended(), { code: 4008, reason }, 'a second one of its id');
  fifth.fallSilent();
  await stranger(t, node, hello(5));
  await until('a stranger that comes again is let in', () => node.told.links.length === 5);
  t.strictSame(node.told.links, ['+44', '+55', '+22', '-55', '+55']);
  fourth.ws.close();
  await until('one is out', () => node.told.links.length === 6);
  await stranger(t, node, second);
  await until('there is room again', () => node.told.links.includes('+2b'));
});

test('a peer that does not read uses bounded memory, and excess messages are dropped', async (t) => {
  const deaf = await fakePeer(t, (ws) => {
    ws.once('message', () => {
      ws.send(hello(2));
      ws.pause();
    });
  });
  const bufferedBytesMax = 1024 * 1024;
  const node = await startNode(t, 1, { limits: { bufferedBytesMax } });
  node.mesh.setPeers([{ id: 2, address: deaf.address }]);
  await until('the link is up', () => stats(node).connected);
  const message = new Uint8Array(100_000);
  let dropped = 0;
  for (let i = 0; i < 500; i += 1) {
    if (!node.mesh.send(2, message)) dropped += 1;
    if (i % 50 === 0) await turn();
  }
  const { droppedFull, bufferedBytes, messagesSent } = stats(node);
  t.ok(bufferedBytes <= bufferedBytesMax, `${bufferedBytes} bytes wait`);
  t.ok(dropped > 100, `${dropped} dropped`);
  t.strictSame([droppedFull, messagesSent], [dropped, 500 - dropped]);
  t.equal(node.log.named('peer-link-full').length, 1, 'logged once, not for each');
});

test('the number of incoming connections without a handshake is bounded', async (t) => {
  const node = await startNode(t, 1, { limits: { incomingMax: 2, handshakeMs: 60_000 } });
  await Stranger.open(t, `ws://${node.address}/peer`);
  await Stranger.open(t, `ws://${node.address}/peer`);
  const third = new Stranger(t, `ws://${node.address}/peer`);
  await until('it has an answer', () => third.status !== 0);
  t.equal(third.status, 503);
});

test('removed peers are disconnected, moved peers are redialed, and invalid addresses are harmless', async (t) => {
  const [a, b] = await pair(t);
  const c = await startNode(t, 3);
  a.mesh.setPeers([...peersOf(a, c), { id: 4, address: 'not an address' }]);
  await until('a sends to c', () => a.mesh.stats().some((peer) => peer.id === 3 && peer.connected));
  await until('b is told', () => b.told.links.includes('-11'));
  t.strictSame(
    a.mesh.stats().map((peer) => peer.id),
    [3, 4],
  );
  t.equal(a.log.named('peer-address-invalid').length, 1);
  a.mesh.setPeers([{ id: 3, address: b.address }]);
  await until('it is another replica there', () => a.log.named('peer-refused').length === 1);
});

test('closing a mesh flushes queued messages, and nothing is sent afterwards', async (t) => {
  const [a, b] = await pair(t, { limits: { ...DEFAULT_PEER_LIMITS } });
  a.mesh.send(2, Uint8Array.of(9));
  a.mesh.close();
  const links = a.told.links.length;
  await until(
    'b has the last message, and knows',
    () => b.told.frames.length === 1 && b.told.links.includes('-11'),
  );
  t.equal(a.mesh.send(2, Uint8Array.of(9)), false);
  a.mesh.setPeers(peersOf(a, b));
  const late = new Stranger(t, `ws://${a.address}/peer`);
  await until('it is refused', () => late.status === 503);
  t.equal(a.told.links.length, links);
});

test('peers exchange their supported cluster versions', async (t) => {
  const a = await startNode(t, 1, { supportedVersion: 15 });
  const b = await startNode(t, 2, { supportedVersion: 13 });
  for (const node of [a, b]) node.mesh.setPeers(peersOf(a, b));
  await until('both send', () => stats(a).connected && stats(b).connected);
  t.same([a.told.levels, b.told.levels], [[13], [15]]);
});

test('a replica below the minimum version is refused, with the whole remedy', async (t) => {
  const a = await startNode(t, 1);
  const b = await startNode(t, 2, { supportedVersion: 12 });
  for (const node of [a, b]) node.mesh.setPeers(peersOf(a, b));
  await until('it is refused', () => b.log.named('peer-refused-us').length > 0);
  t.match(b.log.named('peer-refused-us')[0]?.fields, {
    reason: /^replica 2 runs a release before 0\.11\.0: upgrade through 0\.11\.0, or .* together$/,
  });
  t.same(a.told.levels, []);
});

test('a replica learns which of its peers hold the upgrade', async (t) => {
  const a = await startNode(t, 1, { holdsUpgrade: true });
  const b = await startNode(t, 2);
  for (const node of [a, b]) node.mesh.setPeers(peersOf(a, b));
  await until('both send', () => stats(a).connected && stats(b).connected);
  t.same([a.told.holds, b.told.holds], [[false], [true]]);
});

test('both ends reject a replica that does not support the cluster version', async (t) => {
  const a = await startNode(t, 1, { supportedVersion: 14 });
  const b = await startNode(t, 2, { supportedVersion: 13 });
  for (const node of [a, b]) node.mesh.setPeers(peersOf(a, b));
  await until('both send', () => stats(a).connected && stats(b).connected);
  a.mesh.setCluster(incarnation('c'), 14);
  await until('they part', () => !stats(a).connected && !stats(b).connected);
  t.match(a.log.named('peer-refused')[0]?.fields, {
    reason: /replica 2 is too old: it supports cluster version 13, but the cluster is at version 14/,
  });
  t.match(b.log.named('peer-refused-us')[0]?.fields, { reason: /replica 2 is too old/ });
});
