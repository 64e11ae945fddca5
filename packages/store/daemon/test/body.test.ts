/** Tests that incomplete request bodies share a fixed memory budget, which a single token cannot exhaust. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import { type AddressInfo, connect } from 'node:net';
import { jsonResponse, readBody, sendResponse } from '@kvd/host';
import { FREE_BYTES, TransferBudget } from '@kvd/socket';
import { test } from 'tap';
import { exceptionResponse } from '../src/http/respond.js';
import { exchangeOf } from './exchange.js';
import { call } from './http-call.js';

const KIB = 1024;

test('stalled large uploads do not block small bodies or the bodies of other tokens', async (t) => {
  const transfers = new TransferBudget(2 * 1_010 * KIB);
  const server = createServer((request, response) => {
    readBody(exchangeOf(request, response, transfers), 1_000 * KIB).then(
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

  const untilHeld = async (bytes: number): Promise<void> => {
    while (transfers.input.bytes !== bytes) await new Promise((resolve) => setTimeout(resolve, 2));
  };
  const begin = (header: string, body: string) => {
    const socket = connect(port, '127.0.0.1').on('error', () => undefined);
    t.teardown(() => void socket.destroy());
    socket.write(`PUT / HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer many\r\n${header}\r\n\r\n${body}`);
    return socket;
  };
  const inChunks = begin('Transfer-Encoding: chunked', `5000\r\n${'x'.repeat(0x5000)}\r\n`);
  await untilHeld(2 * 0x5000 - FREE_BYTES);
  inChunks.destroy();
  await untilHeld(0);

  const length = `Content-Length: ${98 * KIB + FREE_BYTES}`;
  const begun = Array.from({ length: 10 }, () => begin(length, 'x'.repeat(50 * KIB)));
  await untilHeld(980 * KIB);
  const waits = put('many', 100 * KIB);
  t.match((await put('many', 10 * KIB)).json(), { length: 10 * KIB });
  t.match((await put('few', 40 * KIB)).json(), { length: 40 * KIB });
  const [evicted] = await Promise.race(begun.map((socket) => once(socket, 'data')));
  t.match(String(evicted), /^HTTP.1.1 429/, 'a stalled upload makes way for one that waits');
  t.match((await waits).json(), { length: 100 * KIB, last: 7 });
  await untilHeld(490 * KIB);
});
