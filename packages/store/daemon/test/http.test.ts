import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { test } from 'tap';
import { unavailable } from './fake-replica.js';
import { call } from './http-call.js';
import { serve } from './serve.js';

/** Sends `text` on a socket, and returns everything that came back until the server closed it. */
function raw(port: number, text: string | Buffer): { socket: Socket; closed: Promise<string> } {
  const socket = connect(port, '127.0.0.1');
  const chunks: Buffer[] = [];
  socket.on('data', (chunk: Buffer) => chunks.push(chunk));
  const closed = new Promise<string>((resolve) => {
    socket.on('error', () => undefined);
    socket.on('close', () => resolve(Buffer.concat(chunks).toString()));
  });
  socket.write(text);
  return { socket, closed };
}

test('a key is put, read with its revisions, put again and deleted', async (t) => {
  const { port } = await serve(t);
  const put = await call(port, 'PUT', '/v1/kv/a', '1');
  t.equal(put.status, 200);
  t.equal(put.headers['content-type'], 'application/json');
  t.strictSame(put.json(), { revision: 1 });
  await call(port, 'PUT', '/v1/kv/a', 'two');
  const got = await call(port, 'GET', '/v1/kv/a');
  t.equal(got.status, 200);
  t.equal(got.body.toString(), 'two');
  t.match(got.headers, {
    'kvd-create-revision': '1',
    'kvd-mod-revision': '2',
    'kvd-version': '2',
    'content-type': 'application/octet-stream',
    'content-length': '3',
    'x-content-type-options': 'nosniff',
  });
  const head = await call(port, 'HEAD', '/v1/kv/a');
  t.equal(head.headers['content-length'], '3');
  t.equal(head.body.length, 0);
  t.strictSame((await call(port, 'DELETE', '/v1/kv/a')).json(), { revision: 3, deleted: 1 });
  t.strictSame((await call(port, 'DELETE', '/v1/kv/a')).json(), { revision: 3, deleted: 0 });
  const absent = await call(port, 'GET', '/v1/kv/a');
  t.equal(absent.status, 404);
  t.strictSame(absent.json(), { code: 'KVD_NOT_FOUND', message: 'key not found' });
});

test('a key in a path may contain any bytes: + is a plus sign, and the path is not normalized', async (t) => {
  const { port, replica } = await serve(t);
  const keys: readonly (readonly [string, string])[] = [
    ['%FF%00', 'ff00'],
    ['a+b', Buffer.from('a+b').toString('hex')],
    ['%2B', '2b'],
    ['%e2%82%AC', Buffer.from('€').toString('hex')],
    ['a/b', Buffer.from('a/b').toString('hex')],
    ['../x/./y', Buffer.from('../x/./y').toString('hex')],
    ['%3F', '3f'],
  ];
  for (const [path, hex] of keys) {
    t.equal((await call(port, 'PUT', `/v1/kv/${path}`, 'x')).status, 200, path);
    t.ok(replica.entries.has(hex), `${path} is ${hex}`);
  }
  const bytesAsTheyAre = Buffer.concat([
    Buffer.from('PUT /v1/kv/'),
    Buffer.from([0xc3, 0xa9]),
    Buffer.from(' HTTP/1.1\r\nHost: h\r\nConnection: close\r\nContent-Length: 0\r\n\r\n'),
  ]);
  t.match(await raw(port, bytesAsTheyAre).closed, /^HTTP\/1.1 400 .*percent-encoded/s);
  for (const path of ['%', '%F', '%GG', 'a%2', '%%41']) {
    const refused = await call(port, 'PUT', `/v1/kv/${path}`, 'x');
    t.equal(refused.status, 400, path);
    t.match(refused.json(), { code: 'KVD_BAD_REQUEST', message: /not a percent-encoded byte/ });
  }
  t.match((await call(port, 'GET', '/v1/kv/')).json(), {
    code: 'KVD_BAD_REQUEST',
    message: /^the key is empty/,
  });
});

