/** Who gets in from another machine, and what a client sends there. */
import { inOwnNetwork } from './support/own-network.js';
import { once } from 'node:events';
import { existsSync, readFileSync } from 'node:fs';
import http from 'node:http';
import http2 from 'node:http2';
import https from 'node:https';
import { connect as connectTcp, createServer } from 'node:net';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { connect } from '@kvd/client';
import { startReplica } from '@kvd/embed';
import { SERVICE_PATHS } from '@kvd/host';
import { openLog, type OpenLogOptions } from '@kvd/log-library';
import { type Test, test } from 'tap';
import { kvctlBin, type RunResult, runProgram } from '../support/cluster.js';
import { KvdProcess, until } from '../support/kvd-process.js';

const REMEDIES = /refusing to listen on .*(TLS).*insecure/;
const PROTECTED = /protected mode/;

const kvctl = (words: string, env: NodeJS.ProcessEnv = {}): Promise<RunResult> =>
  runProgram(kvctlBin, ['--timeout', '20000', ...words.split(' ')], { env });

/** Resolves with the status and the body in one string. */
async function request(url: string, options: https.RequestOptions = {}, body?: string): Promise<string> {
  const sent = (url.startsWith('https') ? https : http).request(url, { agent: false, ...options }).end(body);
  const [response] = (await once(sent, 'response')) as [http.IncomingMessage];
  return `${response.statusCode} ${await text(response)}`;
}

/** Creates a CA, a certificate for a replica, and one for a client. */
async function certificatesIn(directory: string) {
  await kvctl(`cert create --dir ${directory} --hosts 10.0.0.1 --also 127.0.0.1`);
  await kvctl(`cert create --dir ${directory} --client setup`);
  const file = (name: string): string => path.join(directory, name);
  const replica = { tlsCa: file('ca.pem'), tlsCert: file('10.0.0.1.pem'), tlsKey: file('10.0.0.1.key') };
  return {
    replica,
    flags: ['--tls-ca', replica.tlsCa, '--tls-cert', replica.tlsCert, '--tls-key', replica.tlsKey],
    ca: readFileSync(replica.tlsCa),
    client: { cert: readFileSync(file('setup.pem')), key: readFileSync(file('setup.key')) },
    clientFlags: `--tls-ca ${replica.tlsCa} --tls-cert ${file('setup.pem')} --tls-key ${file('setup.key')}`,
  };
}

function daemon(t: Test, data: string, address: string, ...flags: string[]): KvdProcess {
  return new KvdProcess(t, ['--id', '1', '--peers', `1=${address}`, '--data', data, ...flags]);
}

const MACHINE: OpenLogOptions['machine'] = {
  apply: () => null,
  snapshot: () => [],
  restore: async () => undefined,
};

test('without TLS or insecure, no port is opened beyond loopback', inOwnNetwork(), async (t) => {
  const directory = t.testdir({});
  const data = path.join(directory, 'data');
  const { flags } = await certificatesIn(path.join(directory, 'tls'));
  for (const [address = '', ...others] of [
    ['10.0.0.1:15000'],
    ['127.0.0.1:15000', '--listen', '0.0.0.0:15000'],
    ['127.0.0.1:15000', '--listen', '[::]:15000'],
    ['127.0.0.1:15000', '--etcd', '10.0.0.1:2379'],
    ['10.0.0.1:15000', ...flags, '--tls', 'accept'],
  ]) {
    const kvd = daemon(t, data, address, ...others);
    t.equal(await kvd.ended, 2, [address, ...others].join(' '));
    t.match(kvd.stderr, REMEDIES);
  }
  const refusal = { code: 'KVD_BAD_REQUEST', message: REMEDIES };
  await t.rejects(startReplica({ data, listen: '10.0.0.1:15000' }), refusal);
  await t.rejects(openLog({ data, machine: { ...MACHINE }, listen: '10.0.0.1:15000' }), refusal);
  t.notOk(existsSync(data), 'nothing was written');

  t.comment('the same holds for an address that only the data directory has');
  const replica = await startReplica({ data, listen: '10.0.0.1:15000', insecure: true });
  t.match(await request('http://10.0.0.1:15000/v1/kv/a', { method: 'PUT' }, '1'), /^200/);
  await replica.stop();
  const kvd = new KvdProcess(t, ['--id', '1', '--data', data]);
  t.equal(await kvd.ended, 2);
  t.match(kvd.stderr, REMEDIES);
  const log = { data: path.join(directory, 'log') };
  await (
    await openLog({ ...log, machine: { ...MACHINE }, listen: '10.0.0.1:17000', insecure: true })
  ).close();
  await t.rejects(openLog({ ...log, machine: { ...MACHINE } }), refusal);
});

