import { isDeepStrictEqual } from 'node:util';
import {
  type Entry,
  decodeServerFrame,
  encodeClientHello,
  encodeCommand,
  encodeRequest,
  encodeUnwatch,
  encodeWatch,
  type KvdError,
  NO_ORIGIN,
  type Request,
  type Response,
  type WatchMessage,
  type WatchRequest,
  type Welcome,
} from '@kvd/store-protocol';
import type { ReplySink, WatchSink } from '@kvd/store-service';
import { ClientSocket, type ClientSocketOptions } from '@kvd/client/socket';
import { TransferBudget } from '@kvd/socket';
import { type Test, test } from 'tap';
import { WebSocketServer } from 'ws';
import type { ClientListenerLimits } from '../src/clients/client-connection.js';
import { ClientListener } from '../src/clients/client-listener.js';
import {
  bareUpgraded,
  clientFrame,
  incarnation,
  listen,
  Logbook,
  Stranger,
  turn,
  until,
} from '../../../log/transport/test/harness.js';

const KIB = 1024;
const MIB = 1024 * KIB;
const CLUSTER = incarnation('c');
const utf8 = (text: string): Uint8Array => new TextEncoder().encode(text);
const get = (key: string): Request => ({
  type: 'get',
  timeoutMs: 1_000,
  consistency: 'stale',
  key: utf8(key),
  revision: 0,
});
const put = (value: Uint8Array): Request => ({
  type: 'mutate',
  timeoutMs: 1_000,
  command: encodeCommand({ type: 'put', origin: NO_ORIGIN, key: utf8('k'), value }),
});
const watchA: WatchRequest = { from: utf8('a'), to: utf8('b'), fromRevision: 7, previous: true };
const eventsOf = (bytes: number): WatchMessage => ({
  type: 'events',
  previous: 6,
  revision: 7,
  more: false,
  events: [{ type: 'put', entry: largeEntry(bytes), previous: null }],
});
const done: Response = { type: 'result', result: { type: 'done' } };
function largeEntry(bytes: number): Entry {
  const numbers = { createRevision: 1, modRevision: 7, version: 1, lease: 0 };
  return { key: utf8('k'), value: new Uint8Array(bytes), ...numbers };
}
const entryOf = (bytes: number): Response => ({ type: 'entry', entry: largeEntry(bytes), revision: 7 });
const helloBytes = (clusterId = ''): Uint8Array =>
  encodeClientHello({ type: 'client-hello', protocolVersion: 1, clusterId, name: 'test' });

interface Asked {
  readonly sink: ReplySink;
  readonly requestId: number;
  readonly request: Request;
}

interface Watching {
  readonly sink: WatchSink;
  readonly watchId: number;
  readonly request: WatchRequest;
}

/** Starts a listener with a mock replica, which records requests and optionally responds with `answer`. */
async function startListener(
  t: Test,
  limits: Partial<ClientListenerLimits> = {},
  answer: (asked: Asked) => void = () => {},
  transfers = new TransferBudget(1024 * MIB),
) {
  const asked: Asked[] = [];
  const closed: ReplySink[] = [];
  const watching: Watching[] = [];
  const unwatched: number[] = [];
  const log = new Logbook();
  const state = { leaderId: 1 };
  const listener = new ClientListener({
    handler: {
      onRequest: (sink, requestId, request) => {
        asked.push({ sink, requestId, request });
        answer({ sink, requestId, request });
      },
      onWatch: (sink, watchId, request) => watching.push({ sink, watchId, request }),
      onUnwatch: (_sink, watchId) => unwatched.push(watchId),
      onClosed: (sink) => closed.push(sink),
    },
    tokenOf: () => '',
    welcome: (): Welcome => ({
      type: 'welcome',
      protocolVersion: 1,
      clusterId: CLUSTER,
      replicaId: 1,
      leaderId: state.leaderId,
      members: [{ id: 1, address: 'h:1' }],
    }),
    trace: log,
    transfers,
    limits,
  });
  const server = await listen(t, (request, socket, head) => listener.handleUpgrade(request, socket, head));
  t.teardown(() => listener.close());
  return {
    listener,
    asked,
    closed,
    watching,
    unwatched,
    log,
    state,
    address: server.address,
    url: `ws://${server.address}/client`,
  };
}

