/**
 * Tests GET /v1/watch over real sockets: first the event stream against a fake replica, then end to end against a real
 * one.
 */
import { once } from 'node:events';
import { createServer, type IncomingMessage, request as httpRequest, type Server } from 'node:http';
import { type AddressInfo, connect, createServer as createNetServer, type Socket } from 'node:net';
import { join } from 'node:path';
import { sendResponse } from '@kvd/host';
import { freePorts } from '@kvd/processes';
import { EventSource } from 'eventsource';
import type { Entry, WatchMessage, WatchRequest } from '@kvd/store-protocol';
import type { WatchSink } from '@kvd/store-service';
import { test, type Test } from 'tap';
import type { TableRoute } from '../src/http/route.js';
import { parseHead } from '../src/http/router.js';
import { exchangeOf } from './exchange.js';
import { FakeReplica } from './fake-replica.js';
import { startDaemon } from '../src/daemon/daemon.js';
import { exceptionResponse } from '../src/http/respond.js';
import { WatchStreams } from '../src/http/routes/kv/watch-routes.js';
import { optionsOf, ports, untilReady } from './daemons.js';
import { call } from './http-call.js';
import { Requester } from '../src/requests/requester.js';
import { HttpCall } from '../src/http/call.js';
import { matchRoute } from '../src/http/route-table.js';
import { tokenOf } from '../src/auth/identity.js';

const DEADLINE_MS = 60_000;
const utf8 = (text: string): Uint8Array => new TextEncoder().encode(text);

async function until(what: string, condition: () => boolean): Promise<void> {
  const startedMs = performance.now();
  while (!condition()) {
    if (performance.now() - startedMs > DEADLINE_MS) throw new Error(`waited in vain until ${what}`);
    await new Promise((resolve) => setTimeout(resolve, 2));
  }
}

interface Watching {
  readonly sink: WatchSink;
  /** The request, with its keys as strings. */
  readonly request: { from: string; to: string; fromRevision: number; previous: boolean };
}