test('the keys . and .., which URL libraries resolve, can be given as a parameter', async (t) => {
  const { port, replica } = await serve(t);
  const keys = ['.', '..', 'a/../b', 'a b+c', '?&=%', 'é/./'];
  for (const key of keys) {
    const url = new URL(`http://127.0.0.1:${port}/v1/kv`);
    url.searchParams.set('key', key);
    t.match(
      await (await fetch(url, { method: 'PUT', body: key })).json(),
      { revision: replica.revision },
      key,
    );
    t.ok(replica.entries.has(Buffer.from(key).toString('hex')), key);
    t.equal(await (await fetch(url)).text(), key);
    const encoded = `http://127.0.0.1:${port}/v1/kv/${encodeURIComponent(key)}`;
    if (key !== '.' && key !== '..') t.equal(await (await fetch(encoded)).text(), key, 'encoded as a whole');
    t.match(await (await fetch(url, { method: 'DELETE' })).json(), { deleted: 1 });
  }
  t.equal(replica.entries.size, 0);
  const refused: readonly (readonly [string, string, RegExp])[] = [
    ['GET', '/v1/kv?key=', /the key is empty/],
    ['GET', '/v1/kv?key=a&key=b', /key is given twice/],
    ['GET', '/v1/kv?key=a&prefix=b', /unknown query parameter "prefix"/],
    ['PUT', '/v1/kv?key=a&consistency=stale', /unknown query parameter "consistency"/],
  ];
  for (const [method, path, message] of refused)
    t.match((await call(port, method, path)).json(), { code: 'KVD_BAD_REQUEST', message }, path);
  t.equal((await call(port, 'POST', '/v1/kv?key=a')).status, 405);
});

test('unknown parameters, headers and paths are rejected before they reach the replica', async (t) => {
  const { port, replica } = await serve(t);
  const refused: readonly (readonly [string, string, Record<string, string>, number, RegExp])[] = [
    ['GET', '/v1/kv/a?consistency=eventual', {}, 400, /linearizable or stale, not "eventual"/],
    [
      'GET',
      '/v1/kv/a?consistancy=stale',
      {},
      400,
      /unknown query parameter "consistancy"; expected one of: consistency, max_staleness_ms, min_revision, revision/,
    ],
    ['GET', '/v1/kv/a?consistency=stale&consistency=stale', {}, 400, /given twice/],
    ['GET', '/v1/kv/a?revision=0', {}, 400, /revision must be an integer from 1 to/],
    [
      'PUT',
      '/v1/kv/a?consistency=stale',
      {},
      400,
      /expected one of: if_absent, if_revision, lease, keep_lease/,
    ],
    ['GET', '/v1/kv/a?at', {}, 400, /invalid time ""/],
    ['GET', '/v1/kv/a?at=2026-01-31T12:00:00Z&revision=1', {}, 400, /at cannot be combined with revision/],
    ['GET', '/v1/kv?constructor=1', {}, 400, /unknown query parameter "constructor"/],
    ['GET', '/v1/json/journals/a?follow', {}, 400, /unknown query parameter "follow"/],
    ['POST', '/v1/queues/q/1/explode', {}, 404, /the routes below a queue name are .*POST \/take/],
    ['PUT', '/v1/queues/q/1', {}, 405, /allowed: GET, HEAD, POST, DELETE$/],
    ['DELETE', '/v1/kv/a?x', {}, 400, /unknown query parameter "x"/],
    ['GET', '/v1/kv?limit=0', {}, 400, /limit must be an integer from 1 to/],
    ['GET', '/v1/kv?limit=-1', {}, 400, /limit must be/],
    ['GET', '/v1/kv?limit=1e3', {}, 400, /limit must be/],
    ['GET', '/v1/kv?keys_only=yes', {}, 400, /keys_only must be true or false/],
    ['GET', '/v1/kv?prefix=%zz', {}, 400, /not a percent-encoded byte/],
    ['DELETE', '/v1/kv', {}, 400, /needs a prefix/],
    ['DELETE', '/v1/kv?prefix=', {}, 400, /needs a prefix/],
    [
      'GET',
      '/v1/kv/a',
      { 'Kvd-Timeout-Ms': '0' },
      400,
      /Kvd-Timeout-Ms must be an integer from 1 to 3600000/,
    ],
    ['PUT', '/v1/kv/a', { 'Kvd-Timeout-Ms': 'soon' }, 400, /not "soon"/],
    ['PUT', '/v1/kv/a', { 'Idempotency-Key': 'k'.repeat(257) }, 400, /1 to 256 bytes, not 257/],
    ['PUT', '/v1/kv/a', { 'Idempotency-Key': '' }, 400, /1 to 256 bytes, not 0/],
    ['PUT', `/v1/kv/${'k'.repeat(4_097)}`, {}, 413, /4097 bytes; the limit is 4096/],
    ['POST', '/v1/kv/a', {}, 405, /POST is not allowed here/],
    ['PUT', '/v1/kv', {}, 405, /allowed: GET, HEAD, DELETE; PUT \/v1\/kv\/KEY stores a value/],
    ['POST', '/v1/journals', {}, 405, /POST \/v1\/journals\/NAME adds an entry/],
    ['PUT', '/v1/status', {}, 405, /GET, HEAD/],
    ['GET', '/v1/chaos/campaign', {}, 405, /POST/],
    ['GET', '/', {}, 404, /no such path/],
    ['GET', '/v1/kv2', {}, 404, /no such path/],
  ];
  for (const [method, path, headers, status, message] of refused) {
    const reply = await call(port, method, path, undefined, headers);
    t.equal(reply.status, status, `${method} ${path.slice(0, 60)}`);
    t.match(reply.json(), { code: /^KVD_/, message });
  }
  t.equal(replica.requests.length, 0);
});

