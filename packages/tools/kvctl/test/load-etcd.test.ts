/**
 * Tests `kvctl load --from` against a real replica. A small server replays etcd 3.7.4: fixtures/etcd.jsonl holds the
 * requests and responses recorded at its JSON gateway when it had 70 keys app/00 to app/69, keys with binary data, and
 * two keys under a one-hour lease, of which two minutes had elapsed. Ranges are answered from the recorded keys.
 */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import type { IncomingMessage, RequestListener, ServerResponse } from 'node:http';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { json } from 'node:stream/consumers';
import { freePorts } from '@kvd/processes';
import t, { type Test } from 'tap';
import { TestAuthority } from '../../../../test/security/support/certificates.js';
import { startDaemonCluster } from '../../../../test/support/daemon-cluster.js';
import { runCli } from '../src/cli/run-cli.js';
import { Context } from '../src/context.js';
import { exitCodeOf } from '../src/errors.js';
import { Output } from '../src/io/output.js';
import { serve } from './serve.js';

interface Recorded {
  readonly path: string;
  readonly body: object;
  readonly status: number;
  readonly answer: object;
}

const RECORDED = readFileSync(path.join(import.meta.dirname, 'fixtures/etcd.jsonl'), 'utf8')
  .trim()
  .split('\n')
  .map((line) => JSON.parse(line) as Recorded);
const USER_TOKEN = 'recorded.7';

interface RangeRequest {
  readonly key: string;
  readonly range_end: string;
  readonly limit?: string;
  readonly keys_only?: boolean;
}

const bytesOf = (base64: string): Buffer => Buffer.from(base64, 'base64');
const WHOLE_RANGE = RECORDED.filter(({ body }) => (body as RangeRequest).range_end === 'AA==').map(
  ({ answer }) => answer as { readonly header: object; readonly kvs: readonly { readonly key: string }[] },
);

function rangeOf(
  { key: from, range_end: to, limit, keys_only }: RangeRequest,
  all = WHOLE_RANGE.flatMap(({ kvs }) => kvs),
): { readonly header: unknown; readonly kvs: readonly object[]; readonly count: string } {
  const inRange = all.filter(
    ({ key }) =>
      bytesOf(key).compare(bytesOf(from)) >= 0 && (to === 'AA==' || bytesOf(key).compare(bytesOf(to)) < 0),
  );
  const kvs = inRange
    .slice(0, Number(limit ?? inRange.length))
    .map((kv) => (keys_only ? { ...kv, value: undefined } : kv));
  return { header: WHOLE_RANGE[0]?.header, kvs, count: String(inRange.length) };
}

/** Replays the recorded responses. The path of each request is appended to `asked`. */
function etcd({
  needsUser = false,
  change = (text: string) => text,
  asked = [] as string[],
} = {}): RequestListener {
  return (request, response) =>
    void answer(request, response).catch((error: unknown) => response.destroy(error as Error));

  async function answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const chunks: Buffer[] = [];
    for await (const chunk of request) chunks.push(chunk as Buffer);
    const body = Buffer.concat(chunks).toString();
    const url = request.url ?? '';
    asked.push(url);
    const isKnown =
      !needsUser || url === '/v3/auth/authenticate' || request.headers.authorization === USER_TOKEN;
    if (isKnown && url === '/v3/kv/range') {
      response.end(change(JSON.stringify(rangeOf(JSON.parse(body) as RangeRequest))));
      return;
    }
    const found = RECORDED.find((each) =>
      isKnown
        ? each.path === url && JSON.stringify(each.body) === body
        : JSON.stringify(each.answer).includes('user name is empty'),
    );
    response.writeHead(found?.status ?? 500, { 'content-type': 'application/json' });
    response.end(change(JSON.stringify(found?.answer ?? { message: `not recorded: ${url} ${body}` })));
  }
}

const cluster = await startDaemonCluster(t, { replicas: 1 });
const kv = await cluster.connect();
t.teardown(() => kv.close());

/** Runs `kvctl load` in this process. */
async function load(args: readonly string[]) {
  let [stdout, stderr, code] = ['', '', 0];
  const sink = (write: (text: string) => void) =>
    ({
      write: (chunk: string | Uint8Array) => write(Buffer.from(chunk).toString()),
    }) as unknown as NodeJS.WriteStream;
  const out = sink((text) => (stdout += text));
  const notes = sink((text) => (stderr += text));
  try {
    code = await runCli(
      ['load', ...args, '-o', 'json', '--endpoints', cluster.address(1)],
      (given) => new Context(given, undefined, new Output(given.output, out, notes)),
    );
  } catch (error) {
    code = exitCodeOf(error);
    stderr += (error as Error).message;
  }
  return {
    code,
    stderr,
    told: stdout === '' ? {} : (JSON.parse(stdout) as Readonly<Record<string, unknown>>),
  };
}

