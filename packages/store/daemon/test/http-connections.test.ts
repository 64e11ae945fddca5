/** The HTTP server under slow, malformed and excessive requests: pipelining, upgrades, limits and closing. */
import { once } from 'node:events';
import { connect } from 'node:net';
import { test } from 'tap';
import { call } from './http-call.js';
import { serve } from './serve.js';
import { raw, settled } from './raw-http.js';

test('a value of the maximum size is accepted, and one more byte is rejected with an error response', async (t) => {
  const { port, replica } = await serve(t);
  const limit = 1024 * 1024;
  t.equal((await call(port, 'PUT', '/v1/kv/a', Buffer.alloc(limit))).status, 200);
  t.equal((await call(port, 'GET', '/v1/kv/a')).body.length, limit);
  const declared = await call(port, 'PUT', '/v1/kv/b', Buffer.alloc(limit + 1));
  t.equal(declared.status, 413);
  t.match(declared.json(), { code: 'KVD_TOO_LARGE', message: /larger than 1048576 bytes/ });
  t.equal(declared.headers.connection, 'close');
  const chunked = await call(port, 'PUT', '/v1/kv/b', Buffer.alloc(3 * limit), {
    'Transfer-Encoding': 'chunked',
  });
  t.equal(chunked.status, 413);
  const patient = raw(
    port,
    'PUT /v1/kv/b HTTP/1.1\r\nHost: h\r\nContent-Length: 2000000\r\nExpect: 100-continue\r\n\r\n',
  );
  t.match(await patient.closed, /^HTTP\/1.1 413 /, 'refused before the body is sent');
  const invited = raw(
    port,
    'PUT /v1/kv/c HTTP/1.1\r\nHost: h\r\nConnection: close\r\nContent-Length: 2\r\nExpect: 100-continue\r\n\r\n',
  );
  await new Promise((resolve) => invited.socket.once('data', resolve));
  invited.socket.write('ok');
  t.match(await invited.closed, /^HTTP\/1.1 100 Continue\r\n\r\nHTTP\/1.1 200 /);
  t.equal(replica.entries.has('62'), false);
  const endless = raw(port, 'PUT /v1/kv/b HTTP/1.1\r\nHost: h\r\nContent-Length: 99999999999\r\n\r\n');
  t.match(await endless.closed, /^HTTP\/1.1 413 /, 'and nobody sends for ever');
});

test('a slow or idle client is disconnected', async (t) => {
  const { port, server } = await serve(t, { headersMs: 100, requestMs: 200, idleMs: 100, checkMs: 20 });
  const slow = raw(port, 'GET /v1/kv/a HTTP/1.1\r\nHost: h\r\nX-');
  const drip = setInterval(() => slow.socket.write('a'), 20);
  t.match(await slow.closed, /^HTTP\/1.1 408 .*KVD_BAD_REQUEST/s, 'headers');
  clearInterval(drip);
  const halfBody = raw(port, 'PUT /v1/kv/a HTTP/1.1\r\nHost: h\r\nContent-Length: 10\r\n\r\nabc');
  t.match(await halfBody.closed, /^HTTP\/1.1 408 /, 'body');
  const silent = connect(port, '127.0.0.1');
  await new Promise((resolve) => silent.resume().on('close', resolve));
  t.pass('silent');
  const idle = raw(port, 'GET /livez HTTP/1.1\r\nHost: h\r\n\r\n');
  t.match(await idle.closed, /^HTTP\/1.1 200 /, 'idle after a request');
  t.equal(server.activeRequests, 0);
});

test('a transaction that is nested too deeply is refused before it is parsed', async (t) => {
  const { port } = await serve(t);
  const refused = await call(port, 'POST', '/v1/txn', '['.repeat(1_000_000));
  t.match(refused.json(), { code: 'KVD_BAD_REQUEST', message: /^the body has more than 1000 levels/ });
});

test('a connection may be opened ahead of its first request', async (t) => {
  const { port } = await serve(t, { headersMs: 100, requestMs: 200, checkMs: 20 });
  const [ahead, slow] = [raw(port, ''), raw(port, '')];
  await raw(port, 'GET /').closed;
  ahead.socket.write('GET /livez HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n');
  t.match(await ahead.closed, /^HTTP\/1.1 200 /);
  slow.socket.write('GET /');
  t.match(await slow.closed, /^HTTP\/1.1 408 /, 'the time limits still apply');
});

test('non-HTTP bytes and oversized headers are rejected, and the server keeps running', async (t) => {
  const { port } = await serve(t);
  t.match(await raw(port, '\x00\x01\x02garbage\r\n\r\n').closed, /^HTTP\/1.1 400 .*KVD_BAD_REQUEST/s);
  const long = `GET /v1/kv/a HTTP/1.1\r\nHost: h\r\nX: ${'y'.repeat(60_000)}\r\n\r\n`;
  t.match(await raw(port, long).closed, /^HTTP\/1.1 431 .*KVD_TOO_LARGE/s);
  t.equal((await call(port, 'GET', '/livez')).status, 200);
});