/** Serves the watch route for a fake replica that the test controls. */
async function serve(t: Test, streamsMax?: number) {
  const watching: Watching[] = [];
  const gone: WatchSink[] = [];
  /** The first message of every watch. */
  const first: { message: WatchMessage } = { message: { type: 'created', revision: 6 } };
  const replica = {
    watch: (sink: WatchSink, watchId: number, request: WatchRequest): void => {
      const [from, to] = [request.from, request.to].map((bytes) => Buffer.from(bytes).toString('latin1'));
      watching.push({ sink, request: { ...request, from: from ?? '', to: to ?? '' } });
      sink.notify(watchId, first.message);
    },
    dropWatches: (sink: WatchSink): void => void gone.push(sink),
  };
  const streams = new WatchStreams(replica, streamsMax);
  const server: Server = createServer((request, response) => {
    try {
      const requester = new Requester(new FakeReplica(), tokenOf(request));
      const route = matchRoute('GET', '/v1/watch')?.route as TableRoute;
      const input = parseHead(route, request, '', (request.url ?? '').split('?')[1] ?? '');
      streams.serve(new HttpCall(exchangeOf(request, response), requester, input));
    } catch (error) {
      sendResponse(request, response, exceptionResponse(error));
    }
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.teardown(() => {
    server.closeAllConnections();
    server.close();
  });
  return { watching, gone, first, port: (server.address() as AddressInfo).port };
}

interface Stream {
  readonly response: IncomingMessage;
  readonly text: () => string;
  readonly hasEnded: () => boolean;
  readonly close: () => void;
}

async function open(
  t: Test,
  port: number,
  path: string,
  headers: Record<string, string> = {},
): Promise<Stream> {
  const sent = httpRequest({ host: '127.0.0.1', port, path, headers, agent: false });
  sent.on('error', () => {});
  sent.end();
  const [response] = (await once(sent, 'response')) as [IncomingMessage];
  let text = '';
  let ended = false;
  response.on('data', (chunk: Buffer) => (text += chunk.toString()));
  response.on('end', () => (ended = true));
  response.on('error', () => {});
  const close = (): void => void sent.destroy();
  t.teardown(close);
  return { response, text: () => text, hasEnded: () => ended, close };
}

interface Sent {
  readonly id?: string;
  readonly type: string;
  readonly data: Record<string, unknown>;
}

/** Parses the stream as a browser does: a block with data is an event, and carries the most recent id. */
function eventsOf(text: string): Sent[] {
  const events: Sent[] = [];
  let id: string | undefined;
  for (const block of text.split('\n\n').slice(0, -1)) {
    let data: string | undefined;
    let type = 'message';
    for (const line of block.split('\n')) {
      if (line.startsWith('id: ')) id = line.slice(4);
      if (line.startsWith('event: ')) type = line.slice(7);
      if (line.startsWith('data: ')) data = line.slice(6);
    }
    if (data === undefined) continue;
    events.push({ ...(id === undefined ? {} : { id }), type, data: JSON.parse(data) as Sent['data'] });
  }
  return events;
}

const entry = (key: string, modRevision: number, value: Uint8Array = utf8('v')): Entry => {
  return { key: utf8(key), value, createRevision: 1, modRevision, version: 2, lease: 0 };
};
const put = (key: string, revision: number) =>
  ({ type: 'put', entry: entry(key, revision), previous: null }) as const;

test('events, progress notifications and the end of a watch have the exact expected wire format', async (t) => {
  const { watching, port } = await serve(t);
  const stream = await open(t, port, '/v1/watch?prefix=a&from_revision=7&previous=true');
  t.match(stream.response, {
    statusCode: 200,
    headers: { 'content-type': 'text/event-stream', 'cache-control': 'no-store', 'kvd-revision': '6' },
  });
  t.strictSame(watching[0]?.request, { from: 'a', to: 'b', fromRevision: 7, previous: true });
  const tell = (message: WatchMessage) => watching[0]?.sink.notify(1, message);
  const deleted = {
    type: 'delete',
    key: Uint8Array.of(0xff),
    modRevision: 8,
    previous: entry('a', 7),
  } as const;
  tell({ type: 'events', previous: 6, revision: 8, more: true, events: [put('a', 7), put('b', 8), deleted] });
  tell({ type: 'progress', revision: 7, behind: true });
  tell({ type: 'events', previous: 8, revision: 8, more: false, events: [put('c', 8)] });
  tell({ type: 'progress', revision: 9, behind: false });
  tell({ type: 'ended', code: 'KVD_COMPACTED', message: 'restart at 20', resumeRevision: 20 });
  await until('it has ended', () => stream.hasEnded());
  const entryText = '"value":"v","createRevision":1,"modRevision"';
  t.equal(
    stream.text(),
    [
      ': all events that follow are above revision 6\nid: 6',
      `id: 7\ndata: {"type":"put","key":"a",${entryText}:7,"version":2}`,
      `data: {"type":"put","key":"b",${entryText}:8,"version":2}`,
      `data: {"type":"delete","keyBase64":"/w==","modRevision":8,"previous":{"key":"a",${entryText}:7,"version":2}}`,
      ': everything up to revision 7 was sent, and more is pending until the client has read it\nid: 7',
      `id: 8\ndata: {"type":"put","key":"c",${entryText}:8,"version":2}`,
      ': everything up to revision 9 was sent\nid: 9',
      'event: ended\ndata: {"code":"KVD_COMPACTED","message":"restart at 20","resumeRevision":20}',
      '',
    ].join('\n\n'),
  );
});

test('a reconnect in the middle of a revision replays all of it; a reconnect after its end replays none of it', async (t) => {
  const { watching, port } = await serve(t);
  const ids = async (count: number): Promise<string[]> => {
    const stream = await open(t, port, '/v1/watch');
    const tell = (message: WatchMessage) => watching.at(-1)?.sink.notify(1, message);
    tell({ type: 'events', previous: 6, revision: 7, more: true, events: [put('a', 7), put('b', 7)] });
    if (count > 2) tell({ type: 'events', previous: 7, revision: 7, more: false, events: [put('c', 7)] });
    await until('they are there', () => eventsOf(stream.text()).length === count);
    stream.close();
    return eventsOf(stream.text()).map(({ id }) => id ?? '');
  };
  t.strictSame(await ids(2), ['6', '6'], 'comes back with 6');
  t.strictSame(await ids(3), ['6', '6', '7']);
  await open(t, port, '/v1/watch?from_revision=3', { 'Last-Event-ID': '6' });
  t.equal(watching.at(-1)?.request.fromRevision, 7, 'how far it got goes before what it asked for at first');
  await open(t, port, '/v1/watch?from_revision=3', { 'Last-Event-ID': '0' });
  t.equal(watching.at(-1)?.request.fromRevision, 1);
});

test('ranges work as in other requests, and invalid parameters are rejected before a watch is created', async (t) => {
  const { watching, port } = await serve(t);
  for (const [query, from, to, fromRevision] of [
    ['', '', '', 0],
    ['?key=a', 'a', 'a\0', 0],
    ['?key=%00', '\0', '\0\0', 0],
    ['?prefix=a&from=ab', 'ab', 'b', 0],
    ['?from=b&to=d&from_revision=12', 'b', 'd', 12],
  ] as const) {
    await open(t, port, `/v1/watch${query}`);
    t.strictSame(watching.at(-1)?.request, { from, to, fromRevision, previous: false });
  }
  const before = watching.length;
  for (const [query, status, code, headers = {}] of [
    ['?key=', 400, 'KVD_BAD_REQUEST'],
    ['?key=a&prefix=a', 400, 'KVD_BAD_REQUEST'],
    ['?from_revision=0', 400, 'KVD_BAD_REQUEST'],
    ['?from_revision=-1', 400, 'KVD_BAD_REQUEST'],
    ['?from_revision=x', 400, 'KVD_BAD_REQUEST'],
    ['?previous=1', 400, 'KVD_BAD_REQUEST'],
    ['?consistency=stale', 400, 'KVD_BAD_REQUEST'],
    ['?key=%zz', 400, 'KVD_BAD_REQUEST'],
    [`?key=${'k'.repeat(4_097)}`, 413, 'KVD_TOO_LARGE'],
    ['', 400, 'KVD_BAD_REQUEST', { 'Last-Event-ID': 'x' }],
    ['', 400, 'KVD_BAD_REQUEST', { 'Last-Event-ID': '9007199254740991' }],
  ] as const) {
    const reply = await call(port, 'GET', `/v1/watch${query}`, undefined, { ...headers });
    t.match(reply, { status }, query);
    t.match(reply.json(), { code }, query);
  }
  t.equal(watching.length, before);
});

test('a watch that the replica refuses returns an ordinary HTTP error with the revision to resume from', async (t) => {
  const { first, port, gone } = await serve(t);
  for (const [code, status] of [
    ['KVD_COMPACTED', 410],
    ['KVD_OVERLOADED', 429],
    ['KVD_BAD_REQUEST', 400],
    ['KVD_UNAVAILABLE', 503],
  ] as const) {
    first.message = { type: 'ended', code, message: 'why', resumeRevision: 9 };
    const reply = await call(port, 'GET', '/v1/watch?from_revision=2');
    t.equal(reply.status, status);
    t.strictSame(reply.json(), { code, message: 'why', resumeRevision: 9 });
    t.equal(reply.headers['retry-after'], status === 429 || status === 503 ? '1' : undefined);
    const headers = { Accept: 'text/event-stream', 'Last-Event-ID': '' };
    const { response, text, hasEnded } = await open(t, port, '/v1/watch', headers);
    await until('the end', hasEnded);
    if (reply.headers['retry-after'] === undefined) t.equal(response.statusCode, status);
    else
      t.match(
        [response.statusCode, eventsOf(text())],
        [200, [{ type: 'ended', data: { code } }]],
        'for an EventSource',
      );
  }
  await until('all are forgotten', () => gone.length === 8);
});

test('a client that disconnects has its watch removed, which frees capacity for another', async (t) => {
  const { watching, gone, port } = await serve(t, 2);
  const streams = [await open(t, port, '/v1/watch'), await open(t, port, '/v1/watch')];
  const reply = await call(port, 'GET', '/v1/watch');
  t.equal(reply.status, 429);
  t.match(reply.json(), { code: 'KVD_OVERLOADED', message: 'too many concurrent HTTP watches (limit: 2)' });
  streams[0]?.close();
  await until('it is forgotten', () => gone.length === 1);
  t.equal(gone[0], watching[0]?.sink);
  watching[0]?.sink.notify(1, { type: 'progress', revision: 9, behind: false });
  const third = await open(t, port, '/v1/watch');
  t.equal(third.response.statusCode, 200);
});

test('one token cannot use up the watch limit for other tokens', async (t) => {
  const { port } = await serve(t, 10);
  for (let i = 0; i < 10; i += 1) await open(t, port, '/v1/watch', { authorization: 'Bearer many' });
  t.equal((await call(port, 'GET', '/v1/watch', '', { authorization: 'Bearer many' })).status, 429);
  const other = await open(t, port, '/v1/watch', { authorization: 'Bearer few' });
  t.equal(other.response.statusCode, 200);
});

test('the replica can see how many bytes are buffered for a slow client', async (t) => {
  const { watching, port } = await serve(t);
  const socket = connect(port, '127.0.0.1');
  t.teardown(() => socket.destroy());
  socket.on('error', () => {});
  socket.write('GET /v1/watch HTTP/1.1\r\nHost: x\r\n\r\n');
  await until('it watches', () => watching.length === 1);
  await once(socket, 'readable');
  const sink = watching[0]?.sink;
  const large = entry('k', 7, new Uint8Array(1024 * 1024).fill(0x61));
  let told = 0;
  for (; (sink?.bufferedBytes ?? 0) <= 1024 * 1024 && told < 100; told += 1) {
    const events = [{ type: 'put', entry: large, previous: null }] as const;
    sink?.notify(1, { type: 'events', previous: 6 + told, revision: 7 + told, more: false, events });
    await new Promise((resolve) => setImmediate(resolve));
  }
  t.ok(told < 100, `after ${told} MiB it is seen`);
  let read = 0;
  socket.on('data', (chunk: Buffer) => (read += chunk.length));
  await until('it was read', () => sink?.bufferedBytes === 0);
  // The kernel's buffers may still hold some.
  await t.resolves(until('all has arrived', () => read >= told * 1024 * 1024 - 1024 * 1024));
});

test('on a real replica a watch replays history, follows live events, resumes after a disconnect, and ends at shutdown', async (t) => {
  const [port = 0] = await freePorts(1);
  const options = await optionsOf(1, `1=127.0.0.1:${port}`, join(t.testdir({}), 'data'));
  const daemon = await startDaemon(options, ports);
  t.teardown(() => daemon.stop());
  await untilReady(t, daemon);
  const write = async (method: string, path: string, body?: string): Promise<number> => {
    const { revision } = (await call(port, method, path, body)).json() as { revision: number };
    return revision;
  };
  const first = await write('PUT', '/v1/kv/a1', 'one');
  await write('PUT', '/v1/kv/b', 'other');
  const stream = await open(t, port, `/v1/watch?prefix=a&from_revision=${first}&previous=true`);
  await until('the past is there', () => eventsOf(stream.text()).length === 1);
  const second = await write('PUT', '/v1/kv/a1', 'two');
  const third = await write('DELETE', '/v1/kv/a1');
  await until('the present is there', () => eventsOf(stream.text()).length === 3);
  stream.close();
  const events = eventsOf(stream.text());
  t.match(events, [
    { id: `${first}`, data: { type: 'put', key: 'a1', value: 'one', modRevision: first, version: 1 } },
    { id: `${second}`, data: { type: 'put', value: 'two', previous: { value: 'one', modRevision: first } } },
    { id: `${third}`, data: { type: 'delete', key: 'a1', modRevision: third, previous: { value: 'two' } } },
  ]);
  const fourth = await write('PUT', '/v1/kv/a2', 'late');
  const again = await open(t, port, `/v1/watch?prefix=a&from_revision=${first}`, {
    'Last-Event-ID': `${third}`,
  });
  await until('it goes on', () => eventsOf(again.text()).length === 1);
  t.match(eventsOf(again.text()), [{ id: `${fourth}`, data: { type: 'put', key: 'a2', value: 'late' } }]);
  t.equal(daemon.status().watches, 1);
  // A watch response never ends, so later pipelined requests on its connection get no response.
  const impatient = connect(port, '127.0.0.1');
  for (let i = 0; i < 5; i += 1) impatient.write('GET /v1/watch?prefix=a HTTP/1.1\r\nHost: h\r\n\r\n');
  await until('they are open', () => daemon.status().watches === 6);
  impatient.destroy();
  await until('they are gone with the connection', () => daemon.status().watches === 1);
  t.equal((await call(port, 'HEAD', '/v1/watch')).status, 405);
  t.equal((await call(port, 'POST', '/v1/watch')).headers['allow'], 'GET');
  await call(port, 'POST', '/v1/compact', JSON.stringify({ revision: third }));
  const compacted = await call(port, 'GET', `/v1/watch?from_revision=${first}`);
  t.equal(compacted.status, 410);
  t.match(compacted.json(), { code: 'KVD_COMPACTED', resumeRevision: third + 1 });
  t.equal(await daemon.stop(), 0);
  await until('it has ended', () => again.hasEnded());
  t.match(eventsOf(again.text()).at(-1), {
    type: 'ended',
    data: { code: 'KVD_UNAVAILABLE', resumeRevision: fourth + 1 },
  });
});

test('an EventSource misses no event after a disconnect, even if it had received none before', async (t) => {
  const [port = 0, outside = 0] = await freePorts(2);
  const daemon = await startDaemon(
    await optionsOf(1, `1=127.0.0.1:${port}`, join(t.testdir({}), 'data')),
    ports,
  );
  t.teardown(() => daemon.stop());
  await untilReady(t, daemon);
  const gate = new Set<Socket>();
  let isOpen = true;
  const proxy = createNetServer((socket) => {
    const onward = connect(port, '127.0.0.1');
    for (const end of [socket, onward]) {
      gate.add(end);
      end.on('error', () => undefined).on('close', () => [socket, onward].forEach((one) => one.destroy()));
    }
    if (isOpen) socket.pipe(onward).pipe(socket);
    else socket.destroy();
  }).listen(outside, '127.0.0.1');
  t.teardown(() => {
    for (const socket of gate) socket.destroy();
    proxy.close();
  });
  const source = new EventSource(`http://127.0.0.1:${outside}/v1/watch?prefix=a`);
  t.teardown(() => source.close());
  const values: unknown[] = [];
  source.onmessage = ({ data }) => values.push((JSON.parse(String(data)) as { value: string }).value);
  await until('it watches', () => source.readyState === source.OPEN && daemon.status().watches === 1);
  isOpen = false;
  for (const socket of gate) socket.destroy();
  await until('it is cut off', () => daemon.status().watches === 0);
  await call(port, 'PUT', '/v1/kv/a', 'meanwhile');
  isOpen = true;
  await until('it knows', () => values.length > 0);
  await call(port, 'PUT', '/v1/kv/a', 'now');
  await until('it goes on', () => values.length > 1);
  t.strictSame(values, ['meanwhile', 'now'], 'and marks are no messages');
});
