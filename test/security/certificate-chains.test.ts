/** Every certificate between a peer's own and the trusted CA counts, on each connection and for as long as that is open. */
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs';
import https from 'node:https';
import { connect } from 'node:tls';
import { type Test, test } from 'tap';
import { validatePath } from '../../packages/log/host/src/tls/certification-path.js';
import { call } from '../log/support/admin.js';
import { ClientLogs, PATIENT } from '../log/support/client-logs.js';
import { type CertificateFiles, TestAuthority } from './support/certificates.js';

const read = (...files: readonly string[]): string =>
  files.map((file) => readFileSync(file, 'utf8')).join('');

/** A log under a root CA, for the client `shop`. */
async function start(t: Test, prepare: (root: TestAuthority, logs: ClientLogs) => object = () => ({})) {
  const logs = new ClientLogs(t);
  const root = new TestAuthority(logs.path('root'), 'root');
  const { cert: tlsCert, key: tlsKey } = root.issue({ name: 'replica', hosts: ['127.0.0.1'] });
  const log = await logs.openOne({
    tlsCert,
    tlsKey,
    tlsCa: root.ca,
    tlsClientNames: 'shop',
    ...prepare(root, logs),
  });
  const pemsOf = ({ cert, key }: CertificateFiles, ...chain: TestAuthority[]) => ({
    ca: read(root.ca),
    cert: read(cert, ...chain.map(({ ca }) => ca)),
    key: read(key),
  });
  const ask = (options: https.RequestOptions) =>
    call(log, '/v1/log/queries/count', { ...options, method: 'POST' });
  /** Returns a connection on which the replica has served a request. */
  const dial = async (pems: ReturnType<typeof pemsOf>) => {
    const socket = connect({ host: '127.0.0.1', port: Number(log.address?.split(':')[1]), ...pems });
    t.teardown(() => socket.destroy());
    socket.on('error', () => undefined).write('GET /v1/log/entries HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n');
    t.match(String(await once(socket, 'data')), /^HTTP\/1.1 200/);
    return { socket, closed: new Promise((resolve) => socket.once('close', resolve)) };
  };
  return { logs, root, pemsOf, ask, dial };
}

test('an agent that keeps its TLS session is refused once its certificate has expired', async (t) => {
  const { root, pemsOf, ask, dial } = await start(t);
  const pems = pemsOf(root.issue({ name: 'shop', expiresAtMs: Date.now() + 10_000 }));
  const agents = (['TLSv1.2', 'TLSv1.3'] as const).map(
    (maxVersion) => new https.Agent({ ...pems, maxVersion }),
  );
  for (const agent of agents) t.match(await ask({ agent, ca: pems.ca }), { status: 200 });
  await (await dial(pems)).closed;
  for (const agent of agents)
    t.match(await ask({ agent, ca: pems.ca }), { status: 401, text: /has expired/ });
});

for (const isListed of [false, true])
  test(`revoking an intermediate CA${isListed ? ' that is in tlsCa' : ''} ends the connections below it`, async (t) => {
    const authorities: TestAuthority[] = [];
    const { logs, root, pemsOf, ask, dial } = await start(t, (root, logs) => {
      authorities.push(...['old', 'current'].map((name) => new TestAuthority(logs.path(name), name, root)));
      return {
        tlsCrl: root.revoke(),
        ...(isListed && { tlsCa: read(root.ca, ...authorities.map(({ ca }) => ca)) }),
      };
    });
    const [old, current] = authorities as [TestAuthority, TestAuthority];
    const below = new TestAuthority(logs.path('below'), 'below', old);
    const shop = below.issue({ name: 'shop' });
    const [lost, kept] = [
      await dial(pemsOf(shop, below, old)),
      await dial(pemsOf(current.issue({ name: 'shop' }), current)),
    ];

    copyFileSync(old.ca, logs.path('root/old.pem'));
    root.revoke('old');
    await lost.closed;
    for (const chain of [
      [below, old],
      [old, below],
      [current, below, old, root],
    ])
      t.match(await ask(pemsOf(shop, ...chain)), { status: 401, text: /from a CA that was revoked/ });
    t.notOk(kept.socket.destroyed);
  });

test('a connection stays open while the CA above its intermediate is trusted', async (t) => {
  const { logs, root, pemsOf, dial } = await start(t, (root, logs) => {
    const others = ['other', 'spare'].map((name) => new TestAuthority(logs.path(name), name).ca);
    writeFileSync(logs.path('trusted.pem'), read(root.ca, ...others));
    return { tlsCa: logs.path('trusted.pem') };
  });
  const intermediate = new TestAuthority(logs.path('intermediate'), 'intermediate', root);
  const kept = await dial(pemsOf(intermediate.issue({ name: 'shop' }), intermediate));
  writeFileSync(logs.path('trusted.pem'), read(root.ca, logs.path('other/ca.pem')));
  await logs.untilLogged('1', /tls-files-renewed/);
  t.notOk(kept.socket.destroyed);
});

test('a path ends when its first certificate expires, also that of a CA', (t) => {
  const directory = t.testdir({});
  const root = new TestAuthority(`${directory}/root`, 'root');
  const intermediate = new TestAuthority(`${directory}/intermediate`, 'intermediate', root);
  const parse = (file: string) => new X509Certificate(read(file));
  const chain = [parse(intermediate.issue({ name: 'shop', days: 90 }).cert), parse(intermediate.ca)] as const;
  const trust = { authorities: [parse(root.ca)], revocations: null };
  const expiresAtMs = Date.parse(parse(root.ca).validTo);
  t.same(validatePath(chain, trust, Date.now()), { isValid: true, expiresAtMs });
  t.match(validatePath(chain, trust, expiresAtMs), { isValid: false, reason: /from a CA that has expired/ });
  t.match(validatePath([chain[0]], trust, Date.now()), { isValid: false });
  t.end();
});

test('an intermediate CA without its root forms a cluster, and trusts no other CA of that root', async (t) => {
  const logs = new ClientLogs(t);
  const root = new TestAuthority(logs.path('root'), 'root');
  const ours = new TestAuthority(logs.path('ours'), 'ours', root);
  const sibling = new TestAuthority(logs.path('sibling'), 'sibling', root);
  const { cert: tlsCert, key: tlsKey } = ours.issue({ name: 'replica', hosts: ['127.0.0.1'] });
  const [log] = await logs.openCluster(() => ({ tlsCert, tlsKey, tlsCa: ours.ca, tlsClientNames: 'shop' }));
  const client = await logs.connect(log, { tls: { ca: ours.ca, ...ours.issue({ name: 'shop' }) } });
  t.equal(await client.submit('first', PATIENT), 1);

  const { cert, key } = sibling.issue({ name: 'shop' });
  await t.rejects(logs.connect(log, { tls: { ca: ours.ca, cert: read(cert, sibling.ca, root.ca), key } }), {
    code: 'KVD_UNAUTHENTICATED',
  });
});
