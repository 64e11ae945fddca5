/**
 * Tests the limits on the resources that clients can make a replica hold, including clients that have not authenticated
 * yet or never will.
 */
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { type ClientHttp2Session, type ClientHttp2Stream, connect as connectHttp2 } from 'node:http2';
import { writeFileSync } from 'node:fs';
import { type AddressInfo, connect, type Server } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { freePorts } from '@kvd/processes';
import type { Refusal } from '@kvd/store-protocol';
import { type Test, test } from 'tap';
import { WebSocket } from 'ws';
import { kvdBin, startCluster } from '../../../../test/support/cluster.js';
import { until } from '../../../../test/support/kvd-process.js';
import { FakeReplica } from '../../daemon/test/fake-replica.js';
import { WatchRequest } from '../src/codec/kv-messages.js';
import type { EtcdPorts } from '../src/ports.js';
import { type EtcdLimits, EtcdServer, LIMITS } from '../src/server/etcd-server.js';
import { writeFrameHeader } from '../src/server/grpc-frames.js';

const MEMBERS = '/etcdserverpb.Cluster/MemberList';
const WATCH = '/etcdserverpb.Watch/Watch';
const REFUSAL: Refusal = { code: 'KVD_UNAUTHENTICATED', message: 'no' };

function createEtcd(t: Test, ports: Partial<EtcdPorts>, limits: Partial<EtcdLimits> = {}): Server {
  const all = {
    replica: new FakeReplica(),
    logins: { idOf: () => null },
    certificateIdentityOf: () => ({ token: '', refusal: null }),
    replicaClientOf: () => ({}),
    refusalOf: () => null,
    onAuthenticated: () => undefined,
    onRefused: () => undefined,
    checkOrigin: () => true,
    peerUrlOf: String,
    clientUrlsOf: () => [],
    ...ports,
  } as unknown as EtcdPorts;
  const etcd = new EtcdServer(all, { ...LIMITS, checkIntervalMs: 20, ...limits });
  t.teardown(() => etcd.close(0));
  return etcd.server;
}

