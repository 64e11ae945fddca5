/** Tests the requests that clients of etcd's JSON gateway send, by POST and by WebSocket, against a real replica. */
import { on, once } from 'node:events';
import { request as requestHttp } from 'node:http';
import type { Socket } from 'node:net';
import { freePorts } from '@kvd/processes';
import { type Test, test } from 'tap';
import { WebSocket } from 'ws';
import { startCluster } from '../../../../test/support/cluster.js';
import { until } from '../../../../test/support/kvd-process.js';
import { parseExactJson } from '../src/server/lossless-json.js';
import { getText, issueToken, postJson, send } from './http-client.js';

/** A WebSocket with a queue of its received, unread messages. */
class Talk {
  readonly socket: WebSocket;
  readonly #messages: AsyncIterator<unknown[]>;

  constructor(t: Test, url: string, protocols: string[] = [], headers: Record<string, string> = {}) {
    this.socket = new WebSocket(url, protocols, { headers });
    t.teardown(() => this.socket.terminate());
    this.#messages = on(this.socket, 'message', { close: ['close'] })[Symbol.asyncIterator]();
  }

  async send(message: object | string): Promise<void> {
    if (this.socket.readyState === WebSocket.CONNECTING) await once(this.socket, 'open');
    this.socket.send(typeof message === 'string' ? message : JSON.stringify(message));
  }

  async next(): Promise<unknown> {
    const { value, done } = await this.#messages.next();
    return done === true ? 'closed' : JSON.parse(String((value as readonly Buffer[])[0]));
  }
}

/** Returns the status and body with which the handshake was rejected. */
async function refusalOf({ socket }: Talk): Promise<readonly [number | undefined, unknown]> {
  const [, response] = (await once(socket, 'unexpected-response')) as [
    unknown,
    AsyncIterable<Buffer> & { statusCode?: number },
  ];
  const parts: Buffer[] = [];
  for await (const part of response) parts.push(part);
  return [response.statusCode, JSON.parse(Buffer.concat(parts).toString())];
}

function lines(log: string, what: string): string[] {
  return log.split('\n').filter((line) => line.includes(what));
}

const base64 = (text: string): string => Buffer.from(text).toString('base64');

