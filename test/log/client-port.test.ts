/** What the option `clients` adds to a replica's port: HTTP, `kvctl log`, who may connect, and what bad input does. */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { dialWebSocket } from '@kvd/socket';
import { test } from 'tap';
import {
  type ClientResponse,
  decodeOutcome,
  encodeClientRequest,
} from '../../packages/common/protocol/src/machine.js';
import { TestAuthority } from '../security/support/certificates.js';
import { jsonLines, kvctlBin, runProgram } from '../support/cluster.js';
import { call } from './support/admin.js';
import { ClientLogs, post } from './support/client-logs.js';
import { rawClient } from './support/raw-client.js';

test('commands, queries and entries work over HTTP at a follower', async (t) => {
  const logs = new ClientLogs(t);
  const [leader, log] = await logs.openCluster();
  const key = { 'Idempotency-Key': Buffer.from('é').toString('latin1') };
  t.strictSame(await post(log, 'commands', '"a"', key), { status: 200, result: 1 });
  t.equal(await leader.submit('a', { id: 'é' }), 1);
  t.match(await post(log, 'commands', '"b"', key), { status: 409, code: 'KVD_IDEMPOTENCY_CONFLICT' });
  t.strictSame(await post(log, 'commands', '{"reject":{"missing":5,"code":"FUNDS"}}'), {
    status: 409,
    code: 'KVD_REJECTED',
    message: 'not allowed',
    missing: 5,
    rejectionCode: 'FUNDS',
  });
  t.strictSame(await post(log, 'commands', '"bad"'), {
    status: 400,
    code: 'KVD_BAD_REQUEST',
    message: 'a bad command',
  });
  for (const body of [
    '',
    '{',
    '9007199254740993',
    '1e999',
    '{"__proto__":1}',
    `${'['.repeat(9_999)}${']'.repeat(9_999)}`,
    Uint8Array.of(34, 255, 34),
  ])
    t.match(await post(log, 'commands', body), { status: 400 }, String(body).slice(0, 20));
  t.match(await post(log, 'commands', `"${'x'.repeat(2 ** 20)}"`), { status: 413 });
  t.strictSame(await post(log, 'queries/count'), { status: 200, index: 2, result: 1 });
  t.strictSame(await post(log, 'queries/echo', '{"a":1}'), { status: 200, index: 2, result: { a: 1 } });
  t.strictSame(await post(log, 'queries/rejects'), {
    status: 409,
    code: 'KVD_REJECTED',
    message: 'closed',
    until: 5,
  });
  t.match(await post(log, 'queries/other'), { status: 404, code: 'KVD_NOT_FOUND' });
  t.match(await post(log, 'queries/map'), { status: 400 });
  t.match(await post(log, 'entries'), { status: 405 });
  t.match(await post(log, 'command', '1'), { status: 404, code: 'KVD_NOT_FOUND', message: /log\/commands/ });
  t.match(await post(log, 'commands', 'false'), { status: 400, message: /check has refused/ });

  await leader.submit({ bytes: Buffer.from('hi'), big: 5n });
  const events = await fetch(`http://${log.address}/v1/log/entries?from=1&follow=false`, {
    headers: { 'Last-Event-ID': '2' },
  });
  t.equal(events.headers.get('content-type'), 'text/event-stream');
  t.match(
    await events.text(),
    /^(: keep-alive\n\n)?id: 3\ndata: \{"index":3,.*"command":\{"bytes":"aGk=","big":"5"\},"rejected":false\}\n\n/,
  );
});