/** A client socket that records what it receives. */
function dial(t: Test, address: string, options: Partial<ClientSocketOptions> = {}) {
  const welcomes: Welcome[] = [];
  const responses: [number, Response][] = [];
  const told: [number, WatchMessage][] = [];
  const errors: KvdError[] = [];
  const socket = new ClientSocket(
    address,
    { name: 'test', handshakeTimeoutMs: 60_000, ...options },
    {
      onWelcome: (welcome) => welcomes.push(welcome),
      onResponse: (requestId, response) => responses.push([requestId, response]),
      onWatchMessage: (watchId, message) => told.push([watchId, message]),
      onTransferProgress: () => undefined,
      onClosed: (error) => errors.push(error),
    },
  );
  t.teardown(() => socket.close());
  return { socket, welcomes, responses, told, errors };
}

async function dialled(t: Test, address: string) {
  const client = dial(t, address);
  await until('it is welcome', () => client.welcomes.length > 0);
  return client;
}

test('requests of one event loop iteration are batched into one WebSocket message, and so are their responses', async (t) => {
  const { listener, asked, address, url } = await startListener(t);
  const client = await dialled(t, address);
  t.match(client.welcomes[0], { replicaId: 1, leaderId: 1, clusterId: CLUSTER });
  for (let id = 1; id <= 500; id += 1) client.socket.send(id, get(`k${id}`));
  t.ok(client.socket.bufferedAmount > 500);
  await until('all are asked', () => asked.length === 500);
  t.strictSame(
    asked.map(({ requestId }) => requestId),
    Array.from({ length: 500 }, (_, i) => i + 1),
  );
  t.strictSame(asked[2]?.request, get('k3'));
  t.equal(listener.stats().unansweredRequests, 500);
  for (const { sink, requestId } of asked) sink.reply(requestId, done);
  await until('all are answered', () => client.responses.length === 500);
  t.strictSame(client.responses[499], [500, done]);
  t.equal(listener.stats().unansweredRequests, 0);

  const raw = await Stranger.open(t, url);
  raw.ws.send(helloBytes());
  await until('it is welcome', () => raw.received.length === 1);
  raw.ws.send(Buffer.concat([1, 2, 3].map((id) => encodeRequest(id, get('k')))));
  await until('they are asked', () => asked.length === 503);
  for (const { sink, requestId } of asked.slice(500)) sink.reply(requestId, done);
  await until('there is an answer', () => raw.received.length > 1);
  await turn();
  t.equal(raw.received.length, 2, 'three answers, one ws message');
});

test('only the first response to a request is sent, and none after the client has disconnected', async (t) => {
  const { listener, asked, closed, address } = await startListener(t);
  const client = await dialled(t, address);
  client.socket.send(1, put(new Uint8Array(1_000)));
  client.socket.send(2, get('b'));
  await until('both are asked', () => asked.length === 2);
  const sink = asked[0]?.sink;
  sink?.reply(1, done);
  sink?.reply(1, done);
  sink?.reply(77, done);
  await until('it is answered', () => client.responses.length === 1);
  client.socket.close();
  await until('the replica is told', () => closed.length === 1);
  t.equal(closed[0], sink);
  sink?.reply(2, done);
  t.match(listener.stats(), { connections: 0, unansweredRequests: 0, unansweredBytes: 0, bufferedBytes: 0 });
  await turn();
  t.equal(client.responses.length, 1);
  t.equal(client.errors.length, 0, 'nothing is said after the client itself closed');
});

