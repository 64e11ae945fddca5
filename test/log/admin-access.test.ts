/** A caller of the commands of `admin: true` proves what a peer does, and a web page can make no call. */
import { readFileSync } from 'node:fs';
import type { OpenLogOptions } from '@kvd/log-library';
import { type Test, test } from 'tap';
import { type CertificateFiles, TestAuthority, tlsFlags } from '../security/support/certificates.js';
import { call, kvctl } from './support/admin.js';
import { Counters, freeAddress } from './support/counters.js';

const COMMANDS = [
  ['GET', '/v1/status'],
  ['GET', '/v1/members'],
  ['POST', '/v1/members'],
  ['GET', '/v1/snapshot'],
  ['POST', '/v1/log?reader=test&from=1'],
] as const;
const HOSTS = ['127.0.0.1'];

/** The HTTP statuses of all commands, without repetitions. */
async function commandStatuses(
  ...[target, options]: [Parameters<typeof call>[0], Parameters<typeof call>[2]]
) {
  const statuses = new Set<number>();
  for (const [method, path] of COMMANDS)
    statuses.add(
      (await call(target, path, { ...options, method, ...(method === 'POST' && { body: '{}' }) })).status,
    );
  return [...statuses];
}

async function openWithTls(
  t: Test,
  options: Pick<OpenLogOptions, 'tls' | 'tlsClients' | 'tlsPeerNames' | 'tlsClientNames'> = {},
) {
  const logs = new Counters(t);
  const authority = new TestAuthority(logs.path('ours'));
  const { cert: tlsCert, key: tlsKey } = authority.issue({ name: 'replica', hosts: HOSTS });
  const revoked = authority.issue({ name: 'revoked', hosts: HOSTS });
  const files = { tlsCert, tlsKey, tlsCa: authority.ca, tlsCrl: authority.revoke('revoked') };
  const log = await logs.open('1', { listen: await freeAddress(), admin: true, ...files, ...options });
  const as = (certificate?: CertificateFiles) => ({
    ca: readFileSync(authority.ca),
    ...(certificate && { cert: readFileSync(certificate.cert), key: readFileSync(certificate.key) }),
  });
  return { logs, log, authority, revoked, as };
}

for (const tlsClients of ['required', 'optional'] as const)
  test(`the commands need the certificate of a replica, with tlsClients ${tlsClients}`, async (t) => {
    const { logs, log, authority, revoked, as } = await openWithTls(t, {
      tlsClients,
      tlsClientNames: 'client',
      tlsPeerNames: ['*.example.com'],
    });
    const client = authority.issue({ name: 'client' });
    const refused = {
      none: undefined,
      client,
      revoked,
      'without a host': authority.issue({ name: 'nowhere', isForServers: true }),
      'a web server': authority.issue({
        name: 'wiki',
        hosts: ['wiki.example.org', 'example.com', 'a.b.example.com'],
      }),
      expired: authority.issue({ name: 'expired', hosts: HOSTS, days: -1 }),
      foreign: new TestAuthority(logs.path('other'), 'other').issue({ name: 'foreign', hosts: HOSTS }),
    };
    for (const [name, certificate] of Object.entries(refused))
      t.strictSame(await commandStatuses(log, as(certificate)), [401], name);
    t.strictSame(await commandStatuses(log, {}), [400], 'without TLS');
    const operator = authority.issue({ name: 'operator', hosts: ['admin.example.com'] });
    t.strictSame(await commandStatuses(log, as(operator)), [200], 'a host in tlsPeerNames');

    for (const path of ['/healthz', '/readyz']) t.match(await call(log, path, as()), { status: 200 }, path);
    t.match(await call(log, '/metrics', as(client)), { status: 200 });
    t.match(await call(log, '/metrics', as()), { status: tlsClients === 'optional' ? 200 : 401 });
  });

test('kvctl says which proof is missing', async (t) => {
  const { log, authority } = await openWithTls(t);
  const list = (...flags: string[]) => kvctl(log, 'member', 'list', ...flags);
  t.match(await list(), { code: 4, stderr: /takes only TLS/ });
  t.match(await list(...tlsFlags(authority, authority.issue({ name: 'client' }))), {
    code: 4,
    stderr: /KVD_UNAUTHENTICATED.*certificate of a replica.*for clients only/,
  });
  t.match(await list(...tlsFlags(authority, authority.issue({ name: 'peer', hosts: HOSTS }))), { code: 0 });
});

test('while peers may connect without TLS, so may a caller', async (t) => {
  const { log, as } = await openWithTls(t, { tls: 'accept' });
  t.strictSame(await commandStatuses(log, {}), [200]);
  t.strictSame(await commandStatuses(log, as()), [401]);
});

test('a web page can make no call', async (t) => {
  const log = await new Counters(t).open('1', { listen: await freeAddress(), admin: true });
  const pages = [
    { origin: 'https://page.example.com' },
    { origin: 'null' },
    { origin: `http://${log.address}` },
    { 'sec-fetch-site': 'cross-site' },
    { 'sec-fetch-site': 'same-origin' },
    { host: 'rebound.example.com' },
  ];
  for (const headers of pages) {
    t.strictSame(await commandStatuses(log, { headers }), [403], JSON.stringify(headers));
    t.match(await call(log, '/metrics', { headers }), { status: 'host' in headers ? 200 : 403 });
  }
  const typed = { headers: { 'sec-fetch-site': 'none' } };
  t.strictSame(await commandStatuses(log, typed), [403]);
  t.match(await call(log, '/metrics', typed), { status: 200 }, 'a user may look at the metrics');
  t.match(await call(log, '/readyz', { headers: { host: 'balancer.example.com' } }), { status: 200 });
  t.strictSame(await commandStatuses(log, { headers: { host: 'localhost' } }), [200]);
});