test('a stream of entries ends when its replica has lost the quorum', async (t) => {
  const logs = new ClientLogs(t);
  const [first, second, log] = await logs.openCluster();
  const events = await fetch(`http://${log.address}/v1/log/entries`);
  await Promise.all([first.close(), second.close()]);
  t.match(await events.text(), /event: ended\ndata: \{"code":"KVD_UNAVAILABLE"/);
});

test('kvctl log submits, queries and reads', async (t) => {
  const log = await new ClientLogs(t).openOne();
  const kvctl = (...args: string[]) =>
    runProgram(kvctlBin, ['log', ...args, `--endpoints=${log.address}`, '--timeout=60000']);
  t.match(await kvctl('submit', '{"echo":{"a":1}}', '--id', 'first'), { code: 0, stdout: '{"a":1}\n' });
  t.match(await kvctl('submit', '{"reject":{"missing":5,"code":"FUNDS"}}', '--output=json'), {
    code: 1,
    stderr: /"not allowed","missing":5,"rejectionCode":"FUNDS"/,
  });
  t.match(await kvctl('submit', '{'), { code: 2, stderr: /not valid JSON/ });
  t.strictSame(jsonLines(await kvctl('query', 'echo', '[1]', '--output=json')), [{ result: [1] }]);
  t.match(
    jsonLines(await kvctl('entries', '--from', '1', '--to-end', '--unknown-outcomes', '--output=json')),
    [
      { index: 1, id: 'first', command: { echo: { a: 1 } }, rejected: false },
      { index: 2, rejected: true },
    ],
  );
});

test('web pages are refused, and without the option the routes do not exist', async (t) => {
  const logs = new ClientLogs(t);
  const log = await logs.openOne();
  for (const headers of [
    { origin: 'http://page.example' },
    { 'sec-fetch-site': 'cross-site' },
    { host: 'page.example' },
  ])
    t.equal((await call(log, '/v1/log/commands', { method: 'POST', body: '1', headers })).status, 403);
  const forwarded = { 'x-forwarded-for': '192.0.2.1' };
  t.match(await post(log, 'commands', '1', forwarded), { status: 401 }, 'a proxy is not local');
  const page = dialWebSocket(log.address ?? '', '/log/client', { origin: 'http://page.example' }, null);
  t.match(await once(page, 'error'), [{ message: /403/ }]);
  t.equal((await log.status()).index, 0);
  t.match(await post(await logs.openOne({ clients: undefined, admin: true }, '2'), 'commands', '1'), {
    status: 404,
  });
});

test("a client's certificate gives it its name, and none of a replica's rights", async (t) => {
  const logs = new ClientLogs(t);
  const authority = new TestAuthority(logs.path('ours'));
  const { cert: tlsCert, key: tlsKey } = authority.issue({ name: 'replica', hosts: ['127.0.0.1'] });
  const log = await logs.openOne({
    tlsCert,
    tlsKey,
    tlsCa: authority.ca,
    tlsClientNames: 'shop,blind',
    admin: true,
  });
  const { ca } = authority;
  const as = ({ cert, key }: { cert: string; key: string }) => logs.connect(log, { tls: { ca, cert, key } });
  const shop = authority.issue({ name: 'shop' });
  t.equal(await (await as(shop)).query('caller'), 'shop');
  await t.rejects((await as(authority.issue({ name: 'blind' }))).entries().next(), { code: 'KVD_FORBIDDEN' });
  await t.rejects(logs.connect(log, { tls: { ca } }), { code: 'KVD_UNAUTHENTICATED' });
  await t.rejects(as(new TestAuthority(logs.path('other'), 'other').issue({ name: 'shop' })), {
    code: 'KVD_UNAUTHENTICATED',
  });
  await t.rejects(logs.connect(log), { code: 'KVD_BAD_REQUEST', message: /only TLS/ });
  const pems = { ca: readFileSync(ca), cert: readFileSync(shop.cert), key: readFileSync(shop.key) };
  t.match(await call(log, '/v1/log/queries/caller', { ...pems, method: 'POST' }), {
    status: 200,
    text: /"shop"/,
  });
  t.equal((await call(log, '/v1/log/queries/caller', { ca: pems.ca, method: 'POST' })).status, 401);
  await t.rejects(as(authority.issue({ name: 'web', hosts: ['web.example'] })), {
    code: 'KVD_UNAUTHENTICATED',
    message: /tlsClientNames/,
  });
  for (const path of ['/v1/snapshot', '/v1/members', '/v1/log?from=1'])
    t.equal((await call(log, path, pems)).status, 401, path);
});

test('bytes that are no command never enter the log, and a malformed frame closes only its connection', async (t) => {
  const logs = new ClientLogs(t);
  const log = await logs.openOne({ clients: { check: () => true } });
  const client = await logs.connect(log);
  const { ws, request } = await rawClient(log);
  const key = 'a'.repeat(32);
  const { number } = (await request({ type: 'open-session', key })) as ClientResponse<'session'>;
  const batch = { type: 'submit', key, number, after: 0, acknowledged: 0, isRetry: false } as const;
  const texts = ['', '{', '{"__proto__":1}', `${'['.repeat(50_000)}${']'.repeat(50_000)}`];
  const packed = ['c1', 'c4ff', 'dd01ffffff'.repeat(1_000), `${'91'.repeat(50_000)}c0`, '81c0c0', 'c0c0'];
  const bad = [...texts.map((text) => Buffer.from(text)), ...packed.map((hex) => Buffer.from(hex, 'hex'))];
  const calls = bad.map((bytes, at) => ({ sequence: at + 1, id: '', bytes }));
  const { outcomes } = (await request({ ...batch, calls })) as ClientResponse<'outcomes'>;
  t.match(
    outcomes.map(decodeOutcome),
    bad.map(() => ({ code: 'KVD_BAD_REQUEST' })),
  );
  const otherKey = await request({ ...batch, key: 'b'.repeat(32), calls: [] });
  t.match(otherKey, { code: 'KVD_SESSION_EXPIRED' }, 'the number alone opens no session');
  ws.close();

  const one = { id: '', bytes: Buffer.from('1') };
  const descending = encodeClientRequest(1, {
    ...batch,
    calls: [
      { ...one, sequence: 2 },
      { ...one, sequence: 1 },
    ],
  });
  const beyondWindow = encodeClientRequest(1, { ...batch, calls: [{ ...one, sequence: 5_000 }] });
  for (const frame of [
    descending,
    beyondWindow,
    descending.subarray(0, 9),
    'text',
    Buffer.alloc(3 * 2 ** 20),
  ]) {
    const raw = await rawClient(log);
    raw.ws.on('error', () => undefined).send(frame);
    await new Promise((resolve) => raw.ws.once('close', resolve));
  }
  t.equal(await client.submit('good'), 1);
});

test('a result has a JSON form for every value that a command may hold', async (t) => {
  const value = {
    list: [Buffer.from('hi'), { bytes: Uint8Array.of(0, 1, 2).subarray(1) }, undefined],
    at: new Date(5),
    big: 5n,
    nan: Number.NaN,
  };
  const queries = { value: () => value, buffer: () => Buffer.from('hi') };
  const log = await new ClientLogs(t).openOne({ clients: { check: () => true, queries } });
  const result = {
    list: ['aGk=', { bytes: 'AQI=' }, null],
    at: '1970-01-01T00:00:00.005Z',
    big: '5',
    nan: 'NaN',
  };
  t.strictSame(await post(log, 'queries/value'), { status: 200, index: 0, result });
  t.equal(value.big, 5n, 'the state is not changed');
  t.match(await post(log, 'queries/buffer'), { result: 'aGk=' });
});

test('a connection that holds too much is refused at once, and others are still served', async (t) => {
  const logs = new ClientLogs(t);
  const never = new Promise(() => undefined);
  const log = await logs.openOne({ clients: { check: () => true, queries: { never: () => never } } });
  const args = Buffer.from(`"${'x'.repeat(1_000_000)}"`);
  for (let connections = 0; connections < 7; connections += 1) {
    const { ws, request } = await rawClient(log);
    t.teardown(() => ws.terminate());
    const queries = Array.from({ length: 9 }, () => request({ type: 'query', name: 'never', args }));
    t.match(await Promise.race(queries), { code: 'KVD_OVERLOADED', outcome: 'not-done' });
  }
  t.equal(await (await logs.connect(log)).submit('good'), 1);
  t.match(await post(log, 'commands', '"good"'), { result: 2 });
});