test('watches and their messages are multiplexed with requests and responses, in order', async (t) => {
  const { listener, asked, watching, unwatched, url, address } = await startListener(t);
  const client = await dialled(t, address);
  client.socket.watch(5, watchA);
  client.socket.send(1, get('a'));
  client.socket.watch(6, { ...watchA, fromRevision: 0 });
  await until('both watch', () => watching.length === 2);
  t.strictSame(watching[0]?.request, watchA);
  t.equal(asked.length, 1);
  t.equal(listener.stats().watches, 2);
  const sink = watching[0]?.sink;
  t.equal(sink, asked[0]?.sink, 'one sink for all of a connection');
  sink?.notify(5, { type: 'created', revision: 6 });
  sink?.notify(5, eventsOf(100));
  asked[0]?.sink.reply(1, done);
  sink?.notify(5, { type: 'progress', revision: 9, behind: true });
  await until('all is told', () => client.told.length === 3 && client.responses.length === 1);
  t.strictSame(client.told, [
    [5, { type: 'created', revision: 6 }],
    [5, eventsOf(100)],
    [5, { type: 'progress', revision: 9, behind: true }],
  ]);

  const raw = await Stranger.open(t, url);
  raw.ws.send(Buffer.concat([helloBytes(), encodeWatch(1, watchA), encodeRequest(1, get('k'))]));
  await until('it watches and is welcome', () => watching.length === 3 && raw.received.length === 1);
  watching[2]?.sink.notify(1, { type: 'created', revision: 6 });
  asked[1]?.sink.reply(1, done);
  watching[2]?.sink.notify(1, eventsOf(10));
  await until('there is something', () => raw.received.length > 1);
  await turn();
  t.equal(raw.received.length, 2, 'three items, one ws message');

  client.socket.unwatch(5);
  client.socket.unwatch(99);
  client.socket.unwatch(6);
  await until('they are given up', () => unwatched.length === 2);
  t.strictSame(unwatched, [5, 6], 'an unknown watch is not closed at the replica');
  sink?.notify(5, eventsOf(1));
  client.socket.watch(5, watchA);
  await until('the id is used again', () => watching.length === 4);
  sink?.notify(5, { type: 'created', revision: 8 });
  await until('it is told', () => client.told.length === 4);
  t.strictSame(client.told[3], [5, { type: 'created', revision: 8 }], 'and nothing in between');
});

test('an ended watch frees capacity for another; a watch above the limit ends immediately', async (t) => {
  const { listener, watching, unwatched, closed, address } = await startListener(t, { watchesMax: 2 });
  const client = await dialled(t, address);
  for (const id of [1, 2, 3]) client.socket.watch(id, watchA);
  await until('one is refused', () => client.told.length === 1);
  t.match(client.told, [[3, { type: 'ended', code: 'KVD_OVERLOADED', resumeRevision: 7 }]]);
  t.strictSame(
    watching.map(({ watchId }) => watchId),
    [1, 2],
  );
  const sink = watching[0]?.sink;
  sink?.notify(1, { type: 'ended', code: 'KVD_COMPACTED', message: 'restart at 9', resumeRevision: 9 });
  sink?.notify(1, eventsOf(1));
  await until('it is told', () => client.told.length === 2);
  client.socket.unwatch(1);
  client.socket.watch(1, watchA);
  await until('there is room', () => watching.length === 3);
  t.strictSame(unwatched, [], 'it had ended before');
  client.socket.close();
  await until('the replica is told', () => closed.length === 1);
  t.equal(closed[0], sink);
  sink?.notify(2, eventsOf(1));
  t.match(listener.stats(), { watches: 0, bufferedBytes: 0 });
  await turn();
  t.equal(client.told.length, 2);
});

test('the largest event can be sent, and the unread bytes are counted and bounded', async (t) => {
  const { watching, log, closed, url, address } = await startListener(t, { bufferedHardBytes: 4 * MIB });
  const client = await dialled(t, address);
  client.socket.watch(1, watchA);
  await until('it watches', () => watching.length === 1);
  const entry = { ...largeEntry(MIB), key: new Uint8Array(4 * KIB) };
  const largest: WatchMessage = {
    type: 'events',
    previous: 1,
    revision: 7,
    more: false,
    events: [{ type: 'put', entry, previous: entry }],
  };
  watching[0]?.sink.notify(1, largest);
  await until('it is told', () => client.told.length === 1);
  // tap would compare and format megabytes byte by byte. The clone has a Uint8Array for each Buffer.
  t.ok(isDeepStrictEqual(structuredClone(client.told[0]), [1, largest]), 'it arrives unchanged');
  t.equal(client.errors.length, 0);

  const deaf = await Stranger.open(t, url);
  deaf.ws.send(Buffer.concat([helloBytes(), encodeWatch(1, watchA)]));
  await until('it watches', () => watching.length === 2);
  deaf.ws.pause();
  const sink = watching[1]?.sink;
  t.ok((sink?.bufferedBytes ?? 0) < KIB);
  let sent = 0;
  // The sender should have applied backpressure long before. Even if it does not, a client's buffer must stay bounded.
  for (; sent < 1_000 && closed.length === 0; sent += 1) {
    sink?.notify(1, eventsOf(MIB));
    await turn();
  }
  t.ok(sent < 100, `cut after ${sent} MiB`);
  t.match(log.named('client-cut')[0]?.fields['reason'], /bytes of responses are unread/);
  t.equal(client.errors.length, 0, 'the other one goes on');
});

