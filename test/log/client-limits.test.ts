/** The limits on what clients may hold at a replica: each refuses at once, and leaves the other clients their share. */
import { once } from 'node:events';
import { Agent, type IncomingMessage, request, type RequestOptions } from 'node:http';
import { text } from 'node:stream/consumers';
import type { Log } from '@kvd/log-library';
import { test } from 'tap';
import { type ClientResponse, encodeClientRequest } from '../../packages/common/protocol/src/machine.js';
import { until } from '../support/kvd-process.js';
import { ClientLogs, metricOf } from './support/client-logs.js';
import { rawClient } from './support/raw-client.js';

/** A second caller needs a second loopback address. */
const ON_LINUX = { skip: process.platform !== 'linux' };
const OTHER_CALLER = { localAddress: '127.0.0.2', agent: false };

/** Resolves with the headers, and reads nothing of the body. */
async function send(log: Log, path: string, options: RequestOptions): Promise<IncomingMessage> {
  const sent = request(`http://${log.address}/v1/log/${path}`, options).end();
  const [response] = (await once(sent, 'response')) as [IncomingMessage];
  return response.on('error', () => undefined);
}

const untilMetric = (log: Log, name: string, isReached: (value: number) => boolean) =>
  until(async () => isReached(await metricOf(log, `kvd_machine_client_${name}`)), name);

test('a caller that has taken all connections is refused, and another is served', ON_LINUX, async (t) => {
  const logs = new ClientLogs(t);
  const log = await logs.openOne();
  const agents = Array.from({ length: 1_000 }, () => new Agent({ keepAlive: true }));
  t.teardown(() => agents.forEach((agent) => agent.destroy()));
  const query = async (options: RequestOptions): Promise<string> =>
    text(await send(log, 'queries/count', { method: 'POST', ...options }));
  for (let at = 0; at < agents.length; at += 100)
    await Promise.all(agents.slice(at, at + 100).map((agent) => query({ agent })));
  t.match(await query({ agent: false }), /KVD_OVERLOADED.*too many connections/);
  await t.rejects(logs.connect(log, { failFast: true }), { message: /too many connections/ });
  t.match(await query({ agent: agents[0] }), /"result":0/, 'an open connection is still served');
  t.match(await query(OTHER_CALLER), /"result":0/);
  for (const agent of agents) agent.destroy();
  await untilMetric(log, 'connections', (count) => count === 0);
  t.equal(await (await logs.connect(log)).submit('a'), 1);
});

test('a caller that has taken all readers is refused, and another is served', ON_LINUX, async (t) => {
  const logs = new ClientLogs(t);
  const log = await logs.openOne();
  await log.submit('a');
  const readers = await Promise.all(
    Array.from({ length: 256 }, () => send(log, 'entries', { agent: false })),
  );
  t.ok(readers.every(({ statusCode }) => statusCode === 200));
  t.match(await text(await send(log, 'entries', { agent: false })), /KVD_OVERLOADED.*too many readers/);
  t.match(await text(await send(log, 'entries?follow=false', OTHER_CALLER)), /"command":"a"/);
  const client = await logs.connect(log);
  await t.rejects(client.entries({ timeoutMs: 100 }).next(), { message: /too many readers/ });
  const waiting = client.entries().next();
  for (const reader of readers) reader.destroy();
  t.match(await waiting, { value: { command: 'a' } });
});

test('at the limit on sessions, a new client is refused, and one in use keeps its session', async (t) => {
  const logs = new ClientLogs(t);
  const log = await logs.openOne();
  const first = await logs.connect(log);
  t.equal(await first.submit('a'), 1);
  const greedy = await rawClient(log);
  t.teardown(() => greedy.ws.terminate());
  const responses: ClientResponse[] = [];
  while (responses.length < 10_000) {
    const keys = Array.from({ length: 1_000 }, (_, n) => String(responses.length + n).padStart(32, 'a'));
    responses.push(...(await Promise.all(keys.map((key) => greedy.request({ type: 'open-session', key })))));
  }
  t.match(
    responses.filter(({ type }) => type !== 'session'),
    { length: 1, 0: { code: 'KVD_OVERLOADED' } },
  );
  const late = await logs.connect(log);
  await t.rejects(late.submit('b'), {
    code: 'KVD_OVERLOADED',
    outcome: 'not-done',
    message: /too many sessions/,
  });
  t.equal(await first.submit('c'), 2);
  await first.close();
  await untilMetric(log, 'sessions', (count) => count === 9_999);
  t.equal(await late.submit('d'), 3);
});