test('timeouts, consistency and idempotency keys reach the replica', async (t) => {
  const { port, replica } = await serve(t);
  await call(port, 'GET', '/v1/kv/a?consistency=stale', undefined, { 'Kvd-Timeout-Ms': '77' });
  t.match(replica.requests.at(-1), { type: 'get', consistency: 'stale', timeoutMs: 77 });
  await call(port, 'GET', '/v1/kv/a');
  t.match(replica.requests.at(-1), { type: 'get', consistency: 'linearizable', timeoutMs: 5_000 });
  const key = { 'Idempotency-Key': 'order 7' };
  const first = await call(port, 'PUT', '/v1/kv/a', '1', key);
  const again = await call(port, 'PUT', '/v1/kv/a', '1', key);
  t.strictSame(first.json(), again.json(), 'the same result');
  t.equal(replica.revision, 1, 'applied once');
  const other = await call(port, 'PUT', '/v1/kv/a', '2', key);
  t.equal(other.status, 409);
  t.match(other.json(), { code: 'KVD_IDEMPOTENCY_CONFLICT' });
});

test('the HTTP status of an error shows whether the request may have been applied', async (t) => {
  const { port, replica } = await serve(t);
  replica.forced = unavailable;
  t.equal((await call(port, 'PUT', '/v1/kv/a', '1')).status, 503, 'no session could be opened');
  replica.forced = null;
  t.equal((await call(port, 'PUT', '/v1/kv/a', '1')).status, 200);
  replica.forced = unavailable;
  const read = await call(port, 'GET', '/v1/kv/a');
  t.equal(read.status, 503);
  t.equal(read.headers['retry-after'], '1');
  t.strictSame(read.json(), { code: 'KVD_UNAVAILABLE', message: 'no leader' });
  t.equal((await call(port, 'PUT', '/v1/kv/a', '1')).status, 503);
  t.equal((await call(port, 'GET', '/v1/kv')).status, 503);
  replica.forced = { type: 'error', code: 'KVD_OUTCOME_UNKNOWN', message: 'lost', outcome: 'unknown' };
  t.equal((await call(port, 'PUT', '/v1/kv/a', '1')).status, 504);
  t.equal((await call(port, 'DELETE', '/v1/kv/a')).status, 504);
  t.equal((await call(port, 'GET', '/v1/kv/a')).status, 503, 'a read is never unknown');
  replica.forced = { type: 'error', code: 'KVD_TIMEOUT', message: 'late', outcome: 'unknown' };
  const late = await call(port, 'PUT', '/v1/kv/a', '1');
  t.equal(late.status, 504);
  t.match(late.json(), { code: 'KVD_OUTCOME_UNKNOWN' });
  replica.forced = { type: 'error', code: 'KVD_OVERLOADED', message: 'full', outcome: 'not-done' };
  t.equal((await call(port, 'PUT', '/v1/kv/a', '1')).status, 429);
});