test('clients are notified of a new leader and of membership changes', async (t) => {
  const { listener, state, address } = await startListener(t);
  const clients = [await dialled(t, address), await dialled(t, address)];
  state.leaderId = 3;
  listener.broadcastWelcome();
  await until('all know', () => clients.every(({ welcomes }) => welcomes[1]?.leaderId === 3));
  t.pass('they know');
});

test('a client that violates the protocol gets an error code and is disconnected, and other clients are unaffected', async (t) => {
  const { log, asked, address, url } = await startListener(t);
  const other = await dialled(t, address);
  const helloAnd = (...bytes: Uint8Array[]) => Buffer.concat([helloBytes(), ...bytes]);
  const cases = [
    ['another version', Buffer.from('930102c0', 'hex'), 'KVD_PROTOCOL_VERSION', 4001],
    ['another cluster', helloBytes(incarnation('d')), 'KVD_WRONG_CLUSTER', 4002],
    ['random bytes', Buffer.from('c1c1c1', 'hex'), 'KVD_BAD_FRAME', 4005],
    ['a text', 'hello', 'KVD_BAD_FRAME', 4005],
    ['a request before the hello', encodeRequest(1, get('a')), 'KVD_BAD_FRAME', 4005],
    ['a second hello', helloAnd(helloBytes()), 'KVD_BAD_FRAME', 4005],
    ['an array of gigabytes', helloAnd(Buffer.from('930201ddffffffff', 'hex')), 'KVD_BAD_FRAME', 4005],
    ['a map', helloAnd(Buffer.from('8102', 'hex')), 'KVD_BAD_FRAME', 4005],
    ['a watch before the hello', encodeWatch(1, watchA), 'KVD_BAD_FRAME', 4005],
    ['an unwatch before the hello', encodeUnwatch(1), 'KVD_BAD_FRAME', 4005],
    [
      'a watch id twice',
      helloAnd(encodeWatch(1, watchA), encodeWatch(1, { ...watchA, fromRevision: 9 })),
      'KVD_BAD_FRAME',
      4005,
    ],
    [
      'a request id twice',
      helloAnd(encodeRequest(1, get('a')), encodeRequest(1, get('a'))),
      'KVD_BAD_FRAME',
      4005,
    ],
  ] as const;
  for (const [what, bytes, code, closeCode] of cases) {
    const stranger = await Stranger.open(t, url);
    stranger.ws.send(bytes);
    t.equal((await stranger.ended()).code, closeCode, what);
    t.equal(lastError(stranger), code, what);
  }
  const huge = await Stranger.open(t, url);
  huge.ws.send(new Uint8Array(2.5 * MIB + 1));
  t.equal((await huge.ended()).code, 1009, 'a message above the bound');
  const pieces = await Stranger.open(t, url);
  pieces.ws.send(helloBytes().subarray(0, 3), { fin: false });
  pieces.ws.send(helloBytes().subarray(3), { fin: true });
  t.equal((await pieces.ended()).code, 1008, 'a message in pieces');
  t.equal(log.named('client-refused').length, 1, 'within a second they share a line');
  const before = asked.length;
  other.socket.send(1, get('a'));
  await until('the other is served', () => asked.length === before + 1);
});

/** The code of the last connection-level error (request id 0). */
function lastError(stranger: Stranger): string {
  let code = '';
  for (const frame of stranger.received) {
    const client = {
      onWelcome: () => {},
      onWatchMessage: () => {},
      onResponse: (id: number, r: Response) => (code = codeOf(id, r)),
    };
    decodeServerFrame(frame, client);
  }
  return code;
}

const codeOf = (id: number, response: Response): string =>
  id === 0 && response.type === 'error' ? response.code : '';