async function serve(t: Test, ports: Partial<EtcdPorts>, limits: Partial<EtcdLimits> = {}): Promise<string> {
  const server = createEtcd(t, ports, limits).listen(0, '127.0.0.1');
  await once(server, 'listening');
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

function dial(t: Test, url: string): ClientHttp2Session {
  const session = connectHttp2(url);
  t.teardown(() => session.destroy());
  return session;
}

/** Returns the first bytes of a gRPC message of the given size. */
function beginningOf(size: number, sent: number): Buffer {
  const bytes = Buffer.alloc(5 + sent);
  bytes.writeUInt32BE(size, 1);
  return bytes;
}

function call(session: ClientHttp2Session, path: string): ClientHttp2Stream {
  const stream = session.request({ ':method': 'POST', ':path': path });
  stream.on('error', () => undefined);
  return stream;
}

async function statusOf(stream: ClientHttp2Stream): Promise<unknown> {
  const [headers] = (await once(stream, 'response')) as [Record<string, unknown>];
  return headers['grpc-status'];
}

test('an unauthenticated client is rejected before its message is read', async (t) => {
  for (const refusal of [REFUSAL, { ...REFUSAL, code: 'KVD_UNAVAILABLE' } as const]) {
    const url = await serve(t, { refusalOf: () => Promise.resolve(refusal) });
    const session = dial(t, url);
    for (const path of [MEMBERS, WATCH]) {
      const stream = call(session, path);
      stream.write(beginningOf(1_500_000, 60_000));
      t.equal(await statusOf(stream), refusal.code === 'KVD_UNAVAILABLE' ? '14' : '3', path);
    }
    const body = new ReadableStream({ start: (sending) => sending.enqueue(Buffer.from('{')) });
    const options = { method: 'POST', body, duplex: 'half' } as RequestInit;
    const answer = await fetch(`${url}/v3/cluster/member/list`, options);
    t.equal(answer.status, refusal.code === 'KVD_UNAVAILABLE' ? 503 : 400);
    t.equal((await fetch(`${url}/metrics`)).status, answer.status);
    t.equal((await fetch(`${url}/version`)).status, 200);
    t.equal((await fetch(`${url}/health`)).status, 200);
    const probe = call(session, '/grpc.health.v1.Health/Check');
    probe.end(beginningOf(0, 0));
    t.equal(await statusOf(probe), undefined, 'anybody may ask how the replica is');
  }
});

test('data that a client sends while it is being authorized is not lost', async (t) => {
  const judge: { pass?: () => void } = {};
  const judged = new Promise<null>((resolve) => {
    judge.pass = () => resolve(null);
  });
  let known = 0;
  const url = await serve(t, { refusalOf: () => judged, onAuthenticated: () => (known += 1) });
  const session = dial(t, url);
  const whole = call(session, MEMBERS);
  whole.end(beginningOf(0, 0));
  const half = call(session, MEMBERS);
  half.write(beginningOf(0, 0).subarray(0, 3));
  // More than the flow-control window of the stream allows.
  const long = call(session, WATCH);
  long.write(Buffer.concat(Array<Buffer>(20_000).fill(beginningOf(0, 0))));
  await new Promise((resolve) => session.ping(resolve));
  t.equal(known, 0);
  judge.pass?.();
  half.end(beginningOf(0, 0).subarray(3));
  for (const stream of [whole, half]) {
    const parts: Buffer[] = [];
    for await (const part of stream as AsyncIterable<Buffer>) parts.push(part);
    t.ok(Buffer.concat(parts).length > 5);
  }
  t.equal(known, 1, 'once for a connection');
  await new Promise<void>((resolve) => long.end(resolve));
  t.pass('the client got room for the rest');
});

test('incomplete messages share a fixed memory budget, and the oldest are evicted', async (t) => {
  const url = await serve(t, {}, { authenticatedBytes: 200_000 });
  const sessions = [dial(t, url), dial(t, url)];
  const ended: number[] = [];
  const streams: ClientHttp2Stream[] = [];
  for (let i = 0; i < 10; i += 1) {
    const session = sessions[i % 2] as ClientHttp2Session;
    const stream = call(session, i % 3 === 0 ? WATCH : MEMBERS);
    stream.on('response', (headers) => headers['grpc-status'] === '8' && ended.push(i));
    stream.on('trailers', (headers) => headers['grpc-status'] === '8' && ended.push(i));
    stream.resume();
    await new Promise((resolve) => stream.write(beginningOf(1_000_000, 49_995), resolve));
    await new Promise((resolve) => session.ping(resolve));
    streams.push(stream);
  }
  t.strictSame(ended, [0, 1, 2, 3, 4, 5]);
  const body = new ReadableStream({ start: (sending) => sending.enqueue(Buffer.alloc(190_000, '{')) });
  const options = { method: 'POST', body, duplex: 'half' } as RequestInit;
  const asked = fetch(`${url}/v3/cluster/member/list`, options);
  await until(() => ended.length === 10, 'a body over HTTP/1.1 to take the room of all others');
  const last = call(sessions[0] as ClientHttp2Session, MEMBERS);
  last.write(beginningOf(1_000_000, 49_995));
  t.equal((await asked).status, 429);
});

test('an incomplete message times out, but an idle watch does not', async (t) => {
  const url = await serve(t, {}, { timeoutMs: 100 });
  const session = dial(t, url);
  const watch = call(session, WATCH);
  let isOver = false;
  watch.once('close', () => (isOver = true));
  watch.write(beginningOf(0, 0));
  const trailers = async (stream: ClientHttp2Stream): Promise<unknown> => {
    stream.resume();
    return ((await once(stream, 'trailers')) as [Record<string, unknown>])[0]['grpc-status'];
  };
  const half = call(session, WATCH);
  half.write(beginningOf(1_000, 10));
  t.equal(await trailers(half), '4');
  for (const path of [MEMBERS, '/grpc.health.v1.Health/Check'])
    t.equal(await statusOf(call(session, path)), '4', `${path}, of which nothing came`);
  t.equal(isOver, false);
});

/** A replica that counts the queries for a watch's progress. */
class Counting extends FakeReplica {
  asked = 0;

  override deliveredThrough(): number {
    this.asked += 1;
    return 1;
  }
}

const PROGRESS = Buffer.from(WatchRequest.encode({ progress_request: {} }, 5));
const ASKED = 100_000;

test('a client that does not read its responses gets backpressure, and receives them all once it reads', async (t) => {
  const replica = new Counting();
  const url = await serve(t, { replica });
  const watch = call(dial(t, url), WATCH);
  watch.write(Buffer.concat(Array<Buffer>(ASKED).fill(writeFrameHeader(PROGRESS))));
  await once(watch, 'response');
  await until(() => replica.asked > 5_000, 'the first questions to be answered');
  // Each round trip gives the replica time to read what has arrived.
  for (let i = 0; i < 20; i += 1) await new Promise((resolve) => watch.session?.ping(resolve));
  t.ok(replica.asked < ASKED / 4, `${replica.asked} answers wait`);
  let bytes = 0;
  watch.on('data', (part: Buffer) => (bytes += part.length));
  await until(() => replica.asked === ASKED, 'the last question to be answered');
  await until(() => bytes > 0 && bytes % ASKED === 0, 'all answers to come');
});

test('a client that never reads is disconnected', async (t) => {
  const replica = new Counting();
  const url = await serve(t, { replica }, { ms: 200, waitingBytes: 100_000 });
  const session = dial(t, url);
  const watch = call(session, WATCH);
  watch.write(Buffer.concat(Array<Buffer>(ASKED).fill(writeFrameHeader(PROGRESS))));
  // The connection is reset if the server still has unread requests.
  await new Promise((resolve) => session.on('error', () => undefined).on('close', resolve));
  t.ok(replica.asked < ASKED / 4, `${replica.asked} answers`);
});

test('a WebSocket that does not read its responses gets backpressure, and receives them all once it reads', async (t) => {
  const replica = new Counting();
  // The operating system buffers a few hundred KB for a Unix socket, but several MB for TCP.
  const file = path.join(tmpdir(), `kvd-etcd-${randomUUID().slice(0, 8)}.sock`);
  await once(createEtcd(t, { replica }).listen(file), 'listening');
  const socket = new WebSocket('ws://127.0.0.1/v3/watch', { createConnection: () => connect(file) });
  t.teardown(() => socket.terminate());
  await once(socket, 'open');
  socket.pause();
  // Each text frame holds a thousand requests.
  const text = Array<string>(1_000).fill('{"progress_request":{}}').join('\n');
  const texts = 40;
  for (let i = 0; i < texts; i += 1) socket.send(text);
  await until(() => replica.asked > 5_000, 'the first questions to be answered');
  let before = -1;
  await until(() => {
    const isStill = before === replica.asked;
    before = replica.asked;
    return isStill;
  }, 'no more answers to be made');
  t.ok(replica.asked < texts * 1_000, `${replica.asked} answers`);
  let answers = 0;
  socket.on('message', () => (answers += 1));
  socket.resume();
  await until(() => answers === texts * 1_000, 'all answers to come');
});

test('unauthenticated connections do not crowd out other clients', {
  skip: process.platform !== 'linux',
}, async (t) => {
  const [port = 0] = await freePorts(1);
  const program = path.join(t.testdir(), 'kvd.cjs');
  const limit = `execFileSync('prlimit', ['--nofile=400', '--pid', String(process.pid)]);`;
  writeFileSync(
    program,
    `const { execFileSync } = require('node:child_process');\n${limit}\nrequire(${JSON.stringify(kvdBin)});\n`,
  );
  const cluster = await startCluster({
    replicas: 1,
    flags: ['--etcd', `127.0.0.1:${port}`],
    programOf: () => program,
  });
  t.teardown(() => cluster.close());
  const known = dial(t, `http://127.0.0.1:${port}`);
  const asked = call(known, '/etcdserverpb.KV/Range');
  asked.end(writeFrameHeader(Buffer.from([0, 0, 0, 0, 0, 0x0a, 1, 0x61])));
  await once(asked, 'response');
  for (let i = 0; i < 150; i += 1) {
    const socket = connect(port, '127.0.0.1');
    t.teardown(() => socket.destroy());
    socket.on('error', () => undefined);
    socket.write('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n');
    // A response shows that the connection was accepted.
    t.ok((await Promise.race([once(socket, 'data'), once(socket, 'close')]))[0] instanceof Buffer);
  }
  t.notOk(known.destroyed, 'whoever has asked stays');
});