test('clients of the JSON gateway are served as by etcd', async (t) => {
  const [etcdPort = 0] = await freePorts(1);
  const cluster = await startCluster({ replicas: 1, flags: ['--etcd', `127.0.0.1:${etcdPort}`] });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const address = `127.0.0.1:${etcdPort}`;
  const post = (path: string, body: object | string): Promise<unknown> =>
    postJson(`http://${address}${path}`, body);

  await t.test('a watch over WebSocket uses one text frame per message', async (t) => {
    const talk = new Talk(t, `ws://${address}/v3/watch`);
    // Some clients end each text frame with a newline.
    await talk.send(`${JSON.stringify({ create_request: { key: base64('a') } })}\n`);
    t.match(await talk.next(), { result: { created: true } });
    await talk.send({ create_request: { key: base64('b'), watch_id: '7' } });
    t.match(await talk.next(), { result: { created: true, watch_id: '7' } });
    await kv.put('a', '1');
    t.match(await talk.next(), { result: { events: [{ kv: { value: base64('1') } }] } });
    await kv.put('b', '2');
    t.match(await talk.next(), { result: { watch_id: '7', events: [{ kv: { value: base64('2') } }] } });
    await talk.send({ cancel_request: { watch_id: '7' } });
    t.match(await talk.next(), { result: { canceled: true, watch_id: '7' } });
    await talk.send('{"create_request"');
    t.match(await talk.next(), { error: { grpc_code: 3, http_code: 400, message: /not JSON/ } });
    t.equal(await talk.next(), 'closed');
  });

  await t.test('lease keep-alives and election observation work over WebSocket', async (t) => {
    const { ID } = (await post('/v3/lease/grant', { TTL: 60 })) as { readonly ID: string };
    const renewal = new Talk(t, `ws://${address}/v3/lease/keepalive`);
    for (let i = 0; i < 2; i += 1) {
      await renewal.send({ ID });
      t.match(await renewal.next(), { result: { ID, TTL: '60' } });
    }
    const name = base64('election');
    const observer = new Talk(t, `ws://${address}/v3/election/observe`);
    await observer.send({ name });
    const { leader } = (await post('/v3/election/campaign', { name, lease: ID, value: base64('x') })) as {
      readonly leader: object;
    };
    t.match(await observer.next(), { result: { kv: { value: base64('x') } } });
    await post('/v3/election/proclaim', { leader, value: base64('y') });
    t.match(await observer.next(), { result: { kv: { value: base64('y') } } });
  });

  await t.test('a rejected WebSocket handshake gets a descriptive error', async (t) => {
    const origin = { Origin: 'http://elsewhere.example' };
    const page = new Talk(t, `ws://${address}/v3/watch`, [], origin);
    t.match(await refusalOf(page), [403, { code: 7, message: /may not use this replica/ }]);
    t.match(await refusalOf(new Talk(t, `ws://${address}/v3/kv/put`)), [
      501,
      { message: /accepts only POST/ },
    ]);
    t.match(await refusalOf(new Talk(t, `ws://${address}/v3/nothing`)), [404, { code: 5 }]);
  });

  await t.test('a request that offers an upgrade to HTTP/2 gets a response', async (t) => {
    const headers = { Connection: 'Upgrade, HTTP2-Settings', Upgrade: 'h2c', 'HTTP2-Settings': 'AAMAAABk' };
    const asked = requestHttp({ port: etcdPort, path: '/v3/kv/put', method: 'POST', headers });
    asked.end(JSON.stringify({ key: base64('h2c'), value: base64('x') }));
    const [response] = (await once(asked, 'response')) as [{ statusCode?: number; resume(): void }];
    response.resume();
    t.equal(response.statusCode, 200);
    t.equal((await kv.get('h2c'))?.text(), 'x');
  });

  await t.test('the /v3beta paths of older clients are aliases of /v3', async (t) => {
    t.match(await post('/v3beta/kv/put', { key: base64('old'), value: base64('x') }), { header: {} });
    t.equal((await kv.get('old'))?.text(), 'x');
    const talk = new Talk(t, `ws://${address}/v3beta/watch`);
    await talk.send({ create_request: { key: base64('old') } });
    t.match(await talk.next(), { result: { created: true } });
    t.match(await post('/v3alpha/kv/put', { key: base64('old') }), { code: 5 });
  });

  await t.test('a lease ID may be a JSON number', async (t) => {
    const ID = '7587818290816322434';
    t.match(await post('/v3/lease/grant', `{"TTL":60,"ID":${ID}}`), { ID, TTL: '60' });
    t.match(await post('/v3/lease/keepalive', `{"ID":${ID}}`), { result: { ID, TTL: '60' } });
    const put = `{"key":"${base64('leased')}","value":"${base64('x')}","lease": ${ID}}`;
    t.match(await post('/v3/kv/txn', `{"success":[{"requestPut":${put}}]}`), { succeeded: true });
    t.match(await post('/v3/kv/range', { key: base64('leased') }), { kvs: [{ lease: ID }] });
    t.match(await post('/v3/lease/revoke', `{"ID":${ID}}`), { header: {} });
    t.match(await post('/v3/kv/put', `{"key":${ID}}`), { message: 'key must be a base64 string' });
  });

  await t.test('base64 is accepted in the same forms as in Go', async (t) => {
    const value = Buffer.from(Array.from({ length: 190 }, (_, i) => (i * 67) % 256));
    const lines = (text: string, end: string): string => text.replace(/.{76}/g, `$&${end}`) + end;
    const forms = {
      lines: lines(value.toString('base64'), '\n'),
      'lines of Windows': lines(value.toString('base64'), '\r\n'),
      'the alphabet of URLs': value.toString('base64url'),
      'no padding': value.toString('base64').replace(/=+$/, ''),
    };
    for (const [form, text] of Object.entries(forms)) {
      t.match(await post('/v3/kv/put', { key: base64(form), value: text }), { header: {} }, form);
      t.same((await kv.get(form))?.value, value, form);
    }
  });

  await t.test(
    'proclaim is rejected for a candidate that is not the leader, and resign has no effect',
    async (t) => {
      const [name, key] = [base64('nobody'), base64('nobody/1')];
      const { ID: lease } = (await post('/v3/lease/grant', { TTL: 60 })) as { readonly ID: string };
      for (const rev of ['0', '1', '2']) {
        const leader = { name, key, rev, lease };
        const refused = { code: 2, message: 'election: not leader' };
        t.match(await post('/v3/election/proclaim', { leader, value: base64('x') }), refused, rev);
        t.match(await post('/v3/election/resign', { leader }), { header: {} }, rev);
      }
      t.equal(await kv.get('nobody/1'), undefined);
    },
  );

  await t.test(
    'a watch below the compaction revision can resume at the revision that it is given',
    async (t) => {
      const key = base64('compacted');
      let last = '';
      for (const value of ['1', '2', '3']) {
        const { header } = (await post('/v3/kv/put', { key, value: base64(value) })) as {
          readonly header: { readonly revision: string };
        };
        if (value === '2') last = header.revision;
      }
      await post('/v3/kv/compaction', { revision: last });
      const talk = new Talk(t, `ws://${address}/v3/watch`);
      await talk.send({ create_request: { key, start_revision: '2' } });
      t.match(await talk.next(), { result: { created: true } });
      t.match(await talk.next(), { result: { canceled: true, compact_revision: last } });
      await talk.send({ create_request: { key, start_revision: last } });
      t.match(await talk.next(), { result: { created: true } });
      t.match(await talk.next(), { result: { events: [{ kv: { value: base64('2') } }] } });
      t.match(await talk.next(), { result: { events: [{ kv: { value: base64('3') } }] } });
    },
  );

  await t.test('a WebSocket can present its token as a subprotocol, as browsers must', async (t) => {
    const token = await issueToken(cluster.address(1), 'enable', { name: 'admin' });
    const watch = { create_request: { key: base64('a') } };
    const known = new Talk(t, `ws://${address}/v3/watch`, ['Bearer', token]);
    await known.send(watch);
    t.match(await known.next(), { result: { created: true, canceled: undefined } });
    const refused = { message: /user name is empty/ };
    t.match(await refusalOf(new Talk(t, `ws://${address}/v3/watch`)), [400, refused]);

    for (const path of ['/v3/maintenance/alarm', '/v3/auth/user/list', '/v3/maintenance/status'])
      t.match(await post(path, {}), refused, `strangers are not told ${path}`);
    const metrics = `http://${address}/metrics`;
    t.match(JSON.parse(await getText(metrics)), refused);
    t.equal((await send(metrics, undefined, { authorization: `Bearer ${token}` })).resume().statusCode, 200);
    t.match(await post('/v3/auth/authenticate', { name: 'admin', password: token }), { token });

    const logged = (what: string): Promise<void> =>
      until(() => lines(cluster.log(1), 'request-refused').some((line) => line.includes(what)), what);
    // Rejections of unauthenticated clients are logged at most once per second.
    await until(async () => {
      t.match(await post('/v3/auth/user/list', {}), refused);
      return lines(cluster.log(1), 'the request has no valid one').length > 0;
    }, 'a call without a token to be logged');
    await until(async () => {
      const answer = await post('/v3/auth/authenticate', { name: 'admin', password: 'guessed' });
      t.match(answer, { message: /authentication failed/ });
      return lines(cluster.log(1), 'no token has the name \\"admin').length > 0;
    }, 'a wrong password to be logged');
    const ben = await issueToken(cluster.address(1), 'create', { name: 'ben', read: ['b'] }, token);
    const curious = new Talk(t, `ws://${address}/v3/watch`, ['Bearer', ben]);
    await curious.send(watch);
    t.match(await curious.next(), { result: { canceled: true } });
    await logged('the token ben may not read');
    const eve = await issueToken(cluster.address(1), 'create', { name: 'eve', read: ['e'] }, token);
    for (const secret of [ben, eve])
      await fetch(`http://${address}/v3/kv/deleterange`, {
        method: 'POST',
        headers: { authorization: secret },
        body: JSON.stringify({ key: base64('a') }),
      }).then((response) => response.text());
    await logged('the token eve');
    const refusedTokens = lines(cluster.log(1), 'request-refused').flatMap(
      (line) => /\bby\W+(ben|eve)/.exec(line)?.[1] ?? [],
    );
    t.same(refusedTokens, ['ben', 'ben', 'eve'], 'each refusal names its token, and hides none of another');
    const headers = { authorization: `Bearer ${ben}` };
    const range = await send(`http://${address}/v3/kv/range`, { key: base64('c') }, headers);
    t.equal(range.resume().statusCode, 403);
    await logged('may not read \\"c\\"');
  });

  await t.test('an aborted upload is not logged as an error', async (t) => {
    const asked = requestHttp({ port: etcdPort, path: '/v3/auth/authenticate', method: 'POST' });
    asked.on('error', () => undefined);
    asked.setHeader('Content-Length', 1_000);
    asked.write('{');
    const [socket] = (await once(asked, 'socket')) as [Socket];
    if (socket.connecting) await once(socket, 'connect');
    await new Promise<void>((resolve) => asked.write(' ', () => resolve()));
    await post('/v3/kv/range', {});
    asked.destroy();
    // By the time the replica has exited, it has noticed that the client disconnected.
    const log = cluster.log(1);
    await cluster.stop(1);
    t.strictSame(lines(cluster.log(1), '"level":"error"'), lines(log, '"level":"error"'));
    t.notMatch(cluster.log(1), /etcd-request-failed/);
  });
});

test('64-bit integers are parsed exactly, and strings are left unchanged', (t) => {
  const text = String.raw`{"a":[7587818290816322434, -7587818290816322434,1.5e3,5],"b":"1:7587818290816322434 \" ,7587818290816322434"}`;
  t.strictSame(parseExactJson(text), {
    a: [7587818290816322434n, -7587818290816322434n, 1500, 5],
    b: '1:7587818290816322434 " ,7587818290816322434',
  });
  for (const bad of ['{"a":7587818290816322434', '[01234567890123456789]', '7587818290816322434x'])
    t.throws(() => parseExactJson(bad), SyntaxError, bad);
  t.end();
});