test('an invalid request gets an error response, and the other requests in its message are served', async (t) => {
  const { asked, url } = await startListener(t, {}, ({ sink, requestId }) => sink.reply(requestId, done));
  const client = await Stranger.open(t, url);
  const emptyKey = Buffer.from('93020995020501c40000', 'hex');
  client.ws.send(
    Buffer.concat([helloBytes(), encodeRequest(1, get('a')), emptyKey, encodeRequest(2, get('b'))]),
  );
  await until('there are answers', () => client.received.length === 2);
  const answers: [number, string][] = [];
  decodeServerFrame(client.received[1] ?? new Uint8Array(), {
    onWelcome: () => {},
    onWatchMessage: () => {},
    onResponse: (id, response) =>
      answers.push([id, response.type === 'error' ? response.code : response.type]),
  });
  t.strictSame(answers, [
    [1, 'result'],
    [9, 'KVD_BAD_REQUEST'],
    [2, 'result'],
  ]);
  t.equal(asked.length, 2);
  t.equal(client.closed, null);
});

test('a client that sends no hello, sends a partial message or stays silent is disconnected in bounded time', async (t) => {
  const limits = { handshakeMs: 60, tickMs: 20, pingAfterMs: 40, silentMaxMs: 200 };
  const { listener, closed, url, address, log } = await startListener(t, limits);
  const mute = await Stranger.open(t, url);
  t.equal((await mute.ended()).code, 4007);
  const half = await bareUpgraded(t, address, '/client');
  half.write(clientFrame(helloBytes()));
  half.write(clientFrame(new Uint8Array(100), 10_000));
  const trickle = setInterval(() => half.write(Uint8Array.of(0)), 5);
  await until('it is given up, trickle or not', () => closed.length === 2);
  clearInterval(trickle);
  t.match(log.named('client-cut')[0]?.fields, { client: 'test', reason: /no complete message for 200 ms/ });
  const idle = await dialled(t, address);
  const pinged = await Stranger.open(t, url);
  let pings = 0;
  pinged.ws.on('ping', () => (pings += 1));
  pinged.ws.send(helloBytes());
  await until('both were asked often', () => pings > 15);
  t.equal(listener.stats().connections, 2, 'a client that answers pings may be idle');
  t.equal(idle.errors.length, 0);
});

test('the total size of partial messages across all clients is bounded', async (t) => {
  const { listener, address, log } = await startListener(t, {}, undefined, new TransferBudget(2 * 3 * MIB));
  const senders = [];
  for (let i = 0; i < 5; i += 1) {
    const sender = await bareUpgraded(t, address, '/client');
    sender.write(clientFrame(helloBytes()));
    senders.push(sender);
  }
  await until('all are in', () => listener.stats().connections === 5);
  for (const sender of senders) sender.write(clientFrame(new Uint8Array(MIB), 2 * MIB));
  await until('the excess is cut', () => listener.stats().connections <= 3);
  t.match(log.named('client-cut')[0]?.fields['reason'], /too much data in incomplete messages/);
  await turn();
  t.ok(listener.stats().connections >= 2, 'and no more than that');
});

test('a client that sends requests and never reads gets backpressure, then rejections, and is then disconnected', async (t) => {
  const limits = {
    bufferedSoftBytes: 256 * KIB,
    bufferedHardBytes: 4 * MIB,
    tickMs: 20,
    pingAfterMs: 100,
    silentMaxMs: 400,
    requestsMax: 100_000,
  };
  let most = 0;
  const { listener, closed, asked, address, log } = await startListener(t, limits, ({ sink, requestId }) => {
    sink.reply(requestId, entryOf(256 * KIB));
    most = Math.max(most, listener.stats().bufferedBytes);
  });
  const deaf = await bareUpgraded(t, address, '/client');
  deaf.pause();
  deaf.write(clientFrame(helloBytes()));
  // With long keys, the requests are too many for one read of the socket.
  const request = get('k'.repeat(1_000));
  for (let message = 0; message < 20; message += 1) {
    const requests = Array.from({ length: 100 }, (_, i) => encodeRequest(message * 100 + i + 1, request));
    deaf.write(clientFrame(Buffer.concat(requests)));
    await turn();
  }
  await until('it is cut', () => closed.length === 1);
  t.match(log.named('client-cut')[0]?.fields['reason'], /has not read for 400 ms/);
  t.ok(asked.length < 2_000, `${asked.length} of 2000 were read from it`);
  t.ok(most < 2 * limits.bufferedHardBytes, `${most} bytes waited at most`);
  t.equal(listener.stats().bufferedBytes, 0);
});