test('with TLS, another machine needs a certificate or a token', inOwnNetwork(), async (t) => {
  const directory = t.testdir({});
  const { flags, ca, client, clientFlags } = await certificatesIn(path.join(directory, 'tls'));
  const listen = ['--listen', '0.0.0.0:15001', '--etcd', '0.0.0.0:2379'];
  await daemon(t, path.join(directory, 'data'), '10.0.0.1:15001', ...listen, ...flags).ready();
  const [url, etcd, endpoints] = ['https://10.0.0.1:15001', 'https://10.0.0.1:2379', '10.0.0.1:15001'];
  await until(async () => (await request(`${url}/readyz`, { ca })).startsWith('200'), 'the probe');
  const range = (options: https.RequestOptions): Promise<string> =>
    request(`${etcd}/v3/kv/range`, { ca, method: 'POST', ...options }, '{"key":"YQ=="}');

  const assertClosed = async (token: string): Promise<void> => {
    const headers = token === '' ? {} : { authorization: `Bearer ${token}` };
    const { paths } = JSON.parse((await request(`${url}/v1/openapi.json`, { ca })).slice(4)) as {
      paths: Record<string, object>;
    };
    const open = ['GET /livez', 'GET /readyz', 'GET /metrics', 'GET /v1/openapi.json', 'GET /v1/auth'];
    const served: string[] = [];
    // The agent tries to resume TLS sessions, which Node.js would then report as authorized.
    const agent = new https.Agent({ ca });
    const routes = Object.entries(paths).flatMap(([target, methods]) =>
      Object.keys(methods).map((method) => `${method.toUpperCase()} ${target}`),
    );
    t.ok(routes.length > 50);
    for (const route of [...routes, 'GET /v1/auth?tokens=true'].filter((each) => !open.includes(each))) {
      const [method, target = ''] = route.replaceAll(/\{\w+\}/g, '1').split(' ');
      const response = await request(`${url}${target}`, { agent, method, headers });
      if (!/^401.*protected mode/.test(response)) served.push(`${route}: ${response}`);
    }
    t.same(served, []);
    t.notMatch(await request(`${url}/metrics`, { ca, headers }), /kvd_leader|process_/);
    t.match(await range({ headers }), PROTECTED);
    t.match(await request(`${etcd}/metrics`, { ca, headers }), PROTECTED);
    const session = http2.connect(etcd, { ca });
    const grpc = { ':method': 'POST', ':path': '/etcdserverpb.KV/Range', 'content-type': 'application/grpc' };
    const [response] = await once(session.request({ ...grpc, ...headers }).end(Buffer.alloc(5)), 'response');
    t.match(response, { 'grpc-status': '16' }, 'unauthenticated');
    session.destroy();
    await t.rejects(connect({ endpoints, tls: { ca }, token }), {
      code: 'KVD_UNAUTHENTICATED',
      message: PROTECTED,
    });
  };
  await assertClosed('');
  await assertClosed('kvd_invented');
  t.match(await kvctl(`-e ${endpoints} --tls-ca ${flags[1]} status`), { stdout: /protected mode/ });
  t.match(await request('https://127.0.0.1:15001/v1/kv/a', { ca, method: 'PUT' }, '1'), /^200/, 'loopback');
  t.match(await request(`${url}/v1/kv/a`, { ca, ...client }), '200 1', 'a certificate');
  t.match(await range(client), /^200/);

  const token = (await kvctl(`-e ${endpoints} ${clientFlags} auth enable`)).stdout.trim();
  const headers = { authorization: `Bearer ${token}` };
  t.match(await request(`${url}/v1/kv/a`, { ca, headers }), '200 1', 'a token');
  t.match(await range({ headers }), /^200/);
  t.match(await request(`${url}/v1/kv/a`, { ca }), /^401/);
  t.match(await request(`${url}/v1/kv/a`, { ca, ...client }), /^401/, 'the certificate names no token');

  t.comment('disabling authentication closes the replica again, also for open connections');
  const watch = https.get(`${url}/v1/watch?prefix=a`, { ca, headers });
  const [events] = (await once(watch, 'response')) as [http.IncomingMessage];
  t.equal(events.statusCode, 200);
  const ended = text(events).catch(() => '');
  const disabled = await kvctl(`-e 127.0.0.1:15001 --tls-ca ${flags[1]} auth disable`, {
    KVCTL_TOKEN: token,
  });
  t.equal(disabled.code, 0, disabled.stderr);
  await ended;
  await assertClosed(token);
});