test('garbage after a write gets no error response that could be mistaken for the response to the write', async (t) => {
  const { port, replica, requester } = await serve(t, { headersMs: 100, requestMs: 200, checkMs: 20 });
  const write = (body: string, length = body.length): string =>
    `PUT /v1/kv/a HTTP/1.1\r\nHost: h\r\nContent-Length: ${length}\r\n\r\n${body}`;
  t.equal(await raw(port, write('abcdef', 3)).closed, '', 'a body that is longer than it was said to be');
  t.equal((await call(port, 'GET', '/v1/kv/a')).body.toString(), 'abc', 'it was done all the same');
  t.equal(await raw(port, `${write('d')}\x16\x03\x01\r\n\r\n`).closed, '', 'bytes of something else');
  t.equal((await call(port, 'GET', '/v1/kv/a')).body.toString(), 'd');
  replica.forced = 'silence';
  t.equal(await raw(port, `${write('e')}GET /v1`).closed, '', 'half a request, while the write is under way');
  requester.close();
});

test('pipelined requests are executed in order', async (t) => {
  const { port, replica } = await serve(t);
  const send = (method: string, body = ''): string =>
    `${method} /v1/kv/a HTTP/1.1\r\nHost: h\r\nContent-Length: ${body.length}\r\n\r\n${body}`;
  const last = 'GET /v1/kv/a HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n';
  for (let i = 0; i < 20; i += 1) {
    const answers = await raw(port, `${send('PUT', 'x')}${send('DELETE')}${send('PUT', `v${i}`)}${last}`)
      .closed;
    t.match(answers, new RegExp(`"deleted":1.*\r\n\r\nv${i}$`, 's'));
  }
  replica.forced = 'silence';
  const { socket } = raw(port, send('GET') + send('GET'));
  const gets = (): number => replica.requests.filter(({ type }) => type === 'get').length;
  await settled(gets);
  t.equal(gets(), 22, 'reads do not wait for each other');
  socket.destroy();
});

test('a client that disconnects with many pipelined requests leaves no active requests behind', async (t) => {
  const { port, replica, server, requester } = await serve(t);
  replica.forced = 'silence';
  const send = (method: string): string =>
    `${method} /v1/kv/a HTTP/1.1\r\nHost: h\r\nContent-Length: ${method === 'PUT' ? 1 : 0}\r\n\r\n${method === 'PUT' ? 'x' : ''}`;
  for (const requests of [
    ['GET', 'GET', 'GET'],
    ['PUT', 'PUT', 'DELETE', 'GET'],
  ]) {
    const { socket, closed } = raw(port, requests.map(send).join(''));
    await settled(() => server.activeRequests);
    t.equal(server.activeRequests, requests.length);
    const asked = replica.requests.length;
    socket.destroy();
    await closed;
    await settled(() => server.activeRequests);
    t.equal(server.activeRequests, 0);
    t.equal(replica.requests.length, asked, 'and nothing is begun for nobody');
  }
  requester.close();
});

test('a connection with too many pending requests is closed, and other connections are unaffected', async (t) => {
  const { port, replica, server } = await serve(t, { pendingPerConnection: 50, pendingTotal: 60 });
  replica.forced = 'silence';
  const get = 'GET /v1/kv/a HTTP/1.1\r\nHost: h\r\n\r\n';
  t.equal(await raw(port, get.repeat(51)).closed, '');
  const few = raw(port, get.repeat(20));
  await settled(() => server.activeRequests);
  const many = raw(port, get.repeat(30));
  await settled(() => server.activeRequests);
  const more = raw(port, get.repeat(11));
  t.equal(await many.closed, '');
  await settled(() => server.activeRequests);
  t.equal(server.activeRequests, 31);
  for (const { socket } of [few, more]) socket.destroy();
});

