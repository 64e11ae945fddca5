/** The routes of the HTTP API on a fake replica: keys, scans, errors, status and metrics. */
import { test } from 'tap';
import { unavailable } from './fake-replica.js';
import { call } from './http-call.js';
import { serve } from './serve.js';
import { raw, settled } from './raw-http.js';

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
