/** Under a CA that also certifies other servers, a replica's rights need the name of a member, or one in tlsPeerNames. */
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { connect, type TLSSocket } from 'node:tls';
import { freePorts } from '@kvd/processes';
import { test } from 'tap';
import { Counters, freeAddress, PATIENT } from '../log/support/counters.js';
import { KvdProcess, until } from '../support/kvd-process.js';
import { kvctlBin, runProgram } from '../support/cluster.js';
import { type CertificateFiles, TestAuthority, tlsFlags } from './support/certificates.js';

const byName = (address: string): string => address.replace('127.0.0.1', 'localhost');

test('a log admits a new host through tlsPeerNames, and from then on as a member', async (t) => {
  const logs = new Counters(t);
  const authority = new TestAuthority(logs.path('tls'));
  const tlsOf = (name: string, host: string) => {
    const { cert, key } = authority.issue({ name, hosts: [host] });
    return { tlsCa: authority.ca, tlsCert: cert, tlsKey: key };
  };
  const [one, two] = [await freeAddress(), await freeAddress()];
  const firstOptions = { listen: one, ...tlsOf('first', '127.0.0.1') };
  const secondOptions = {
    id: 2,
    listen: two,
    advertise: byName(two),
    join: one,
    ...tlsOf('second', 'localhost'),
  };

  let first = await logs.open('1', firstOptions);
  await first.submit(7);
  const joining = logs.open('2', secondOptions);
  await logs.untilLogged('2', /join-waits.*tlsPeerNames/);
  await first.close();
  first = await logs.open('1', { ...firstOptions, join: one, tlsPeerNames: ['localhost'] });
  await joining;
  await first.addMember(2, PATIENT);
  await first.close();
  first = await logs.open('1', { ...firstOptions, join: await freeAddress() });
  t.equal(await first.submit(1, PATIENT), 8, 'the log alone names the second host');
});

test('a replica with the certificate of another server is refused, until its name is allowed', async (t) => {
  const logs = new Counters(t);
  const authority = new TestAuthority(logs.path('tls'));
  const tlsOf = (name: string, host: string) => {
    const { cert, key } = authority.issue({ name, hosts: [host] });
    return { tlsCa: authority.ca, tlsCert: cert, tlsKey: key };
  };
  const members = tlsOf('members', '127.0.0.1');
  const peers = { 1: await freeAddress(), 2: await freeAddress() };
  const [first, second] = await Promise.all(
    [1, 2].map((id) => logs.open(`${id}`, { id, peers, ...members })),
  );
  await first?.submit(7, PATIENT);
  await second?.close();

  const moved = {
    id: 2,
    peers: { ...peers, 2: byName(peers[2]) },
    listen: peers[2],
    ...tlsOf('moved', 'localhost'),
  };
  await logs.open('2', moved);
  await logs.untilLogged('1', /peer-refused.*names neither a member nor a host in tlsPeerNames/);
  await first?.close();
  const allowing = await logs.open('1', { id: 1, peers, ...members, tlsPeerNames: 'localhost' });
  t.equal(await allowing.submit(1, PATIENT), 8);
});

test('the store serves another server neither as a replica nor as a client', async (t) => {
  const directory = t.testdir({});
  const authority = new TestAuthority(path.join(directory, 'tls'));
  const own = authority.issue({ name: 'replica', hosts: ['127.0.0.1'] });
  const address = `127.0.0.1:${(await freePorts(1))[0]}`;
  const flags = ['--tls-clients', 'required', '--tls-peer-names', 'backup.example,*.kvd.example'];
  const replica = ['--id', '1', '--peers', `1=${address}`, '--data', path.join(directory, 'data')];
  await new KvdProcess(t, [...replica, ...tlsFlags(authority, own), ...flags]).ready();
  const save = (files: CertificateFiles) =>
    runProgram(kvctlBin, [
      '-e',
      address,
      ...tlsFlags(authority, files),
      'snapshot',
      'save',
      `${files.cert}.backup`,
    ]);
  const server = (host: string) => authority.issue({ name: host, hosts: [host] });

  t.match(await save(server('wiki.example')), { stderr: /KVD_UNAUTHENTICATED.*--tls-peer-names/ });
  for (const files of [
    own,
    server('backup.example'),
    server('db4.kvd.example'),
    authority.issue({ name: 'app' }),
  ])
    t.match(await save(files), { code: 0 }, files.cert);
});

test('a resumed session stays open while the CA above its intermediate is trusted', async (t) => {
  const logs = new Counters(t);
  const root = new TestAuthority(logs.path('root'), 'root');
  const next = new TestAuthority(logs.path('next'), 'next');
  const intermediate = new TestAuthority(logs.path('intermediate'), 'intermediate', root);
  const spare = new TestAuthority(logs.path('spare'), 'spare');
  const tlsCa = logs.path('trusted.pem');
  const trust = (...authorities: TestAuthority[]) =>
    writeFileSync(tlsCa, authorities.map(({ ca }) => readFileSync(ca, 'utf8')).join(''));
  trust(root, next, spare);
  const own = next.issue({ name: 'replica', hosts: ['127.0.0.1'] });
  const [port = 0] = await freePorts(1);
  const flags = ['--id', '1', '--peers', `1=127.0.0.1:${port}`, '--data', logs.path('data')];
  const kvd = await new KvdProcess(t, [
    ...flags,
    '--tls-ca',
    tlsCa,
    '--tls-cert',
    own.cert,
    '--tls-key',
    own.key,
  ]).ready();
  const app = intermediate.issue({ name: 'app' });
  const cert = [app.cert, intermediate.ca].map((file) => readFileSync(file, 'utf8')).join('');
  const ask = (socket: TLSSocket) => {
    socket.write('GET /livez HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n');
    return once(socket, 'data');
  };
  const dial = (session?: Buffer): TLSSocket => {
    const socket = connect({
      port,
      host: '127.0.0.1',
      ca: readFileSync(next.ca),
      cert,
      key: readFileSync(app.key),
      session,
    });
    t.teardown(() => socket.destroy());
    return socket.on('error', () => undefined);
  };
  const full = dial();
  const [[session]] = await Promise.all([once(full, 'session'), ask(full)]);
  const resumed = dial(session as Buffer);
  await ask(resumed);
  t.ok(resumed.isSessionReused());

  trust(root, next);
  await kvd.waitLogged(/tls-files-renewed/);
  t.notMatch(kvd.stderr, /tls-connection-ended/);
  await Promise.all([ask(full), ask(resumed)]);
  trust(next);
  await until(() => kvd.stderr.match(/no longer trusted/g)?.length === 2, 'both to be closed');
});