test('a log with TLS gives a caller without a certificate no state', inOwnNetwork(), async (t) => {
  const directory = t.testdir({});
  const { replica, ca } = await certificatesIn(path.join(directory, 'tls'));
  const options = { data: path.join(directory, 'data'), listen: '10.0.0.1:17001', admin: true, ...replica };
  const log = await openLog({ ...options, machine: { ...MACHINE }, tlsClients: 'optional' });
  t.teardown(() => log.close());
  for (const target of ['/v1/status', '/v1/members', '/v1/snapshot', SERVICE_PATHS['kvd/log'].status])
    t.match(await request(`https://10.0.0.1:17001${target}`, { ca }), /^401/, target);
  t.match(await request('https://10.0.0.1:17001/livez', { ca }), /^200/);
});

test(
  'a foreign host name is refused from any address, except for probes and metrics',
  inOwnNetwork(),
  async (t) => {
    const directory = t.testdir({});
    const flags = ['--insecure', '--etcd', '10.0.0.1:2380', '--allow-host', 'kvd.example'];
    await daemon(t, path.join(directory, 'store'), '10.0.0.1:15002', ...flags).ready();
    const data = path.join(directory, 'log');
    const log = await openLog({
      data,
      machine: { ...MACHINE },
      listen: '0.0.0.0:17002',
      advertise: '10.0.0.1:17002',
      admin: true,
      insecure: true,
    });
    t.teardown(() => log.close());
    // Without TLS, a page that reads from its own origin sends neither Origin nor Sec-Fetch-Site.
    const foreign = { headers: { host: 'page.example' } };
    for (const target of ['15002/v1/kv/a', '15002/v1/snapshot', '2380/v3/kv/range', '17002/v1/snapshot'])
      t.match(await request(`http://10.0.0.1:${target}`, foreign), /^403.*page\.example/, target);
    for (const address of ['10.0.0.1:15002', '10.0.0.1:2380', '10.0.0.1:17002', '127.0.0.1:17002'])
      for (const target of ['/livez', '/metrics'])
        t.match(await request(`http://${address}${target}`, foreign), /^200/, `${address}${target}`);
    t.match(await request('http://10.0.0.1:15002/v1/status', { headers: { host: 'kvd.example' } }), /^200/);
  },
);

test('credentials leave the machine without TLS only with insecure', inOwnNetwork(), async (t) => {
  const directory = t.testdir({});
  // The replica advertises the address of a forwarder, which records what crosses the network.
  const [local, remote] = ['127.0.0.1:15003', '10.0.0.1:15004'];
  await daemon(t, path.join(directory, 'data'), remote, '--listen', local).ready();
  let seen = '';
  const forwarder = createServer((from) => {
    const to = connectTcp(15_003, '127.0.0.1').on('error', () => from.destroy());
    from.on('data', (bytes) => (seen += bytes.toString('latin1'))).on('error', () => to.destroy());
    from.pipe(to).pipe(from);
  });
  await once(forwarder.listen(15_004, '10.0.0.1').unref(), 'listening');
  const token = 'kvd_secret';
  const env = { KVCTL_TOKEN: token, KVCTL_FROM_PASSWORD: token };
  const notSent = /was not sent[^]*insecure/;

  for (const source of [token, (): string => token])
    await t.rejects(connect({ endpoints: remote, token: source }), {
      code: 'KVD_BAD_REQUEST',
      message: notSent,
    });
  for (const words of [
    `-e ${remote} get a`,
    `-e ${remote} status`,
    `-e ${remote} member list`,
    `-e ${remote} token list`,
    `-e ${remote} snapshot save ${directory}/backup`,
    `-e ${remote} archive run ${directory}/archive`,
    `-e ${local} load --from http://${remote} --from-user root`,
  ]) {
    const { code, stdout, stderr } = await kvctl(words, env);
    t.not(code, 0, words);
    t.match(stdout + stderr, notSent);
  }

  t.comment('a client on loopback works, but does not dial the addresses that it learns');
  const kv = await connect({ endpoints: 'localhost:15003', token, consistency: 'stale' });
  await kv.put('a', '1');
  t.equal((await kv.get('a'))?.text(), '1');
  await kv.close();
  for (const words of ['status', 'member list', 'get a'])
    t.equal((await kvctl(`-e ${local} ${words}`, env)).code, 0, words);
  t.notMatch(seen, token);

  await (await connect({ endpoints: remote, token, insecure: true })).close();
  t.match(seen, token);
  t.match(await kvctl(`-e ${remote} --insecure get a`, env), { code: 0, stdout: '1' });
  t.match(await kvctl(`-e ${remote} member list`, { ...env, KVCTL_INSECURE: 'true' }), { code: 0 });
  t.match(await kvctl(`-e ${remote} get a`), { code: 0 }, 'without a token, there is nothing to protect');
});