async function serveTls(
  t: Test,
  listener: RequestListener,
): Promise<{ readonly url: string; readonly ca: string }> {
  const authority = new TestAuthority(path.join(t.testdir(), 'tls'));
  const { cert, key } = authority.issue({ name: 'etcd', hosts: ['127.0.0.1'] });
  const server = createServer({ cert: readFileSync(cert), key: readFileSync(key) }, listener).listen(
    0,
    '127.0.0.1',
  );
  await once(server, 'listening');
  t.teardown(() => {
    server.closeAllConnections();
    server.close();
  });
  return { url: `https://127.0.0.1:${(server.address() as AddressInfo).port}`, ca: authority.ca };
}

t.test(
  'all keys are migrated with their leases and remaining TTLs, and a second run copies only what differs',
  async (t) => {
    const from = `http://${await serve(t, etcd())}`;
    const first = await load(['--from', from]);
    t.match(
      first,
      { code: 0, told: { keys: 74, moved: 74, leases: 1, different: 0, onlyHere: 0 } },
      first.stderr,
    );
    t.equal((await kv.get('app/42'))?.text(), 'value 42');
    t.equal((await kv.get(Buffer.of(0xff, 0)))?.text(), 'bytes');
    t.equal((await kv.get('empty'))?.value.length, 0);
    const { lease = 0 } = (await kv.get('session/a')) ?? {};
    const status = await kv.lease.show(lease);
    t.match(status, { ttlMs: 3_600_000 });
    t.ok((status?.remainingMs ?? 0) <= 3_473_000, `${status?.remainingMs} ms left`);
    t.equal(status?.keys.length, 2);

    await kv.put('app/42', 'changed since');
    await kv.delete('app/43');
    t.match(await load(['--from', from]), { code: 0, told: { keys: 74, moved: 2, leases: 0, different: 0 } });
  },
);

t.test(
  'a single prefix can be migrated; keys that exist only in kvd are kept unless --delete is given',
  async (t) => {
    const from = `http://${await serve(t, etcd())}`;
    await kv.put('app/more', '1');
    await kv.put('other', '1');
    const args = ['--from', from, '--prefix', 'app/'];
    const kept = await load(args);
    t.match(kept, { code: 0, stderr: /only in kvd: 1 key \(app\/more\)/, told: { keys: 70, onlyHere: 1 } });
    t.match(await load([...args, '--delete']), { code: 0, told: { deleted: 1, onlyHere: 0 } });
    t.equal(await kv.get('app/more'), undefined);
    t.ok(await kv.get('other'));
  },
);

t.test('migration works over TLS with user authentication', async (t) => {
  const { url, ca } = await serveTls(t, etcd({ needsUser: true }));
  const env = { ...process.env, KVCTL_FROM_PASSWORD: 'secret' };
  t.intercept(process, 'env', { value: env });
  const args = ['--from', url, '--from-ca', ca, '--prefix', 'app/'];
  t.match(await load([...args, '--from-user', 'root']), { code: 0, told: { keys: 70 } });
  env.KVCTL_FROM_PASSWORD = 'wrong';
  t.match(await load([...args, '--from-user', 'root']), { code: 4, stderr: /authentication failed/ });
  t.match(await load(args), { code: 4, stderr: /user name is empty/ });
  t.match(await load(['--from', url]), {
    code: 3,
    stderr: /certificate.*: specify its CA file with --from-ca/,
  });
  // The server does not request a client certificate, so any certificate will do here.
  const wrong = await load([...args, '--from-cert', ca, '--from-key', '/does/not/exist']);
  t.match(wrong, { code: 2, stderr: /--from-key: \/does\/not\/exist/ });
});

t.test('the login is repeated when etcd no longer accepts its token', async (t) => {
  const asked: string[] = [];
  const recorded = etcd({ needsUser: true, asked });
  let requests = 0;
  const address = await serve(t, (request, response) => {
    if (++requests !== 2) return recorded(request, response);
    response.writeHead(400).end('{"code":3,"message":"etcdserver: revision of auth store is old"}');
  });
  t.intercept(process, 'env', { value: { ...process.env, KVCTL_FROM_PASSWORD: 'secret' } });
  t.match(await load(['--from', `http://${address}`, '--from-user', 'root', '--prefix', 'app/']), {
    code: 0,
  });
  t.same(asked.slice(0, 2), ['/v3/auth/authenticate', '/v3/auth/authenticate']);
});

