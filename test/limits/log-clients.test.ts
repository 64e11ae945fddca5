/**
 * Asks a replica of kvd/log for ten times what each limit on its clients allows (LOG-DETAILS.md). Its memory must stay below a cap,
 * and a client that behaves must still be served, although it is the same caller.
 */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { connectLog } from '@kvd/client';
import { type Test, test } from 'tap';
import { type ClientResponse, decodeOutcome } from '../../packages/common/protocol/src/machine.js';
import { freeAddress } from '../log/support/counters.js';
import { rawClient } from '../log/support/raw-client.js';
import { root } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';
import { IS_FULL_RUN } from '../support/scale.js';
import { MIB, times } from './support/cases.js';

/** It includes garbage. */
const MEMORY_CAP_MIB = 1024;
/** For the limits that take long to fill. */
const TIMES = IS_FULL_RUN ? 10 : 2;
/** Each direction's half of the budget. */
const TRANSFER_BYTES = 128 * MIB;
const LARGE = 1_000_000;
const LARGE_NUMBER = Buffer.from(String(LARGE));

async function startReplica(t: Test, stateMib = 0) {
  const data = mkdtempSync(path.join(tmpdir(), 'kvd-log-'));
  const address = await freeAddress();
  const options = JSON.stringify({ data, listen: address, retainBytes: 2 ** 30, stateMib });
  const child = fork(path.join(root, 'test/limits/support/log-replica.mjs'), [options]);
  const exited = once(child, 'exit');
  await once(child, 'message');
  const client = await connectLog({ endpoints: address, timeoutMs: 60_000 });
  const sockets: { destroy(): void }[] = [];
  t.teardown(async () => {
    for (const socket of sockets) socket.destroy();
    await client.close();
    child.kill('SIGKILL');
    await exited;
    rmSync(data, { recursive: true });
  });
  const report = async () => {
    child.send(0);
    return (await once(child, 'message'))[0] as { metrics: string; peakMib: number };
  };
  const metric = async (name: string, label = ''): Promise<number> =>
    Number(
      new RegExp(`^kvd_machine_client_${name}\\{.*${label}.*\\} (\\S+)$`, 'm').exec(
        (await report()).metrics,
      )?.[1],
    );
  return {
    client,
    metric,
    until: (name: string, label: string, isReached: (value: number) => boolean) =>
      until(async () => isReached(await metric(name, label)), name),
    async webSocket() {
      const raw = await rawClient({ address });
      sockets.push({ destroy: () => raw.ws.terminate() });
      raw.ws.on('error', () => undefined);
      return raw;
    },
    /** It reads nothing until it gets a listener. */
    socket(...chunks: (string | Uint8Array)[]): Socket {
      const socket = connect(Number(address.split(':')[1]), '127.0.0.1').on('error', () => undefined);
      sockets.push(socket);
      for (const chunk of chunks) socket.write(chunk);
      return socket;
    },
    /** A large command, its result and that of a query get through, and all is released once the others have gone. */
    async verify(capMib = MEMORY_CAP_MIB): Promise<void> {
      t.equal(await client.submit('x'.repeat(LARGE)), null);
      t.equal(((await client.submit(LARGE)) as Uint8Array).length, LARGE);
      t.equal((await client.query<Uint8Array>('sized', LARGE)).length, LARGE);
      for (const socket of sockets) socket.destroy();
      for (const direction of ['"in"', '"out"'])
        await this.until('transfer_bytes', direction, (n) => n === 0);
      await this.until('pending_bytes', '', (bytes) => bytes === 0);
      const { peakMib } = await report();
      t.ok(peakMib < capMib, `${Math.round(peakMib)} MiB`);
    },
  };
}

const postHead = (route: string, header: string): string =>
  `POST /v1/log/${route} HTTP/1.1\r\nHost: h\r\n${header}\r\n\r\n`;
const sizedQuery = (bytes: number): string =>
  postHead('queries/sized', `Content-Length: ${String(bytes).length}`) + bytes;