test('if the replica does not respond, a write has an unknown outcome and a read is unavailable', async (t) => {
  const { port, replica } = await serve(t);
  t.equal((await call(port, 'PUT', '/v1/kv/a', '1')).status, 200);
  replica.forced = 'silence';
  const soon = { 'Kvd-Timeout-Ms': '1' };
  const [write, read] = await Promise.all([
    call(port, 'PUT', '/v1/kv/a', '1', soon),
    call(port, 'GET', '/v1/kv/a', undefined, soon),
  ]);
  t.equal(write.status, 504);
  t.equal(read.status, 503);
  t.match(read.json(), { code: 'KVD_TIMEOUT' });
});

test('a scan returns lines in key order across several pages, with base64 for bytes that are not text', async (t) => {
  const { port, replica } = await serve(t);
  for (const key of ['b', 'aa', 'a%FF', 'ab', 'a']) await call(port, 'PUT', `/v1/kv/${key}`, `v${key}`);
  await call(port, 'PUT', '/v1/kv/b', Buffer.from([0xff]));
  const lines = async (query: string): Promise<Record<string, unknown>[]> => {
    const reply = await call(port, 'GET', `/v1/kv${query}`);
    t.equal(reply.status, 200, query);
    return reply.body
      .toString()
      .split('\n')
      .filter((line) => line !== '')
      .map((line) => JSON.parse(line) as Record<string, unknown>);
  };
  t.strictSame(await lines('?prefix=a'), [
    { key: 'a', value: 'va', createRevision: 5, modRevision: 5, version: 1 },
    { key: 'aa', value: 'vaa', createRevision: 2, modRevision: 2, version: 1 },
    { key: 'ab', value: 'vab', createRevision: 4, modRevision: 4, version: 1 },
    { keyBase64: 'Yf8=', value: 'va%FF', createRevision: 3, modRevision: 3, version: 1 },
  ]);
  t.strictSame(await lines('?from=b'), [
    { key: 'b', valueBase64: '/w==', createRevision: 1, modRevision: 6, version: 2 },
  ]);
  t.strictSame(
    (await lines('?limit=3')).map((line) => line['key']),
    ['a', 'aa', 'ab'],
  );
  t.strictSame((await lines('?from=aa&to=b')).length, 3);
  t.strictSame(await lines('?prefix=a%FF&keys_only'), [
    { keyBase64: 'Yf8=', createRevision: 3, modRevision: 3, version: 1 },
  ]);
  t.strictSame(await lines('?prefix=a&to=ab&keys_only=true').then((all) => all.length), 2);
  t.strictSame(await lines('?count_only'), [{ count: 5 }]);
  t.strictSame(await lines('?count_only&limit=3'), [{ count: 3 }]);
  t.strictSame(await lines('?prefix=none'), []);
  const asked = replica.requests.at(-1);
  t.match(asked, { type: 'scan', to: Buffer.from('nonf') });
  t.strictSame((await call(port, 'DELETE', '/v1/kv?prefix=a')).json(), { revision: 7, deleted: 4 });
  t.equal((await lines('')).length, 1);
});