test('the unread responses of all clients together are bounded, and watches wait for room', async (t) => {
  const transfers = new TransferBudget(2 * 8 * MIB);
  let most = 0;
  const answer = ({ sink, requestId }: Asked): void => {
    sink.reply(requestId, entryOf(MIB));
    most = Math.max(most, listener.stats().bufferedBytes);
  };
  const { listener, watching, address } = await startListener(t, {}, answer, transfers);
  const watcher = await bareUpgraded(t, address, '/client');
  watcher.write(clientFrame(Buffer.concat([helloBytes(), encodeWatch(1, watchA)])));
  await until('it watches', () => watching.length === 1);
  const requests = Array.from({ length: 20 }, (_, i) => encodeRequest(i + 1, get('k')));
  const hasRoom = (): boolean => watching[0]?.sink.hasRoomFor?.(MIB) === true;
  const deaf = await Promise.all(Array.from({ length: 4 }, () => bareUpgraded(t, address, '/client')));
  for (const socket of deaf) socket.pause().write(clientFrame(helloBytes()));
  // The kernel's buffers take the first responses.
  await until('the budget is used up', () => {
    if (!hasRoom()) return true;
    for (const socket of deaf) socket.write(clientFrame(Buffer.concat(requests)));
    return false;
  });
  t.ok(most < 9 * MIB, `${most} bytes waited at most`);
  await until('the stalled clients have made way', hasRoom);
});

test('a slow reader gets the responses that fit in the buffer, and KVD_OVERLOADED for the rest', async (t) => {
  const limits = { bufferedSoftBytes: 256 * KIB, bufferedHardBytes: 2 * MIB };
  const { asked, url } = await startListener(t, limits, ({ sink, requestId, request }) => {
    sink.reply(requestId, request.type === 'get' ? entryOf(512 * KIB) : done);
  });
  const slow = await Stranger.open(t, url);
  slow.ws.send(helloBytes());
  await until('it is welcome', () => slow.received.length === 1);
  slow.ws.pause();
  const requests = Array.from({ length: 40 }, (_, i) =>
    encodeRequest(i + 1, i % 2 === 0 ? get('k') : put(utf8('v'))),
  );
  slow.ws.send(Buffer.concat(requests));
  await until('all are asked', () => asked.length === 40);
  slow.ws.resume();
  const kinds = new Map<string, number>();
  const count = (kind: string) => kinds.set(kind, (kinds.get(kind) ?? 0) + 1);
  const answered = (): number => [...kinds.values()].reduce((a, b) => a + b, 0);
  await until('all are answered', () => {
    for (const frame of slow.received.splice(0)) {
      decodeServerFrame(frame, {
        onWelcome: () => {},
        onWatchMessage: () => {},
        onResponse: (_, response) => count(response.type === 'error' ? response.code : response.type),
      });
    }
    return answered() === 40;
  });
  t.equal(kinds.get('result'), 20, 'no result of a mutation is lost');
  t.ok((kinds.get('entry') ?? 0) >= 3 && (kinds.get('KVD_OVERLOADED') ?? 0) > 0, JSON.stringify([...kinds]));
  slow.ws.send(encodeRequest(99, get('k')));
  await until('it is served again', () => slow.received.length === 1);
});

test('a client that reads none of many small responses is disconnected after the replica has finished responding', async (t) => {
  const order: string[] = [];
  const { asked, closed, log, address } = await startListener(t, { bufferedHardBytes: 10 * KIB });
  const client = await dialled(t, address);
  for (let id = 1; id <= 5_000; id += 1) client.socket.send(id, put(utf8('v')));
  await until('all are asked', () => asked.length === 5_000);
  for (const { sink, requestId } of asked) {
    sink.reply(requestId, done);
    if (closed.length > 0) order.push('told in the middle');
  }
  await until('it is cut', () => closed.length === 1);
  t.strictSame(order, []);
  t.match(log.named('client-cut')[0]?.fields['reason'], /bytes of responses are unread/);
});