test('a reader that reads nothing is sent only a few pages, delays nobody, and misses nothing', async (t) => {
  const logs = new ClientLogs(t);
  const log = await logs.openOne({ retainBytes: 2 ** 30 });
  const client = await logs.connect(log);
  const count = 48;
  for (let n = 0; n < count; n += 1) await client.submit('x'.repeat(1_000_000));
  const slowStream = await send(log, 'entries?from=1&follow=false', { agent: false });
  const slowIterator = client.entries({ from: 1, follow: false });
  await slowIterator.next();
  t.equal((await Array.fromAsync(client.entries({ from: 1, follow: false }))).length, count);
  const sent = Number(
    /^kvd_machine_client_calls_total\{.*type="entries".*\} (\d+)$/m.exec(await log.metrics())?.[1],
  );
  t.ok(sent - count < count / 2, `${sent - count} entries were sent to the two slow readers`);
  t.equal((await Array.fromAsync(slowIterator)).length, count - 1);
  t.equal((await text(slowStream)).match(/^id: /gm)?.length, count);
});

test('while a client reads nothing, its results stay in its session, and it then gets them all', async (t) => {
  const logs = new ClientLogs(t);
  const log = await logs.openOne();
  const slow = await rawClient(log);
  t.teardown(() => slow.ws.terminate());
  const key = 'a'.repeat(32);
  const { number } = (await slow.request({ type: 'open-session', key })) as ClientResponse<'session'>;
  const bytes = Buffer.from('{"resultBytes":1000000}');
  const calls = Array.from({ length: 48 }, (_, at) => ({ sequence: at + 1, id: '', bytes }));
  let receivedBytes = 0;
  slow.ws.on('message', (frame: Buffer) => (receivedBytes += frame.length)).pause();
  void slow.request({ type: 'submit', key, number, after: 0, acknowledged: 0, isRetry: false, calls });
  await untilMetric(log, 'result_bytes', (total) => total > 48_000_000);
  t.equal(await (await logs.connect(log)).submit('a'), 49);
  t.ok((await metricOf(log, 'kvd_machine_client_pending_bytes')) > 0, 'the batch is not answered yet');
  slow.ws.resume();
  await until(() => receivedBytes > 48_000_000, 'the results');
  await untilMetric(log, 'pending_bytes', (total) => total === 0);
});

test('a query that is canceled before it has begun counts until its read has ended, and never runs', async (t) => {
  const logs = new ClientLogs(t);
  let runs = 0;
  const log = await logs.openOne({ clients: { check: () => true, queries: { count: () => ++runs } } });
  const { ws, request: ask } = await rawClient(log);
  t.teardown(() => ws.terminate());
  const query = { type: 'query', name: 'count', args: new Uint8Array(0) } as const;
  const pair = [
    encodeClientRequest(100, query),
    encodeClientRequest(101, { type: 'cancel-query', query: 100 }),
  ];
  ws.send(Buffer.concat(pair));
  await ask(query);
  t.equal(runs, 1);
  ws.send(Buffer.concat([...pair, ...pair]));
  t.match(String((await once(ws, 'close'))[1]), /request id 100 is in use/);
});

test('small commands in chunks count by their size', async (t) => {
  const log = await new ClientLogs(t).openOne();
  const options = { method: 'POST', agent: false, headers: { 'Kvd-Timeout-Ms': 60_000 } };
  const requests = Array.from({ length: 100 }, () =>
    request(`http://${log.address}/v1/log/commands`, options),
  );
  await Promise.all(requests.map((each) => new Promise((resolve) => each.write('1', resolve))));
  const responses = await Promise.all(requests.map((each) => once(each.end('2'), 'response')));
  t.strictSame(new Set(responses.map(([response]) => response.resume().statusCode)), new Set([200]));
});
