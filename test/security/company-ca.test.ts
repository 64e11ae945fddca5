/** Under a CA that also certifies other servers, a replica's rights need the name of a member, or one in tlsPeerNames, and a client's one in tlsClientNames. */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { freePorts } from '@kvd/processes';
import { test } from 'tap';
import { ClientLogs } from '../log/support/client-logs.js';
import { call } from '../log/support/admin.js';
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

test('the store serves another server or an employee neither as a replica nor as a client', async (t) => {
  const directory = t.testdir({});
  const authority = new TestAuthority(path.join(directory, 'tls'));
  const own = authority.issue({ name: 'replica', hosts: ['127.0.0.1'] });
  const address = `127.0.0.1:${(await freePorts(1))[0]}`;
  const flags = [
    '--tls-clients',
    'required',
    '--tls-peer-names',
    'backup.example,*.kvd.example',
    '--tls-client-names',
    'app',
  ];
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

  for (const files of [server('wiki.example'), authority.issue({ name: 'employee' })])
    t.match(await save(files), { stderr: /KVD_UNAUTHENTICATED.*--tls-client-names/ });
  for (const files of [
    own,
    server('backup.example'),
    server('db4.kvd.example'),
    authority.issue({ name: 'app' }),
  ])
    t.match(await save(files), { code: 0 }, files.cert);
});

test('only a listed certificate is a client of a log, under the name by which it is listed', async (t) => {
  const logs = new ClientLogs(t);
  const authority = new TestAuthority(logs.path('tls'));
  const { cert: tlsCert, key: tlsKey } = authority.issue({ name: 'replica', hosts: ['127.0.0.1'] });
  const tls = { tlsCert, tlsKey, tlsCa: authority.ca };
  const log = await logs.openOne({
    ...tls,
    tlsClientNames: ['shop', 'www.example', '*.apps.example'],
    admin: true,
  });
  const ask = (files: CertificateFiles, route: string, method = 'GET') =>
    call(log, route, {
      ca: readFileSync(authority.ca),
      cert: readFileSync(files.cert),
      key: readFileSync(files.key),
      method,
    });

  for (const [wish, name] of [
    [{ name: 'shop' }, 'shop'],
    [{ name: 'mail.apps.example' }, 'mail.apps.example'],
    [{ name: 'root', hosts: ['other.example', 'billing.apps.example'] }, 'billing.apps.example'],
  ] as const) {
    const files = authority.issue(wish);
    t.match(await ask(files, '/v1/log/queries/caller', 'POST'), { status: 200, text: `"${name}"` });
    t.match(await ask(files, '/metrics'), { status: 200 });
    t.match(await ask(files, '/v1/snapshot'), { status: 401 }, "none of a replica's rights");
  }
  for (const wish of [
    { name: 'employee' },
    { name: 'shop.example' },
    { name: 'apps.example' },
    { name: 'two.levels.apps.example' },
    { name: 'wildcard', hosts: ['*.example', '*.apps.example'] },
  ]) {
    const files = authority.issue(wish);
    const refusal = { status: 401, text: /tlsClientNames/ };
    t.match(await ask(files, '/v1/log/queries/caller', 'POST'), refusal, wish.name);
    t.match(await ask(files, '/metrics'), refusal, wish.name);
  }
  await t.rejects(logs.openOne({ ...tls, tlsClientNames: '*' }, '2'), /tlsClientNames/);
});

test('a certificate stands for a token only if its name is listed', async (t) => {
  const directory = t.testdir({});
  const authority = new TestAuthority(path.join(directory, 'tls'));
  const own = authority.issue({ name: 'replica', hosts: ['127.0.0.1'] });
  const address = `127.0.0.1:${(await freePorts(1))[0]}`;
  const replica = ['--id', '1', '--peers', `1=${address}`, '--data', path.join(directory, 'data')];
  await new KvdProcess(t, [...replica, ...tlsFlags(authority, own), '--tls-client-names', 'app']).ready();
  const kvctl = (files: CertificateFiles, ...words: string[]) =>
    runProgram(kvctlBin, ['-e', address, ...tlsFlags(authority, files), ...words]);
  await until(async () => (await kvctl(own, 'put', 'ready', '1')).code === 0, 'a leader');
  t.match(await kvctl(own, 'token', 'create', 'app', '--write', 'a/'), { code: 0 });
  t.match(await kvctl(own, 'auth', 'enable'), { code: 0 });

  t.match(await kvctl(authority.issue({ name: 'app', hosts: ['app.example'] }), 'put', 'a/1', '1'), {
    code: 0,
  });
  t.match(await kvctl(authority.issue({ name: 'admin' }), 'put', 'a/1', '2'), {
    stderr: /KVD_UNAUTHENTICATED.*--tls-client-names/,
  });
});