const isRefusal = (response: ClientResponse): boolean =>
  response.type === 'error' && response.code === 'KVD_OVERLOADED';
const isNearlyFull = (bytes: number): boolean => bytes > 0.9 * TRANSFER_BYTES;

test('results of queries that nobody reads', async (t) => {
  const replica = await startReplica(t);
  const raws = await Promise.all(times(170, () => replica.webSocket()));
  for (const { ws } of raws) ws.pause();
  // The kernel's buffers take the first results.
  await until(async () => {
    for (const { request } of raws)
      void times(8, () => request({ type: 'query', name: 'sized', args: LARGE_NUMBER }));
    return isNearlyFull(await replica.metric('transfer_bytes', '"out"'));
  }, 'a full budget');
  await replica.verify();
});

test('results of queries that are asked and read all at once', async (t) => {
  const replica = await startReplica(t);
  const raws = await Promise.all(times(200, () => replica.webSocket()));
  // The kernel's buffers grow in the first round, and then take whole results without a wait.
  for (let round = 0; round < 3; round += 1)
    await Promise.all(
      raws.flatMap(({ request }) =>
        times(8, () => request({ type: 'query', name: 'sized', args: LARGE_NUMBER })),
      ),
    );
  await replica.verify(640);
});

test('HTTP responses that nobody reads', async (t) => {
  const replica = await startReplica(t);
  times(170, () => replica.socket(sizedQuery(LARGE).repeat(8)));
  // The replica closes connections that have stalled, so others follow them.
  await until(async () => {
    times(2, () => replica.socket(sizedQuery(LARGE).repeat(8)));
    return isNearlyFull(await replica.metric('transfer_bytes', '"out"'));
  }, 'a full budget');
  await replica.verify();
});

test('bodies and messages that never end', async (t) => {
  const replica = await startReplica(t);
  const bytes = Buffer.alloc(2 * MIB);
  const body = bytes.subarray(0, LARGE);
  const upgrade = 'Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13';
  const handshake = `GET /log/client HTTP/1.1\r\nHost: h\r\n${upgrade}\r\nSec-WebSocket-Key: ${'A'.repeat(22)}==\r\n\r\n`;
  /** A binary message of 2.25 MiB, with a mask of zeros. */
  const frameHead = Buffer.from('82ff000000000024000000000000', 'hex');
  times(100, () => replica.socket(postHead('commands', `Content-Length: ${MIB}`), body));
  times(100, () => replica.socket(postHead('commands', 'Transfer-Encoding: chunked'), '100000\r\n', body));
  await replica.until('transfer_bytes', '"in"', isNearlyFull);
  for (let round = 0; round < 11; round += 1)
    await Promise.all(
      times(50, () => replica.socket(handshake, frameHead)).map(
        (socket) => new Promise((resolve) => socket.write(bytes, resolve)),
      ),
    );
  await replica.verify();
});

test('pending queries that never return, with arguments that are much larger once decoded', async (t) => {
  const replica = await startReplica(t);
  const args = Buffer.from(`[${'[],'.repeat(10_000)}"${'x'.repeat(LARGE - 30_000)}"]`);
  const raws = await Promise.all(times(53, () => replica.webSocket()));
  let refusals = 0;
  for (const { request } of raws)
    void times(8, () => request({ type: 'query', name: 'never', args }).then(() => (refusals += 1)));
  await until(() => refusals >= 8 * raws.length - 44, 'the refusals');
  for (const { ws } of raws) ws.terminate();
  await replica.verify();
});

test('readers that take one page of large entries', async (t) => {
  const replica = await startReplica(t);
  for (let n = 0; n < 4; n += 1) await replica.client.submit(new Uint8Array(LARGE / 2));
  const raws = await Promise.all(times(20, () => replica.webSocket()));
  const page = { type: 'read-entries', from: 1, follow: true, unknownOutcomes: false } as const;
  const responses = await Promise.all(
    raws.flatMap(({ request }) => times(128, (reader) => request({ ...page, reader }))),
  );
  t.ok(responses.filter(isRefusal).length >= 9 * 256);
  await replica.verify();
});

