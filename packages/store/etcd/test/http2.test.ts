/** Tests this package's HTTP/2 server against the Node.js client, and against input that violates the protocol. */
import { once } from 'node:events';
import { type ClientHttp2Session, connect as connectHttp2, type IncomingHttpHeaders } from 'node:http2';
import { type AddressInfo, connect, createServer } from 'node:net';
import { Duplex } from 'node:stream';
import { type Test, test } from 'tap';
import { FakeReplica } from '../../daemon/test/fake-replica.js';
import { until } from '../../../../test/support/kvd-process.js';
import { Http2Connection } from '../src/http2/connection.js';
import { FLAG, FRAME, frame, FRAME_HEADER_BYTES } from '../src/http2/frames.js';
import { encodeHeaders, type HeaderMap } from '../src/http2/hpack.js';
import type { Stream } from '../src/http2/stream.js';
import type { EtcdPorts } from '../src/ports.js';
import { CallAuthenticator } from '../src/server/call-authenticator.js';
import { EtcdServer } from '../src/server/etcd-server.js';
import { JsonGateway } from '../src/server/json-gateway.js';
import { UploadLimiter } from '../src/server/upload-limiter.js';

const OK = encodeHeaders([[':status', '200']]);
const END = encodeHeaders([['end', 'yes']]);
const REQUEST = encodeHeaders([
  [':method', 'POST'],
  [':scheme', 'http'],
  [':path', '/'],
]);
const PREFACE = 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n';