test('pending requests are bounded by count and bytes, per connection and in total', async (t) => {
  const overloaded = async (limits: Partial<ClientListenerLimits>, ...requests: Request[]) => {
    const { listener, asked, address } = await startListener(t, limits);
    const client = await dialled(t, address);
    requests.forEach((request, i) => client.socket.send(i + 1, request));
    await until('one is refused', () => client.responses.length === 1);
    t.match(client.responses, [
      [requests.length, { type: 'error', code: 'KVD_OVERLOADED', outcome: 'not-done' }],
    ]);
    for (const { sink, requestId } of asked) sink.reply(requestId, done);
    client.socket.send(100, put(new Uint8Array(500)));
    await until('there is room again', () => asked.length === requests.length);
    t.equal(listener.stats().unansweredBytes, 500 + 11);
  };
  await overloaded({ requestsMax: 3 }, get('a'), get('b'), get('c'), get('d'));
  await overloaded(
    { requestBytesMax: 1_200 },
    put(new Uint8Array(500)),
    put(new Uint8Array(500)),
    put(new Uint8Array(500)),
  );
  await overloaded(
    { allRequestBytesMax: 1_200 },
    put(new Uint8Array(500)),
    put(new Uint8Array(500)),
    put(new Uint8Array(500)),
  );
});

test('a thousand idle clients are served, and one above the limit is refused', async (t) => {
  const { listener, asked, state, address } = await startListener(t, { connectionsMax: 1_000 });
  const clients = Array.from({ length: 1_000 }, () => dial(t, address, { handshakeTimeoutMs: 60_000 }));
  await until('all are welcome', () => clients.every(({ welcomes }) => welcomes.length === 1));
  t.equal(listener.stats().connections, 1_000);
  const oneMore = dial(t, address);
  await until('it is refused', () => oneMore.errors.length === 1);
  t.match(oneMore.errors[0], { code: 'KVD_OVERLOADED', message: /responded with HTTP 503/ });
  state.leaderId = 2;
  listener.broadcastWelcome();
  await until('all know the new leader', () => clients.every(({ welcomes }) => welcomes[1]?.leaderId === 2));
  clients[999]?.socket.send(1, get('a'));
  await until('one of them is served', () => asked.length === 1);
  for (const { socket } of clients) socket.close();
  await until('all are gone', () => listener.stats().connections === 0);
});

test('a closing listener notifies its clients and accepts no new connections', async (t) => {
  const { listener, asked, address } = await startListener(t);
  const client = await dialled(t, address);
  client.socket.send(1, get('a'));
  await until('it is asked', () => asked.length === 1);
  asked[0]?.sink.reply(1, done);
  listener.close();
  await until('the client knows', () => client.errors.length === 1);
  t.strictSame(client.responses, [[1, done]], 'earlier answers are still sent');
  t.match(client.errors[0], { code: 'KVD_UNAVAILABLE', message: /closed the connection \(1001 stopping\)/ });
  const late = dial(t, address);
  await until('it is refused', () => late.errors.length === 1);
  t.equal(late.errors[0]?.code, 'KVD_OVERLOADED');
});

test('a client socket reports a connection failure exactly once, with its cause', async (t) => {
  const gone = await listen(t, () => {});
  await gone.kill();
  const garbage = new WebSocketServer({ noServer: true });
  const talker = await listen(t, (request, socket, head) => {
    garbage.handleUpgrade(request, socket, head, (ws) => ws.send(request.url === '/client' ? 'text' : ''));
  });
  const silent = await listen(t, (request, socket, head) =>
    garbage.handleUpgrade(request, socket, head, () => {}),
  );
  const { address } = await startListener(t);
  const cases = [
    [dial(t, gone.address), 'KVD_UNAVAILABLE', /ECONNREFUSED/],
    [dial(t, 'not an address'), 'KVD_BAD_REQUEST', /is not a valid address/],
    [dial(t, talker.address), 'KVD_BAD_FRAME', /unexpected text message/],
    [
      dial(t, silent.address, { handshakeTimeoutMs: 100 }),
      'KVD_UNAVAILABLE',
      /did not respond within 100 ms/,
    ],
    [dial(t, address, { clusterId: incarnation('d') }), 'KVD_WRONG_CLUSTER', /cluster c+, not d+/],
  ] as const;
  t.ok(
    cases.every(([client]) => client.errors.length === 0),
    'not before the constructor returned',
  );
  for (const [client, code, message] of cases) {
    await until('it ended', () => client.errors.length === 1);
    t.match(client.errors[0], { code, message });
    client.socket.send(1, get('a'));
    t.equal(client.socket.bufferedAmount, 0);
  }
  await turn();
  t.ok(cases.every(([client]) => client.errors.length === 1));
});