test('the later pages of a scan with a staleness bound wait for the revision of the first', async (t) => {
  const { port, replica } = await serve(t);
  for (const key of ['a', 'b', 'c']) await call(port, 'PUT', `/v1/kv/${key}`, 'x');
  await call(port, 'GET', '/v1/kv?max_staleness_ms=500');
  t.strictSame(
    replica.requests.slice(-2).map(({ bounds }) => bounds),
    [
      { minRevision: 0, maxStalenessMs: 500 },
      { minRevision: 3, maxStalenessMs: null },
    ],
  );
});

test('a scan that fails midway aborts the response instead of returning a short result', async (t) => {
  const { port, replica } = await serve(t);
  for (const key of ['a', 'b', 'c', 'd']) await call(port, 'PUT', `/v1/kv/${key}`, 'x');
  const real = replica.request.bind(replica);
  replica.request = (sink, id, request) => {
    if (request.type === 'scan' && request.from.length > 0) replica.forced = unavailable;
    real(sink, id, request);
  };
  await t.rejects(call(port, 'GET', '/v1/kv'), { code: 'ECONNRESET' });
});

test('a list as one JSON object has the items of all pages, and is not valid JSON if it fails midway', async (t) => {
  const { port, replica } = await serve(t);
  t.strictSame((await call(port, 'GET', '/v1/json/kv')).json(), { revision: 0, items: [] });
  for (let i = 0; i < 5; i += 1) await call(port, 'PUT', `/v1/kv/k${i}`, 'x'.repeat(40_000));
  const lines = await call(port, 'GET', '/v1/kv', undefined, { Accept: 'application/json' });
  t.equal(lines.headers['content-type'], 'application/x-ndjson', 'the Accept header selects nothing');
  const items = lines.body
    .toString()
    .trimEnd()
    .split('\n')
    .map((line): unknown => JSON.parse(line));
  // An HTTP/1.0 response has no framing that would reveal a truncation.
  const unframedBody = async (): Promise<string> => {
    const answer = await raw(port, 'GET /v1/json/kv HTTP/1.0\r\n\r\n').closed;
    return answer.slice(answer.indexOf('\r\n\r\n') + 4);
  };
  t.strictSame((await call(port, 'GET', '/v1/json/kv')).json(), { revision: 5, items });
  t.strictSame(JSON.parse(await unframedBody()), { revision: 5, items });

  const request = replica.request.bind(replica);
  replica.request = (sink, id, asked) => {
    if (asked.type === 'scan' && asked.from.length > 0) replica.forced = unavailable;
    request(sink, id, asked);
    replica.forced = null;
  };
  await t.rejects(call(port, 'GET', '/v1/json/kv'), { code: 'ECONNRESET' });
  const truncated = await unframedBody();
  t.throws(() => JSON.parse(truncated), SyntaxError);
});

test('an HTTP/1.0 client receives the Content-Length of a scan, so it can detect truncation', async (t) => {
  const { port, replica } = await serve(t);
  for (let i = 0; i < 5; i += 1) await call(port, 'PUT', `/v1/kv/k${i}`, 'x'.repeat(400_000));
  const get = async (target: string): Promise<{ told: number; body: string }> => {
    const answer = await raw(port, `GET ${target} HTTP/1.0\r\n\r\n`).closed;
    const end = answer.indexOf('\r\n\r\n') + 4;
    return { told: Number(/Content-Length: (\d+)/.exec(answer)?.[1]), body: answer.slice(end) };
  };
  const lines = (await call(port, 'GET', '/v1/kv')).body.toString();
  t.strictSame(await get('/v1/kv'), { told: lines.length, body: lines });
  const short = (await call(port, 'GET', '/v1/kv?limit=1')).body.toString();
  t.strictSame(await get('/v1/kv?limit=1'), { told: short.length, body: short });
  const request = replica.request.bind(replica);
  let pages = 0;
  replica.request = (sink, id, asked) => {
    if (asked.type === 'scan' && (pages += 1) === 5) replica.forced = unavailable;
    request(sink, id, asked);
  };
  const { told, body } = await get('/v1/kv');
  t.equal(told, lines.length);
  t.ok(body.length > 0 && body.length < told, `${body.length} of ${told} bytes`);
});