test('an upgrade offer for another protocol is ignored, and the request is served', async (t) => {
  const { port } = await serve(t);
  const offer = 'Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAMAAABkAAQAAP__\r\n';
  const put = `PUT /v1/kv/a HTTP/1.1\r\nHost: h\r\n${offer}Content-Length: 3\r\n\r\nabc`;
  const chunked = `PUT /v1/kv/b HTTP/1.1\r\nHost: h\r\n${offer}Transfer-Encoding: chunked\r\n\r\n3\r\nxyz\r\n0\r\n\r\n`;
  const get = 'GET /v1/kv/b HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n';
  const { socket, closed } = raw(port, put);
  await once(socket, 'data');
  socket.write(chunked);
  await once(socket, 'data');
  // After a request without a body, the next request can be pipelined immediately.
  socket.write(`GET /livez HTTP/1.1\r\nHost: h\r\n${offer}\r\n${get}`);
  t.match(await closed, /^(HTTP\/1.1 200 .*){4}\r\n\r\nxyz$/s);
  t.equal((await call(port, 'GET', '/v1/kv/a')).body.toString(), 'abc');

  const value = 'x'.repeat(300_000);
  const slow = raw(
    port,
    `PUT /v1/kv/c HTTP/1.1\r\nHost: h\r\n${offer}Expect: 100-continue\r\nContent-Length: ${value.length}\r\n\r\n`,
  );
  const [said] = (await once(slow.socket, 'data')) as [Buffer];
  t.equal(said.toString(), 'HTTP/1.1 100 Continue\r\n\r\n', 'the body comes after the headers');
  for (let sent = 0; sent < value.length; sent += 100_000)
    await new Promise((resolve) => slow.socket.write(value.slice(sent, sent + 100_000), resolve));
  await once(slow.socket, 'data');
  slow.socket.write(get.replace('/b', '/c'));
  t.match(await slow.closed, /"revision":3.*\r\n\r\nx{1000}/s);
});

test('a protocol upgrade never starts while a response is pending', async (t) => {
  const { port, replica, requester } = await serve(t);
  replica.forced = 'silence';
  const put = 'PUT /v1/kv/a HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\n\r\nx';
  for (const path of ['/client', '/other']) {
    const upgrade = `GET ${path} HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n`;
    t.equal(await raw(port, put + upgrade).closed, '', path);
  }
  requester.close();
});

test('scans above the concurrency limit are queued, with a timeout', async (t) => {
  const { port, replica } = await serve(t, { listings: 10, listingWaitMs: 300 });
  replica.forced = 'silence';
  const gone = Array.from({ length: 10 }, () => connect(port, '127.0.0.1'));
  for (const socket of gone) socket.write('GET /v1/kv HTTP/1.1\r\nHost: h\r\n\r\n');
  await settled(() => replica.requests.length);
  const more = [
    ['GET', '/v1/history', ''],
    ['GET', '/v1/search?text=a', ''],
    ['POST', '/v1/restore', '{"prefix":"","revision":1,"plan":true}'],
  ] as const;
  for (const refused of await Promise.all(
    more.map(([method, path, body]) => call(port, method, path, body)),
  )) {
    t.match(refused.json(), { code: 'KVD_OVERLOADED', message: /too many concurrent scans .*\(limit: 10\)/ });
    t.equal(refused.status, 429);
  }
  t.equal(replica.requests.length, 10, 'it was not asked for');
  replica.forced = null;
  const ofAnother = await call(port, 'GET', '/v1/kv', undefined, { authorization: 'Bearer another' });
  t.equal(ofAnother.status, 200, 'a token with few has a place');
  const waits = call(port, 'GET', '/v1/kv');
  t.equal((await call(port, 'GET', '/v1/kv/a')).status, 404, 'other requests need not wait');
  for (const socket of gone) socket.destroy();
  t.equal((await waits).status, 200, 'room is what those leave that are gone');
});

test('requests above the concurrency limit are rejected as overloaded, and excess connections are dropped', async (t) => {
  const { port, replica, requester } = await serve(t, { requests: 2, connections: 3 });
  replica.forced = 'silence';
  const waiting = [1, 2].map(() => call(port, 'GET', '/v1/kv/a').then((reply) => reply.status));
  await settled(() => replica.requests.length);
  const third = await call(port, 'GET', '/v1/kv/b');
  t.equal(third.status, 429);
  t.match(third.json(), { code: 'KVD_OVERLOADED' });
  t.equal((await call(port, 'GET', '/livez')).status, 200, 'who looks after the process is answered');
  const held = connect(port, '127.0.0.1');
  await new Promise((resolve) => held.once('connect', resolve));
  await t.rejects(call(port, 'GET', '/livez'), 'a fourth connection');
  held.destroy();
  requester.close();
  t.strictSame(await Promise.all(waiting), [503, 503], 'the answers of a replica that stopped');
});

test('upgrade requests are routed to the handler of their path', async (t) => {
  const { port } = await serve(t);
  const upgrade = (path: string) =>
    `GET ${path} HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n`;
  t.equal(await raw(port, upgrade('/client')).closed, 'HTTP/1.1 101 Mine\r\n\r\n');
  t.match(await raw(port, upgrade('/other')).closed, /^HTTP\/1.1 404 /);
  t.match(await raw(port, upgrade('/__proto__')).closed, /^HTTP\/1.1 404 /);
});

test('a closing server completes the response in flight', async (t) => {
  const { port, replica, server, requester } = await serve(t);
  replica.forced = 'silence';
  const waiting = call(port, 'GET', '/v1/kv/a');
  await settled(() => replica.requests.length);
  const closed = server.close(5_000);
  requester.close();
  t.equal((await waiting).status, 503);
  await closed;
  await t.rejects(call(port, 'GET', '/livez'), { code: 'ECONNREFUSED' });
});