async function serve(
  t: Test,
  onStream: (stream: Stream, headers: HeaderMap) => void,
  onConnection: (connection: Http2Connection) => void = () => undefined,
): Promise<number> {
  const server = createServer((socket) => {
    socket.on('error', () => undefined);
    onConnection(new Http2Connection(socket, onStream));
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.teardown(() => server.close());
  const bound = server.address();
  return typeof bound === 'object' && bound !== null ? bound.port : 0;
}

/** Echoes the request body. With `keeps`, the client gets no flow-control credit for it before the response. */
function echo(stream: Stream, keeps = false): void {
  const parts: Buffer[] = [];
  let bytes = 0;
  stream.handler = {
    onData: (part) => {
      parts.push(Buffer.from(part));
      bytes += part.length;
      return keeps ? bytes : 0;
    },
    onEnd: () => {
      stream.sendAll(OK, Buffer.concat(parts), END);
      return undefined;
    },
  };
}

function framesOf(bytes: Buffer): readonly Buffer[] {
  const frames: Buffer[] = [];
  for (let at = 0; at + FRAME_HEADER_BYTES <= bytes.length;) {
    const end = at + FRAME_HEADER_BYTES + bytes.readUIntBE(at, 3);
    frames.push(bytes.subarray(at, end));
    at = end;
  }
  return frames;
}

async function ask(
  session: ClientHttp2Session,
  headers: Record<string, string>,
  body: Buffer,
): Promise<{ readonly body: Buffer; readonly trailers: IncomingHttpHeaders }> {
  const stream = session.request({ ':method': 'POST', ...headers });
  const ended = once(stream, 'trailers');
  stream.end(body);
  const parts: Buffer[] = [];
  for await (const part of stream as AsyncIterable<Buffer>) parts.push(part);
  const [trailers] = (await ended) as [IncomingHttpHeaders];
  return { body: Buffer.concat(parts), trailers };
}

test('messages of any size are echoed intact, even when many streams share the flow-control windows', async (t) => {
  const session = connectHttp2(`http://127.0.0.1:${await serve(t, (stream) => echo(stream))}`);
  t.teardown(() => session.close());
  const sizes = [
    0,
    1,
    16_384,
    16_385,
    65_535,
    65_536,
    1_000_000,
    3_000_000,
    ...Array<number>(50).fill(9_999),
  ];
  const answers = await Promise.all(sizes.map((size) => ask(session, {}, Buffer.alloc(size, size % 251))));
  for (const [i, size] of sizes.entries()) {
    const { body, trailers } = answers[i] ?? { body: Buffer.alloc(0), trailers: {} };
    if (!body.equals(Buffer.alloc(size, size % 251))) t.fail(`${size} bytes did not come back`);
    if (trailers['end'] !== 'yes') t.fail(`no trailers after ${size} bytes`);
  }
  t.pass('all came back');
});

test('many concurrent large messages all complete', async (t) => {
  // The client has to buffer what it cannot send yet.
  const port = await serve(t, (stream) => echo(stream, true));
  const session = connectHttp2(`http://127.0.0.1:${port}`, { maxSessionMemory: 1_000 });
  t.teardown(() => session.close());
  const streams = Array.from({ length: 40 }, () => session.request({ ':method': 'POST' }));
  const answers = streams.map(async (stream) => {
    let bytes = 0;
    for await (const part of stream as AsyncIterable<Buffer>) bytes += part.length;
    return bytes;
  });
  // All streams start before any of them ends, as with gRPC clients.
  const half = Buffer.alloc(500_000);
  for (const stream of streams) stream.write(half);
  for (const stream of streams) stream.end(half);
  t.strictSame(await Promise.all(answers), Array<number>(40).fill(1_000_000));
});

test('headers are decoded as sent, whatever the client keeps in its HPACK dynamic table', async (t) => {
  const seen: ReadonlyMap<string, string>[] = [];
  const port = await serve(t, (stream, headers) => {
    seen.push(headers);
    echo(stream);
  });
  const session = connectHttp2(`http://127.0.0.1:${port}`);
  t.teardown(() => session.close());
  const every = Array.from({ length: 94 }, (_, i) => String.fromCharCode(33 + i)).join('');
  const sent = Array.from({ length: 60 }, (_, i) => ({
    ':path': `/${i % 7}`,
    text: every.slice(i % 50).repeat(1 + (i % 3)),
  }));
  for (const headers of sent) await ask(session, headers, Buffer.alloc(0));
  t.strictSame(
    seen.map((headers) => ({ ':path': headers.get(':path'), text: headers.get('text') })),
    sent,
  );
});

test('a client that violates the protocol gets GOAWAY, and other clients are unaffected', async (t) => {
  const port = await serve(t, (stream) => echo(stream));
  const bad: Record<string, Buffer> = {
    'data of no stream': Buffer.from([0, 0, 0, 0, 0, 0, 0, 0, 9]),
    'an even stream': Buffer.from([0, 0, 0, 1, 4, 0, 0, 0, 2]),
    'a header that is not in the table': Buffer.from([0, 0, 1, 1, 5, 0, 0, 0, 1, 0xff]),
    'headers that are short on their way, and long here': frame(
      FRAME.headers,
      FLAG.endHeaders,
      1,
      Buffer.concat([
        Buffer.from([0x40, 1, 97, 0x7f, 0xa1, 30]),
        Buffer.alloc(4_000, 'x'),
        Buffer.alloc(20, 0xbe),
      ]),
    ),
    'a frame that is too long': Buffer.from([0xff, 0, 0, 0, 0, 0, 0, 0, 1]),
  };
  for (const [what, bytes] of Object.entries(bad)) {
    const socket = connect(port, '127.0.0.1');
    socket.write(Buffer.concat([Buffer.from(PREFACE), bytes]));
    const parts: Buffer[] = [];
    for await (const part of socket as AsyncIterable<Buffer>) parts.push(part);
    const goAway = 7;
    t.equal(Buffer.concat(parts).at(-17 + 3), goAway, what);
  }
  const session = connectHttp2(`http://127.0.0.1:${port}`);
  t.equal((await ask(session, {}, Buffer.from('x'))).body.toString(), 'x');
  session.close();
});

test('frames that a client sent before it saw GOAWAY do not cost it the responses to earlier calls', async (t) => {
  const { data, headers, continuation, window, goAway } = FRAME;
  const { endStream, endHeaders } = FLAG;
  const [asked, crossing] = [1, 3];
  const connections: Http2Connection[] = [];
  let answer: (() => void) | null = null;
  const seen: number[] = [];
  const port = await serve(
    t,
    (stream) => {
      seen.push(stream.id);
      stream.handler = {
        onData: () => 0,
        onEnd: () => {
          answer = () => stream.sendAll(OK, Buffer.from('stored'), END);
          return undefined;
        },
      };
    },
    (connection) => connections.push(connection),
  );
  const socket = connect(port, '127.0.0.1');
  t.teardown(() => socket.destroy());
  socket.on('error', () => undefined);
  const parts: Buffer[] = [];
  socket.on('data', (part: Buffer) => parts.push(part));
  const frames = (): readonly Buffer[] => framesOf(Buffer.concat(parts));
  const ended = once(socket, 'end');
  socket.write(Buffer.concat([Buffer.from(PREFACE), frame(headers, endHeaders, asked, REQUEST)]));
  await until(() => seen.length === 1, 'the call to begin');
  connections[0]?.close();
  await until(() => frames().some((each) => each[3] === goAway), 'the client to be told');
  // A header that is added to the HPACK dynamic table, and that the trailers of the first call then reference.
  const kept = Buffer.from([0x40, 1, 'a'.charCodeAt(0), 1, 'b'.charCodeAt(0)]);
  const newest = Buffer.from([0x80 + 62]);
  const size = 16_384;
  const pieces = 300;
  socket.write(
    Buffer.concat([
      frame(headers, 0, crossing, kept.subarray(0, 2)),
      frame(continuation, endHeaders, crossing, kept.subarray(2)),
      ...Array.from({ length: pieces }, () => frame(data, 0, crossing, Buffer.alloc(size))),
      frame(data, endStream, crossing, Buffer.alloc(0)),
      frame(headers, endHeaders | endStream, asked, newest),
    ]),
  );
  await until(() => answer !== null, 'the call to come as a whole');
  (answer as (() => void) | null)?.();
  await ended;
  const answers = frames().filter((each) => each[3] === data);
  t.strictSame(
    answers.map((each) => each.subarray(FRAME_HEADER_BYTES).toString()),
    ['stored'],
  );
  t.strictSame(seen, [asked], 'the later call is left to another server');
  const given = frames().filter((each) => each[3] === window && each.readUInt32BE(5) === 0);
  t.ok(given.length > 1, 'its data takes no room on the connection');
});

test('canceled calls count toward the concurrency limit until their handlers finish, and later calls wait', async (t) => {
  const answers: (() => void)[] = [];
  const port = await serve(t, (stream) => {
    stream.handler = {
      onData: () => 0,
      onEnd: () =>
        new Promise((resolve) => {
          answers.push(() => {
            stream.sendAll(OK, Buffer.alloc(0), END);
            resolve();
          });
        }),
    };
  });
  const session = connectHttp2(`http://127.0.0.1:${port}`);
  t.teardown(() => session.close());
  const given = Array.from({ length: 300 }, () => session.request({ ':method': 'POST' }).end());
  for (const stream of given) stream.on('error', () => undefined);
  await until(() => answers.length === 256, 'calls to begin');
  for (const stream of given) stream.close(8);
  await new Promise((resolve) => session.ping(resolve));
  t.equal(answers.length, 256);
  const last = ask(session, {}, Buffer.alloc(0));
  for (const answer of answers.splice(0)) answer();
  await until(() => answers.length === 1, 'the last call, and none of those that were given up');
  answers[0]?.();
  t.equal((await last).trailers['end'], 'yes');
});

test('an incomplete HTTP/1.1 request times out', async (t) => {
  const times = { headersTimeout: 50, requestTimeout: 50, connectionsCheckingInterval: 10 };
  const ports = { replica: new FakeReplica() } as unknown as EtcdPorts;
  const gateway = new JsonGateway(
    { ports, methods: [], authenticator: new CallAuthenticator(ports), uploads: new UploadLimiter() },
    async () => '',
    times,
  );
  const server = createServer((socket) => gateway.serve(socket)).listen(0, '127.0.0.1');
  t.teardown(() => server.close());
  await once(server, 'listening');
  const socket = connect((server.address() as AddressInfo).port, '127.0.0.1');
  t.teardown(() => socket.destroy());
  socket.write('POST /v3/kv/put HTTP/1.1\r\n');
  const [answer] = (await once(socket, 'data')) as [Buffer];
  t.match(answer.toString(), /^HTTP\/1.1 408 /);
});

test('the connection preface may arrive one byte at a time', async (t) => {
  const { server } = new EtcdServer({ replica: new FakeReplica() } as unknown as EtcdPorts);
  const sent: Buffer[] = [];
  const socket = new Duplex({
    read: () => undefined,
    write: (bytes: Buffer, _, done) => {
      sent.push(bytes);
      done();
    },
  });
  t.teardown(() => socket.destroy());
  server.emit('connection', socket);
  for (const byte of Buffer.from(PREFACE)) {
    socket.push(Buffer.of(byte));
    await new Promise(setImmediate);
  }
  const settings = 4;
  t.equal(sent[0]?.[3], settings, 'it is taken for HTTP/2');
});