test('a client that does not read pauses the scan (backpressure), so memory stays bounded', async (t) => {
  const { port, replica } = await serve(t);
  const value = 'x'.repeat(512 * 1024);
  for (let i = 0; i < 64; i += 1) await call(port, 'PUT', `/v1/kv/${i}`, value);
  const before = replica.requests.length;
  const { socket, closed } = raw(port, 'GET /v1/kv HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n');
  await new Promise((resolve) => socket.once('data', resolve));
  socket.pause();
  await settled(() => replica.requests.length);
  t.ok(replica.requests.length - before < 32, `${replica.requests.length - before} of 32 pages were read`);
  socket.resume();
  t.ok((await closed).length > 32 * 1024 * 1024, 'and it goes on when the client does');
});

/** Waits until the number has not changed for a while. */
async function settled(read: () => number): Promise<void> {
  let last = -1;
  for (let same = 0; same < 20; same += 1) {
    if (read() !== last) same = 0;
    last = read();
    await new Promise((resolve) => setTimeout(resolve, 10));
  }
}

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

test('a write with an HTTP conditional header is rejected, because the condition would be ignored', async (t) => {
  const { port } = await serve(t);
  for (const name of ['If-None-Match', 'If-Match', 'If-Unmodified-Since']) {
    const refused = await call(port, 'PUT', '/v1/kv/a', 'x', { [name]: '*' });
    t.match([refused.status, refused.json()], [400, { code: 'KVD_BAD_REQUEST', message: /if_absent/ }]);
  }
  t.equal((await call(port, 'GET', '/v1/kv/a')).status, 404);
});

