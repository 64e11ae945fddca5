/** A request that a proxy has forwarded is not local, and kvd's own requests go through no proxy. */
import { once } from 'node:events';
import http, { type IncomingMessage } from 'node:http';
import http2 from 'node:http2';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { freePorts } from '@kvd/processes';
import { type Test, test } from 'tap';
import { Counters, freeAddress } from '../log/support/counters.js';
import { KvdProcess, untilReady } from '../support/kvd-process.js';
import { kvctlBin, runProgram } from '../support/cluster.js';

const FORWARDED = [
  { forwarded: 'for=192.0.2.7' },
  { 'x-forwarded-for': '192.0.2.7' },
  { 'x-real-ip': '192.0.2.7' },
];
const UPGRADE = {
  connection: 'Upgrade',
  upgrade: 'websocket',
  'sec-websocket-version': '13',
  'sec-websocket-key': Buffer.alloc(16).toString('base64'),
};

async function statusOf(url: string, headers: Record<string, string>): Promise<number> {
  const request = http.get(url, { headers, agent: false });
  const [response] = (await Promise.race([once(request, 'response'), once(request, 'upgrade')])) as [
    IncomingMessage,
  ];
  response.socket.destroy();
  return response.statusCode ?? 0;
}

async function startStore(t: Test, ...flags: readonly string[]) {
  const [port = 0, etcdPort = 0] = await freePorts(2);
  const [address, etcd] = [`127.0.0.1:${port}`, `127.0.0.1:${etcdPort}`];
  const data = path.join(t.testdir({}), 'data');
  await new KvdProcess(t, [
    '--id',
    '1',
    '--peers',
    `1=${address}`,
    '--data',
    data,
    '--etcd',
    etcd,
    ...flags,
  ]).ready();
  await untilReady(port);
  return { port, address, etcd };
}

test('the store serves a forwarded request only for a token', async (t) => {
  const { address, etcd } = await startStore(t);
  const session = http2.connect(`http://${etcd}`);
  t.teardown(() => session.destroy());
  const isRangeServed = async (headers: object): Promise<boolean> => {
    const call = { ':method': 'POST', ':path': '/etcdserverpb.KV/Range', 'content-type': 'application/grpc' };
    const stream = session.request({ ...call, ...headers }).end(Buffer.from('00000000030a0161', 'hex'));
    return (await stream.toArray()).length > 0;
  };
  const jsonRange = async (headers: Record<string, string>): Promise<number> =>
    (await fetch(`http://${etcd}/v3/kv/range`, { method: 'POST', body: '{"key":"YQ=="}', headers })).status;

  for (const headers of FORWARDED as Record<string, string>[]) {
    t.equal(await statusOf(`http://${address}/v1/snapshot`, headers), 401);
    t.equal(await statusOf(`http://${address}/readyz`, headers), 200);
    for (const target of ['/client', '/peer'])
      t.equal(await statusOf(`http://${address}${target}`, { ...UPGRADE, ...headers }), 401, target);
    t.same([await isRangeServed(headers), await isRangeServed({})], [false, true], 'gRPC, on one connection');
    t.same([await jsonRange(headers), await jsonRange({})], [401, 200]);
  }

  const token = (await runProgram(kvctlBin, ['-e', address, 'auth', 'enable'])).stdout.trim();
  const proxied = { 'x-forwarded-for': '192.0.2.7' };
  t.equal(
    await statusOf(`http://${address}/v1/snapshot`, { ...proxied, authorization: `Bearer ${token}` }),
    200,
  );
  t.notMatch(await (await fetch(`http://${address}/v1/status`, { headers: proxied })).text(), /members/);
});

test('a log serves a forwarded request only with insecure', async (t) => {
  const logs = new Counters(t);
  for (const insecure of [false, true]) {
    const { address } = await logs.open(`${insecure}`, {
      listen: await freeAddress(),
      admin: true,
      insecure,
    });
    const headers = { 'x-forwarded-for': '192.0.2.7' };
    for (const target of ['/v1/snapshot', '/v1/members', '/log/status'])
      t.equal(await statusOf(`http://${address}${target}`, headers), insecure ? 200 : 401, target);
    t.equal(await statusOf(`http://${address}/log/peer`, { ...UPGRADE, ...headers }), insecure ? 101 : 401);
    t.equal(await statusOf(`http://${address}/livez`, headers), 200);
  }
});

test('the health check and kvctl ignore HTTP_PROXY', async (t) => {
  const { port, address } = await startStore(t);
  const proxy = http.createServer((_request, response) => response.writeHead(502).end());
  const [proxyPort] = await freePorts(1);
  await once(proxy.listen(proxyPort, '127.0.0.1'), 'listening');
  t.teardown(() => proxy.close());
  const url = `http://127.0.0.1:${proxyPort}`;
  const env = { NODE_USE_ENV_PROXY: '1', HTTP_PROXY: url, http_proxy: url, NO_PROXY: '', no_proxy: '' };
  const health = fileURLToPath(new URL('../../packages/store/daemon/dist/health.js', import.meta.url));
  t.match(await runProgram(health, [], { env: { ...env, KVD_LISTEN: `0.0.0.0:${port}` } }), { code: 0 });
  for (const words of [['status'], ['put', 'a', '1']])
    t.match(await runProgram(kvctlBin, ['-e', address, ...words], { env }), { code: 0 });
});