t.test('no response of etcd has more than 32 values, however small the earlier ones were', async (t) => {
  const all = Array.from({ length: 1_100 }, (_, index) => ({
    key: btoa(`many/${1_000 + index}`),
    value: btoa('x'),
  }));
  let valuesMax = 0;
  const address = await serve(t, (request, response) => {
    void json(request).then((body) => {
      const answer = rangeOf(body as RangeRequest, all);
      if (!(body as RangeRequest).keys_only) valuesMax = Math.max(valuesMax, answer.kvs.length);
      response.end(JSON.stringify(answer));
    });
  });
  await kv.put('many/z', 'after the last key of etcd');
  t.match(await load(['--from', `http://${address}`, '--prefix', 'many/']), {
    code: 0,
    told: { keys: 1_100, moved: 1_100, different: 0, onlyHere: 1 },
  });
  t.equal(valuesMax, 32);
});

t.test('values that are too large for one response of the gateway are read in smaller runs', async (t) => {
  const all = Array.from({ length: 70 }, (_, index) => ({
    key: btoa(`big/${100 + index}`),
    value: btoa('x'),
  }));
  const address = await serve(t, (request, response) => {
    void json(request).then((body) => {
      const answer = rangeOf(body as RangeRequest, all);
      if ((body as RangeRequest).keys_only || answer.kvs.length <= 3)
        return response.end(JSON.stringify(answer));
      return response.writeHead(429).end(JSON.stringify({ code: 8, message: 'too large' }));
    });
  });
  t.match(await load(['--from', `http://${address}`, '--prefix', 'big/']), {
    code: 0,
    told: { keys: 70, moved: 70, different: 0 },
  });
});

t.test('a lease that is longer than kvd allows is reported as shortened', async (t) => {
  const ttl = String(400 * 24 * 3_600);
  const change = (text: string) => text.replaceAll('1749827243740683596', '255');
  const recorded = etcd({ change });
  const address = await serve(t, (request, response) => {
    if (request.url !== '/v3/lease/timetolive') return recorded(request, response);
    response.end(JSON.stringify({ TTL: ttl, grantedTTL: ttl }));
  });
  t.match(await load(['--from', `http://${address}`, '--prefix', 'session/']), {
    code: 0,
    stderr: /the TTL of lease ff is shortened to 366 days/,
    told: { moved: 2, shortenedLeases: 1 },
  });
});

t.test('whatever cannot be migrated is reported', async (t) => {
  const large = Buffer.alloc(2 ** 20 + 1, 'x').toString('base64');
  const grown = (text: string) => text.replace(Buffer.from('value 42').toString('base64'), large);
  const from = `http://${await serve(t, etcd({ change: grown }))}`;
  const { code, stderr, told } = await load(['--from', from, '--prefix', 'app/']);
  t.match({ code, stderr, told }, { code: 1, stderr: /skipped, .*1 key \(app\/42\)/, told: { tooLarge: 1 } });

  // The low 52 bits of the two IDs are the same.
  const twins = await serve(t, ({ url }, response) => {
    const leases = [{ ID: '1749827243740683597' }, { ID: '1821884837778611533' }];
    const answer = url === '/v3/lease/leases' ? { leases } : { TTL: '100', grantedTTL: '100' };
    response.writeHead(200, { 'content-type': 'application/json' }).end(JSON.stringify(answer));
  });
  t.match(await load(['--from', `http://${twins}`]), { code: 4, stderr: /cannot tell the leases .* apart/ });

  const gone = await serve(t, (_, response) => response.writeHead(404).end('no such page'));
  t.match(await load(['--from', `http://${gone}`]), {
    code: 4,
    stderr: /sent an invalid response: HTTP 404/,
  });
  const [unused] = await freePorts(1);
  t.match(await load(['--from', `http://127.0.0.1:${unused}`]), { code: 3, stderr: /ECONNREFUSED/ });
  t.match(await load(['--from', 'etcd:2379']), { code: 2 });
  t.match(await load(['--from', `http://${gone}`, '--format', 'csv']), {
    code: 2,
    stderr: /--format can only be used with a file/,
  });
});
