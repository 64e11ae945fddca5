/** Tests that incomplete request bodies share a fixed memory budget, which a single token cannot exhaust. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import { type AddressInfo, connect } from 'node:net';
import { jsonResponse, sendResponse } from '@kvd/host';
import { test } from 'tap';
import { readBody } from '../src/http/body.js';
import { ConcurrencyGate } from '../src/flow-control/concurrency-gate.js';
import { exceptionResponse } from '../src/http/respond.js';
import { call } from './http-call.js';

const KIB = 1024;

test('stalled large uploads do not block small bodies or the bodies of other tokens', async (t) => {
  const largeBodies = new ConcurrencyGate(1_000 * KIB, 100, 'too many bodies');
  let arrived = 0;
  const server = createServer((request, response) => {
    request.on('data', () => (arrived += 1));
    readBody(request, response, 1_000 * KIB, false, largeBodies).then(
      (body) =>
        sendResponse(request, response, jsonResponse(200, { length: body.length, last: body.at(-1) })),
      (error: unknown) => sendResponse(request, response, exceptionResponse(error)),
    );
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  t.teardown(() => server.close());
  const put = (token: string, bytes: number, headers: Record<string, string> = {}) =>
    call(port, 'PUT', '/', new Uint8Array(bytes).fill(7), { authorization: `Bearer ${token}`, ...headers });

  t.match((await put('many', 999 * KIB)).json(), { length: 999 * KIB, last: 7 });
  const chunked = { 'transfer-encoding': 'chunked' };
  t.match((await put('many', 999 * KIB, chunked)).json(), { length: 999 * KIB, last: 7 });

  const begun = Array.from({ length: 10 }, () => connect(port, '127.0.0.1'));
  t.teardown(() => begun.forEach((socket) => socket.destroy()));
  arrived = 0;
  for (const socket of begun) {
    socket.write(
      `PUT / HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer many\r\nContent-Length: ${100 * KIB}\r\n\r\n`,
    );
    socket.write(new Uint8Array(50 * KIB));
  }
  while (arrived < 10) await new Promise((resolve) => setTimeout(resolve, 2));
  const refused = await put('many', 100 * KIB);
  t.strictSame(
    [refused.status, refused.json()],
    [429, { code: 'KVD_OVERLOADED', message: 'too many bodies' }],
  );
  t.match((await put('many', 10 * KIB)).json(), { length: 10 * KIB });
  t.match((await put('few', 40 * KIB)).json(), { length: 40 * KIB });
  const waits = put('many', 100 * KIB);
  begun[0]?.destroy();
  t.match((await waits).json(), { length: 100 * KIB });
});
