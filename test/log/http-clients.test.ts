/** Standard HTTP clients at a log's port: an EventSource, pools, proxies, and the name of a service. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import { type AddressInfo, connect } from 'node:net';
import path from 'node:path';
import { execFile } from 'node:child_process';
import { text } from 'node:stream/consumers';
import { promisify } from 'node:util';
import { EventSource } from 'eventsource';
import { type Test, test } from 'tap';
import { root } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';
import { call } from './support/admin.js';
import { ClientLogs, PATIENT, Recorder } from './support/client-logs.js';

function dial(t: Test, { address }: { readonly address: string | null }) {
  const socket = connect(Number(address?.split(':')[1]), '127.0.0.1').on('error', () => undefined);
  t.teardown(() => void socket.destroy());
  return socket;
}

const commandOf = (body: string, header = ''): string =>
  `POST /v1/log/commands HTTP/1.1\r\nHost: h\r\n${header}Content-Length: ${body.length}\r\n\r\n${body}`;

test('an EventSource outlasts a replica that cannot serve it', async (t) => {
  const logs = new ClientLogs(t);
  const log = await logs.openOne();
  const url = `http://${log.address}/v1/log/entries?from=1`;
  const source = new EventSource(url);
  t.teardown(() => source.close());
  const commands: unknown[] = [];
  source.addEventListener('message', ({ data }) => commands.push(JSON.parse(data).command));
  await log.submit('before');
  await until(() => commands.length === 1, 'the first command');
  await log.backup().then((backup) => backup.destroy());
  await log.close();
  const restored = Promise.withResolvers<void>();
  const machine = new (class extends Recorder {
    override restore = (chunks: AsyncIterable<Uint8Array>) =>
      restored.promise.then(() => super.restore(chunks));
  })();
  let isRefused = false;
  source.addEventListener('ended', ({ data }) => (isRefused ||= /is starting/.test(data)));
  const reopened = logs.openOne({ listen: log.address ?? '', machine });
  await until(() => isRefused, 'the refusal');
  t.equal((await fetch(url)).status, 503, 'other clients still get the status');
  restored.resolve();
  await (await reopened).submit('after', PATIENT);
  await until(() => commands.length === 2, 'the second command');
  t.strictSame(commands, ['before', 'after']);
  const headers = { 'Last-Event-ID': '' };
  t.match(await (await fetch(`${url}&follow=false`, { headers })).text(), /^id: 1$/m, 'an empty id is none');
});

test('an unused connection and a slow upload outlast the time for headers', async (t) => {
  const log = await new ClientLogs(t).openOne();
  const [unused, uploading] = [dial(t, log), dial(t, log)];
  const request = commandOf('"ab"', 'Connection: close\r\n');
  uploading.write(request.slice(0, -2));
  await once(unused, 'connect');
  const stuck = dial(t, log);
  stuck.write('POST /v1/log/commands HTTP/1.1\r\n');
  t.match(await text(stuck), /^HTTP.1.1 408 .*took too long/s);
  unused.write(request);
  uploading.write(request.slice(-2));
  for (const socket of [unused, uploading]) t.match(await text(socket), /^HTTP.1.1 200 /);
});

test('unused connections make way for one that sends a request', async (t) => {
  const log = await new ClientLogs(t).openOne({ clients: undefined, admin: true });
  for (let round = 0; round < 6; round += 1)
    await Promise.all(Array.from({ length: 100 }, () => once(dial(t, log), 'connect')));
  t.equal((await call(log, '/livez')).status, 200);
});

test('pipelined requests are served in order, and bad input behind one is not taken for its response', async (t) => {
  const log = await new ClientLogs(t).openOne();
  const [pipelined, garbled] = [dial(t, log), dial(t, log)];
  pipelined.write(commandOf('"a"').repeat(2) + commandOf('"b"', 'Connection: close\r\n'));
  t.match(await text(pipelined), /"result":1.*"result":2.*"result":3/s);
  garbled.write(`${commandOf('"c"')}\0garbage\r\n\r\n`);
  t.equal(await text(garbled).catch(() => ''), '');
});

test('allowHost admits the name of a service', async (t) => {
  const log = await new ClientLogs(t).openOne({ allowHost: 'Ledger.shop.svc', admin: true });
  const as = (host: string) =>
    call(log, '/v1/log/commands', { method: 'POST', body: '1', headers: { host } });
  t.match(await as('ledger.shop.svc:80'), { status: 200 });
  t.match(await as('other.shop.svc'), { status: 403, text: /allowHost: 'other.shop.svc'/ });
  t.match(await call(log, '/v1/status', { headers: { host: 'ledger.shop.svc' } }), { status: 200 });
});

test("ledger_client.py repeats a command after a proxy's error page", async (t) => {
  const log = await new ClientLogs(t).openOne();
  const statuses = [502, 503, 500, 408];
  const proxy = createServer((request, response) => {
    const status = statuses.shift();
    if (status !== undefined) return void response.writeHead(status).end('<html>error</html>');
    const headers = { 'Idempotency-Key': String(request.headers['idempotency-key']) };
    void text(request)
      .then((body) => call(log, request.url ?? '', { method: 'POST', body, headers }))
      .then((answer) => response.writeHead(answer.status ?? 0).end(answer.text));
  }).listen(0, '127.0.0.1');
  t.teardown(() => void proxy.close());
  await once(proxy, 'listening');
  const address = `127.0.0.1:${(proxy.address() as AddressInfo).port}`;
  const running = promisify(execFile)('python3', [
    path.join(root, 'docs/examples/ledger_client.py'),
    address,
  ]);
  running.child.stdin?.end('"a"\n');
  t.strictSame(JSON.parse((await running).stdout), { result: 1 });
});
