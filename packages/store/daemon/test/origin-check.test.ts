/**
 * Tests the origin check (CSRF and DNS rebinding protection): which requests are accepted from non-browser clients,
 * from web pages, and depending on their Host header.
 */
import { once } from 'node:events';
import { request as httpRequest } from 'node:http';
import { hostname } from 'node:os';
import { isLoopback } from '@kvd/host';
import { test } from 'tap';
import { createOriginRules, checkOrigin, type RequestOrigin } from '../src/http/origin-check.js';
import { call } from './http-call.js';
import { serve } from './serve.js';

const RULES = createOriginRules(
  {
    listen: { host: 'db1.internal.example', port: 15_000 },
    allowHosts: ['kvd.example.com'],
    allowOrigins: ['https://app.example.com'],
  },
  'DB1.example.com:15000',
  () => ['DB1.example.com:15000', 'db2.example.com:15000', '127.0.0.1:15002'],
);

/** A request from a non-browser client. */
const PROGRAM: RequestOrigin = {
  method: 'PUT',
  path: '/v1/kv/a',
  overTls: false,
  host: '127.0.0.1:15000',
  origin: undefined,
  site: undefined,
  preflightMethod: undefined,
};

const CASES: readonly (readonly [what: string, visit: Partial<RequestOrigin>, expected: string | RegExp])[] =
  [
    ['a program', {}, 'taken'],
    ['a program of HTTP/1.0 without Host', { host: undefined }, 'taken'],
    ['an empty Host', { host: '' }, 'taken'],
    ['localhost', { host: 'localhost:15000' }, 'taken'],
    ['localhost with the dot of the root, in upper case', { host: 'LOCALHOST.:15000' }, 'taken'],
    ['the name of a machine', { host: 'db7' }, 'taken'],
    ['IPv6', { host: '[::1]:15000' }, 'taken'],
    ['IPv6 without a port', { host: '[::ffff:127.0.0.1]' }, 'taken'],
    ['another address, as behind a forwarded port', { host: '192.0.2.7:8080' }, 'taken'],
    ['the address that it advertises', { host: 'db1.example.com:15000' }, 'taken'],
    ['the same with a dot, in upper case and without a port', { host: 'DB1.Example.COM.' }, 'taken'],
    ['the address that it listens on', { host: 'db1.internal.example:15000' }, 'taken'],
    ['the name of this machine', { host: hostname() }, 'taken'],
    ['a name of --allow-host, behind a proxy on this machine', { host: 'kvd.example.com' }, 'taken'],

    ['a name that was made to lead here', { host: 'evil.example:15000' }, /--allow-host evil\.example$/],
    ['the same, reading', { method: 'GET', host: 'evil.example:15000' }, /--allow-host evil\.example$/],
    [
      'the same, with a dot and in upper case',
      { host: 'EVIL.example.:15000' },
      /--allow-host evil\.example$/,
    ],
    ['a name below one of its own', { host: 'x.kvd.example.com' }, /--allow-host x\.kvd/],
    [
      'a name that begins like an address',
      { host: '127.0.0.1.evil.example' },
      /--allow-host 127\.0\.0\.1\.evil/,
    ],
    ['a name below localhost', { host: 'localhost.evil.example' }, /--allow-host/],
    ['no host', { host: 'a b' }, /"a b" is not a valid host/],
    ['an address and a name', { host: '127.0.0.1@evil.example' }, /is not a valid host/],
    ['a program at /client', { method: 'GET', path: '/client', host: 'db.example' }, 'taken'],
    ['a peer through a tunnel', { method: 'GET', path: '/peer', host: 'tunnel.example' }, 'taken'],
    ['a supervisor', { method: 'GET', path: '/livez', host: 'health.example' }, 'taken'],
    ['a probe', { method: 'GET', path: '/readyz', host: 'health.example' }, 'taken'],
    ['a scraper', { method: 'GET', path: '/metrics', host: 'metrics.example' }, 'taken'],
    ['any name with TLS', { overTls: true, host: 'db.corp.example:15000' }, 'taken'],

    ['a page of this replica', { origin: 'http://127.0.0.1:15000', site: 'same-origin' }, 'taken'],
    ['the same in a browser without Sec-Fetch-Site', { origin: 'http://127.0.0.1:15000' }, 'taken'],
    ['the same, reading', { method: 'GET', site: 'same-origin' }, 'taken'],
    ['an address that a person types', { method: 'GET', site: 'none' }, 'taken'],
    ['a page at [::1]', { host: '[::1]:15000', origin: 'http://[::1]:15000' }, 'taken'],
    [
      'a page behind a proxy with TLS',
      { host: 'kvd.example.com', origin: 'https://kvd.example.com' },
      'taken',
    ],
    ['the same, with the port', { host: 'kvd.example.com:443', origin: 'https://kvd.example.com' }, 'taken'],
    ['a proxy that changes Host', { origin: 'https://kvd.example.com', site: 'same-origin' }, 'taken'],

    [
      'a page of another site',
      { origin: 'https://evil.example', site: 'cross-site' },
      /--allow-origin https:\/\/evil/,
    ],
    [
      'the same in an older browser',
      { origin: 'https://evil.example' },
      /--allow-origin https:\/\/evil\.example$/,
    ],
    ['the same with TLS', { overTls: true, origin: 'https://evil.example' }, /--allow-origin/],
    [
      'another port of this machine',
      { origin: 'http://127.0.0.1:3000', site: 'same-site' },
      /127\.0\.0\.1:3000$/,
    ],
    [
      'another name of this machine',
      { origin: 'http://localhost:15000' },
      /--allow-origin http:\/\/localhost:15000$/,
    ],
    [
      'the default port of this machine',
      { origin: 'http://127.0.0.1' },
      /--allow-origin http:\/\/127\.0\.0\.1$/,
    ],
    ['a file, or a frame in a sandbox', { origin: 'null' }, /did not serve/],
    ['the same with Sec-Fetch-Site', { origin: 'null', site: 'cross-site' }, /did not serve/],
    ['an empty origin', { origin: '' }, /did not serve/],
    ['two origins', { origin: 'http://127.0.0.1:15000, http://a.example' }, /did not serve/],
    ['an image or a link', { method: 'GET', site: 'cross-site' }, /enter the address/],
    ['a page of the same site', { method: 'GET', site: 'same-site' }, /enter the address/],
    ['a site of a kind to come', { method: 'GET', site: 'near' }, /did not serve/],
    [
      'an extension',
      { origin: 'chrome-extension://abc', site: 'none' },
      /--allow-origin chrome-extension:\/\/abc$/,
    ],
    ['a page without Host', { host: undefined, origin: 'http://127.0.0.1:15000' }, /--allow-origin/],
    [
      'a page at /peer',
      { path: '/peer', origin: 'http://evil.example', host: 'evil.example' },
      /--allow-host/,
    ],
    ['a page at /client', { path: '/client', origin: 'http://evil.example' }, /--allow-origin/],
    ['a page that looks for replicas', { path: '/livez', origin: 'http://evil.example' }, /--allow-origin/],
    ['a page whose name leads here', { host: 'evil.example', origin: 'http://evil.example' }, /--allow-host/],

    ['a page of another member', { origin: 'http://db2.example.com:15000', site: 'same-site' }, 'shared'],
    [
      'the same over TLS, which the members lack',
      { origin: 'https://db2.example.com:15000' },
      /--allow-origin/,
    ],
    ['another port of its host', { origin: 'http://db2.example.com:15001' }, /--allow-origin/],
    ['a member on this machine by its other name', { origin: 'http://localhost:15002' }, 'shared'],
    [
      'a preflight of a member',
      { method: 'OPTIONS', origin: 'http://127.0.0.1:15002', preflightMethod: 'PUT' },
      'preflight',
    ],

    ['a page of --allow-origin', { origin: 'https://app.example.com', site: 'cross-site' }, 'shared'],
    ['another port of its host', { origin: 'https://app.example.com:8443' }, /--allow-origin/],
    ['its host without TLS', { origin: 'http://app.example.com' }, /--allow-origin/],
    [
      'its preflight',
      { method: 'OPTIONS', origin: 'https://app.example.com', preflightMethod: 'PUT' },
      'preflight',
    ],
    [
      'a preflight of others',
      { method: 'OPTIONS', origin: 'https://a.example', preflightMethod: 'PUT' },
      /--allow-or/,
    ],
    [
      'its page at a name that leads here',
      { host: 'a.example', origin: 'https://app.example.com' },
      /--allow-host/,
    ],
  ];