test('a request target may be an absolute URL, as sent to a proxy', async (t) => {
  const { port } = await serve(t);
  const request = (target: string): string =>
    `GET ${target} HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n`;
  t.match(await raw(port, request(`http://127.0.0.1:${port}/livez`)).closed, /^HTTP\/1.1 200 /);
  t.match(await raw(port, request('http://kvd')).closed, /^HTTP\/1.1 404 /);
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

test('status, health and metrics', async (t) => {
  const { port, replica, facts } = await serve(t);
  t.match((await call(port, 'GET', '/v1/status')).json(), {
    id: 1,
    address: '127.0.0.1:15000',
    role: 'leader',
    reachable: true,
    version: '1.2.3',
    uptimeMs: 5,
    exposure: '',
    chosenThrough: 7,
    stateHash: '0'.repeat(16),
  });
  t.equal((await call(port, 'GET', '/livez')).status, 200);
  t.equal((await call(port, 'GET', '/readyz?verbose')).status, 200);
  replica.catchingUp = 'it is 2000 slots behind the leader';
  t.match(await call(port, 'GET', '/readyz'), { status: 503 }, 'a rollout has to wait');
  t.match((await call(port, 'GET', '/readyz')).json(), { message: /2000 slots behind/ });
  replica.catchingUp = '';
  replica.ready = false;
  replica.leader = 0;
  const unready = await call(port, 'GET', '/readyz');
  t.equal(unready.status, 503);
  t.strictSame(unready.json(), { code: 'KVD_UNAVAILABLE', message: 'no leader is known' });
  replica.reason = 'this replica lost its disk';
  t.match((await call(port, 'GET', '/readyz')).json(), { message: 'this replica lost its disk' });
  facts.stopping = true;
  t.match((await call(port, 'GET', '/readyz')).json(), { message: 'this replica is stopping' });
  facts.failure = 'the log cannot be written';
  const dead = await call(port, 'GET', '/livez');
  t.equal(dead.status, 503);
  t.match(dead.json(), { code: 'KVD_STORAGE', message: 'the log cannot be written' });
  await call(port, 'GET', '/v1/kv/absent');
  replica.forced = unavailable;
  await call(port, 'PUT', '/v1/kv/a', '1');
  const page = await call(port, 'GET', '/metrics');
  t.match(page.headers['content-type'], /^text\/plain; version=0.0.4/);
  const text = page.body.toString();
  for (const line of [
    /^kvd_request_seconds_count\{replica="1",type="get",result="ok"\} 1$/m,
    /^kvd_request_seconds_bucket\{le="\+Inf",replica="1",type="get",result="ok"\} 1$/m,
    /^kvd_request_seconds_count\{replica="1",type="mutate",result="refused"\} 1$/m,
    /^# TYPE kvd_request_seconds histogram$/m,
    /^kvd_role\{role="leader",replica="1"\} 1$/m,
    /^kvd_chosen_through_slot\{replica="1"\} 7$/m,
    /^kvd_client_bytes_total\{direction="out",replica="1"\} 5$/m,
    /^kvd_peer_frames_total\{peer="2",direction="in",replica="1"\} 6$/m,
    /^kvd_peer_messages_total\{peer="2",direction="in",replica="1"\} 66$/m,
    /^kvd_peer_messages_total\{peer="2",direction="out",replica="1"\} 77$/m,
    /^kvd_event_loop_lag_seconds_bucket\{le="0.05",replica="1"\} 0$/m,
    /^kvd_replica_slow_seconds\{replica="1"\} 0$/m,
    /^kvd_peer_dropped_total\{peer="2",reason="full",replica="1"\} 9$/m,
    /^kvd_disk_free_bytes\{replica="1"\} 5$/m,
    /^kvd_disk_total_bytes\{replica="1"\} 9$/m,
    /^kvd_disk_reserve_used\{replica="1"\} 0$/m,
    /^kvd_data_bytes\{replica="1"\} 3$/m,
    /^kvd_keys\{replica="1"\} 4$/m,
    /^kvd_clock_offset_seconds\{replica="1"\} 1.5$/m,
    /^kvd_http_requests_active\{replica="1"\} 1$/m,
    /^kvd_ready\{replica="1"\} 0$/m,
    /^process_resident_memory_bytes\{replica="1"\} \d+$/m,
    /^nodejs_eventloop_lag_p99_seconds\{replica="1"\} [\d.e-]+$/m,
  ]) {
    t.match(text, line);
  }
});

test('chaos settings can be read and changed at run time', async (t) => {
  const { port, replica } = await serve(t);
  const off = { failRate: 0, intervalMs: 1_000, downMs: 1_000, roles: ['acceptor'], down: [] };
  t.strictSame((await call(port, 'GET', '/v1/chaos')).json(), off);
  const set = await call(port, 'PUT', '/v1/chaos', '{"downMs":5,"roles":["learner","learner","proposer"]}');
  t.strictSame(set.json(), { ...off, downMs: 5, roles: ['learner', 'proposer'] });
  replica.down.add('learner');
  t.match((await call(port, 'GET', '/v1/chaos')).json(), { downMs: 5, down: ['learner'] });
  const refused: readonly (readonly [string, RegExp])[] = [
    ['{"failRate":1.5}', /^failRate: .*from 0 to 1/],
    ['{"roles":[]}', /^roles/],
    ['{"roles":["leader"]}', /^roles\[0\]: must be one of/],
    ['{"rate":1}', /^rate: .*one of: failRate, intervalMs, downMs, roles/],
    ['{"__proto__":{"failRate":1}}', /./],
    ['7', /^the body: /],
    ['{', /not JSON/],
  ];
  for (const [body, message] of refused) {
    const reply = await call(port, 'PUT', '/v1/chaos', body);
    t.equal(reply.status, 400, body);
    t.match(reply.json(), { code: 'KVD_BAD_REQUEST', message });
  }
  t.equal((await call(port, 'PUT', '/v1/chaos', ' '.repeat(70_000))).status, 413);
  t.equal((await call(port, 'POST', '/v1/chaos/campaign')).status, 200);
  t.strictSame(replica.calls, ['campaign']);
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