test('copies of a large state that take one page', async (t) => {
  const replica = await startReplica(t, 64);
  const raws = await Promise.all(times(20, () => replica.webSocket()));
  const responses = await Promise.all(
    raws.flatMap(({ request }) => times(8, (reader) => request({ type: 'read-snapshot', reader, from: 0 }))),
  );
  t.equal(responses.filter(isRefusal).length, 9 * 16);
  await replica.verify(512);
});

test('results of clients that have gone without an acknowledgment', async (t) => {
  const replica = await startReplica(t);
  const submit = async (name: number, count: number, shouldRead: boolean) => {
    const { ws, request } = await replica.webSocket();
    const key = String(name).padStart(32, 'a');
    const { number } = (await request({ type: 'open-session', key })) as ClientResponse<'session'>;
    const calls = times(count, (at) => ({ sequence: at + 1, id: '', bytes: LARGE_NUMBER }));
    const batch = { type: 'submit', key, number, after: 0, acknowledged: 0, isRetry: false, calls } as const;
    await request(batch);
    if (!shouldRead) ws.terminate();
    return async () => ((await request(batch)) as ClientResponse<'outcomes'>).outcomes.map(decodeOutcome)[0];
  };
  // Its session is both the oldest and the largest.
  const repeat = await submit(0, 40, true);
  for (let name = 1; name <= (TIMES * 256 * MIB) / (32 * LARGE); name += 1) await submit(name, 32, false);
  t.equal((await repeat())?.type, 'returned', 'a connected client has lost nothing');
  await replica.verify();
});

test('connections, pipelined requests and sessions', async (t) => {
  const replica = await startReplica(t);
  const ended = (socket: Socket) =>
    new Promise((resolve) => socket.once('data', resolve).once('close', resolve));
  const flood = postHead('queries/never', 'Kvd-Timeout-Ms: 60000').repeat(20_000);
  await Promise.all(times(5, () => ended(replica.socket(flood))));
  const pipeline = replica.socket(
    sizedQuery(1).repeat(2_000),
    postHead('queries/sized', 'Connection: close'),
  );
  t.equal((await text(pipeline)).match(/200 OK/g)?.length, 2_001, 'their requests no longer count');
  await replica.client.submit(0);
  const { request } = await replica.webSocket();
  let sessions = 0;
  for (let round = 0; round < 2.5 * TIMES; round += 1) {
    const keys = times(4_000, (n) => String(4_000 * round + n).padStart(32, 'a'));
    const responses = await Promise.all(keys.map((key) => request({ type: 'open-session', key })));
    sessions += responses.filter((response) => !isRefusal(response)).length;
  }
  t.equal(sessions, 9_999);
  for (let round = 0; round < 10 * TIMES; round += 1)
    await Promise.all(times(100, () => ended(replica.socket(sizedQuery(1)))));
  await replica.until('connections', '', (count) => count === 1_000);
  await replica.verify();
});

test('values with a million levels', async (t) => {
  const replica = await startReplica(t);
  const { request } = await replica.webSocket();
  const json = `${'['.repeat(LARGE / 2)}${']'.repeat(LARGE / 2)}`;
  const message = /has more than 100 levels/;
  for (const args of [Buffer.alloc(LARGE, 0x91).fill(0, LARGE - 1), Buffer.from(json)]) {
    const { outcomes } = (await request({
      type: 'query',
      name: 'sized',
      args,
    })) as ClientResponse<'outcomes'>;
    t.match(outcomes.map(decodeOutcome), [{ message }]);
  }
  const [response] = await once(
    replica.socket(postHead('commands', `Content-Length: ${LARGE}`), json),
    'data',
  );
  t.match(String(response), message);
  await replica.verify(256);
});