test('requests are accepted or rejected by their Host, Origin and Sec-Fetch-Site headers', async (t) => {
  for (const [what, visit, expected] of CASES) {
    const admission = checkOrigin({ ...PROGRAM, ...visit }, RULES);
    if (typeof expected === 'string') t.equal(admission.type, expected, what);
    else t.match(admission, { type: 'refused', message: expected }, what);
  }
});

test('loopback addresses are recognized', async (t) => {
  for (const ip of [
    '127.0.0.1',
    '127.9.9.9',
    '::1',
    '0:0:0:0:0:0:0:1',
    '::ffff:127.0.0.1',
    '::FFFF:127.0.0.1',
  ])
    t.equal(isLoopback(ip), true, ip);
  for (const ip of [
    '10.0.0.1',
    '0.0.0.0',
    '::',
    '::2',
    '1::1',
    'fe80::1',
    '::ffff:10.0.0.1',
    '2001:db8::127',
    '',
  ])
    t.equal(isLoopback(ip), false, ip);
});

const EVIL = { Origin: 'http://evil.example' };

test('a forged request reaches no route, regardless of its method, path or content type', async (t) => {
  const { port, replica } = await serve(t);
  const txn = '{"then":[{"put":{"key":"a","value":"1"}}]}';
  const forged: readonly (readonly [string, string, string | undefined])[] = [
    ['PUT', '/v1/kv/a', '1'],
    ['POST', '/v1/txn', txn],
    ['DELETE', '/v1/kv?prefix=', undefined],
    ['POST', '/v1/chaos/campaign', undefined],
    ['GET', '/v1/kv/a', undefined],
    ['GET', '/v1/watch?prefix=', undefined],
    ['GET', '/v1/snapshot', undefined],
    ['GET', '/metrics', undefined],
    ['GET', '/nowhere', undefined],
    ['OPTIONS', '/v1/kv/a', undefined],
  ];
  for (const [method, path, body] of forged) {
    for (const type of ['text/plain', 'application/x-www-form-urlencoded', 'application/json']) {
      const refused = await call(port, method, path, body, { ...EVIL, 'Content-Type': type });
      t.match(refused, { status: 403 }, `${method} ${path} as ${type}`);
      t.match(refused.json(), { code: 'KVD_FORBIDDEN', message: /--allow-origin http:\/\/evil\.example/ });
      t.notOk('access-control-allow-origin' in refused.headers);
    }
    if (path === '/metrics') continue;
    const host = { Host: `evil.example:${port}` };
    t.match(
      (await call(port, method, path, body, host)).json(),
      { message: /--allow-host evil\.example/ },
      path,
    );
  }
  t.equal(replica.requests.length, 0);
});

/** Sends an upgrade request. Returns the status line of the response, without the HTTP version. */
async function upgrade(port: number, path: string, headers: Record<string, string>): Promise<string> {
  const offer = { Connection: 'Upgrade', Upgrade: 'websocket', ...headers };
  const sent = httpRequest({ host: '127.0.0.1', port, path, headers: offer, agent: false });
  const answered = Promise.race([once(sent, 'response'), once(sent, 'upgrade')]);
  sent.end();
  const [response] = await answered;
  sent.destroy();
  return `${response.statusCode} ${response.statusMessage}`;
}

test('only non-browser clients and pages of allowed origins can open a WebSocket', async (t) => {
  const origins = new Set(['https://app.example.com']);
  const { port } = await serve(t, {}, null, { hosts: new Set(), origins });
  t.match(await upgrade(port, '/client', {}), /^101 /, 'a program');
  t.match(
    await upgrade(port, '/client', { Origin: `http://127.0.0.1:${port}` }),
    /^101 /,
    'a page of the replica',
  );
  t.match(
    await upgrade(port, '/client', { Origin: 'https://app.example.com' }),
    /^101 /,
    'a page of --allow-origin',
  );
  for (const path of ['/client', '/peer', '/nowhere']) {
    t.match(await upgrade(port, path, EVIL), /^403 .*--allow-origin/, `a page of another origin at ${path}`);
    const rebound = { Host: `evil.example:${port}`, Origin: `http://evil.example:${port}` };
    t.match(
      await upgrade(port, path, rebound),
      /^403 .*--allow-host/,
      `a page whose name leads here at ${path}`,
    );
  }
  t.match(await upgrade(port, '/v1/kv/a', { ...EVIL, Upgrade: 'h2c' }), /^403 /, 'another protocol');
});

test('a page of an --allow-origin origin passes the CORS preflight, and can read and write', async (t) => {
  const Origin = 'https://app.example.com';
  const { port } = await serve(t, {}, null, { hosts: new Set(), origins: new Set([Origin]) });
  const asked = await call(port, 'OPTIONS', '/v1/kv/a', undefined, {
    Origin,
    'Access-Control-Request-Method': 'PUT',
    'Access-Control-Request-Headers': 'authorization,kvd-reason',
  });
  t.match(asked, {
    status: 204,
    headers: {
      'access-control-allow-origin': Origin,
      'access-control-allow-methods': /PUT.*DELETE/,
      'access-control-allow-headers': 'authorization,kvd-reason',
      vary: 'Origin',
    },
  });
  const put = await call(port, 'PUT', '/v1/kv/a', '1', { Origin });
  t.match(put, { status: 200, headers: { 'access-control-allow-origin': Origin } });
  const got = await call(port, 'GET', '/v1/kv/a', undefined, { Origin });
  const readable = String(got.headers['access-control-expose-headers']).toLowerCase().split(', ');
  const special = Object.keys(got.headers).filter((name) => name.startsWith('kvd-'));
  t.ok(
    special.length > 0 && special.every((name) => readable.includes(name)),
    `${special.join(', ')} are readable`,
  );
  const missing = await call(port, 'GET', '/v1/kv/none', undefined, { Origin });
  t.match(
    missing,
    { status: 404, headers: { 'access-control-allow-origin': Origin } },
    'errors are readable, too',
  );
  const scan = await call(port, 'GET', '/v1/kv?prefix=', undefined, { Origin });
  t.match(scan, { status: 200, headers: { 'access-control-allow-origin': Origin } });
  const program = await call(port, 'GET', '/v1/kv/a');
  t.notOk('access-control-allow-origin' in program.headers, 'programs see no difference');
});
