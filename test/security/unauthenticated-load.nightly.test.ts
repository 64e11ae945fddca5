/**
 * Resource isolation: neither an unauthenticated client nor a token with few permissions can deny service to other
 * clients.
 */
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { connect as dial, type Socket } from 'node:net';
import { connect } from '@kvd/client';
import {
  decodeServerFrame,
  encodeClientHello,
  encodeCommand,
  encodeRequest,
  EXTENDED_WELCOME_HEADER,
  PROTOCOL_VERSION,
  type Response,
} from '@kvd/store-protocol';
import { dialWebSocket } from '@kvd/socket';
import path from 'node:path';
import t from 'tap';
import { jsonLines, kvctlBin, kvdBin, runProgram, startCluster } from '../support/cluster.js';

const cluster = await startCluster({ replicas: 3 });
t.teardown(() => cluster.close());

async function secretOf(words: readonly string[], token = '', { endpoints } = cluster): Promise<string> {
  const all = [...words, '-o', 'json', '-e', endpoints.join(',')];
  const result = await runProgram(kvctlBin, all, { env: { KVCTL_TOKEN: token } });
  const [line = {}] = jsonLines(result);
  if (typeof line['token'] !== 'string') throw new Error(`${words.join(' ')}: ${result.stderr}`);
  return line['token'];
}

const admin = await secretOf(['auth', 'enable']);
const reader = await secretOf(['token', 'create', 'reader', '--read', 'a/'], admin);

/** Begins a PUT, and never sends its body. */
async function beginPut(id: number, token = ''): Promise<Socket> {
  const [host = '', port = ''] = cluster.address(id).split(':');
  const socket = dial(Number(port), host);
  socket.on('error', () => undefined);
  await once(socket, 'connect');
  const shown = token === '' ? '' : `Authorization: Bearer ${token}\r\n`;
  socket.write(`PUT /v1/kv/a%2F1 HTTP/1.1\r\nHost: kvd\r\n${shown}Content-Length: 100\r\n\r\n`);
  return socket;
}

async function statusOfPut(id: number): Promise<number> {
  const headers = { authorization: `Bearer ${admin}` };
  const answer = await fetch(`http://${cluster.address(id)}/v1/kv/b`, { method: 'PUT', headers, body: 'x' });
  await answer.arrayBuffer();
  return answer.status;
}

t.test('requests whose bodies never arrive do not block other requests', async (t) => {
  for (const token of ['', reader]) {
    const sockets = await Promise.all(Array.from({ length: 1_040 }, () => beginPut(2, token)));
    t.equal(await statusOfPut(2), 200, token === '' ? 'strangers' : 'a token that may only read');
    for (const socket of sockets) socket.destroy();
  }
});

t.test('an unauthenticated request is rejected before its body is read', async (t) => {
  const socket = await beginPut(1);
  const [answer] = (await once(socket, 'data')) as [Buffer];
  t.match(answer.toString(), /^HTTP\/1\.1 401 /);
  const bad = await fetch(`http://${cluster.address(1)}/v1/compact`, { method: 'POST', body: '{' });
  t.equal(bad.status, 401);
});

const isLinux = process.platform === 'linux';
t.test(
  'a token with many connections leaves capacity for the admin, and revoking it closes them',
  { skip: !isLinux },
  async (t) => {
    const program = path.join(t.testdir(), 'kvd.cjs');
    const limit = `execFileSync('prlimit', ['--nofile=300', '--pid', String(process.pid)]);`;
    writeFileSync(
      program,
      `const { execFileSync } = require('node:child_process');\n${limit}\nrequire(${JSON.stringify(kvdBin)});\n`,
    );
    const small = await startCluster({ replicas: 1, programOf: () => program });
    t.teardown(() => small.close());
    const root = await secretOf(['auth', 'enable'], '', small);
    const many = await secretOf(['token', 'create', 'many', '--read', 'a/'], root, small);
    const [host = '', port = ''] = small.address(1).split(':');
    const sockets: Socket[] = [];
    const ended: Promise<unknown>[] = [];
    for (let i = 0; i < 250; i += 1) {
      const socket = dial(Number(port), host);
      socket.on('error', () => undefined);
      ended.push(once(socket, 'close'));
      sockets.push(socket);
      socket.write(`GET /v1/kv/a%2F1 HTTP/1.1\r\nHost: kvd\r\nAuthorization: Bearer ${many}\r\n\r\n`);
      await Promise.race([once(socket, 'data'), ended[i]]);
    }
    t.ok(sockets.filter(({ destroyed }) => !destroyed).length > 100, 'it may have most places');
    const revoked = await runProgram(kvctlBin, ['token', 'revoke', 'many', '-e', small.endpoints.join(',')], {
      env: { KVCTL_TOKEN: root },
    });
    t.match(revoked, { code: 0 }, 'and the admin gets in');
    await Promise.all(ended);
  },
);

t.test('a read-only token cannot exhaust the sessions of other tokens', async (t) => {
  const codes = [...(await openSessions(reader, 10_050)), ...(await openSessions(reader, 10_050))];
  t.strictSame(codes, [], 'it has more than fit into memory');
  const client = await connect({ endpoints: cluster.endpoints, token: admin, timeoutMs: 60_000 });
  t.teardown(() => client.close());
  await client.put('a/2', 'x');
  t.equal(await statusOfPut(3), 200);
});

/** Opens sessions as a client does before its first write. Returns the error codes. */
async function openSessions(token: string, count: number): Promise<string[]> {
  const headers = { authorization: `Bearer ${token}`, [EXTENDED_WELCOME_HEADER]: '1' };
  const socket = dialWebSocket(cluster.address(1), '/client', { headers }, null);
  await once(socket, 'open');
  const codes: string[] = [];
  let answered = 0;
  const all = new Promise<void>((resolve) => {
    const onResponse = (_: number, response: Response): void => {
      const result = response.type === 'result' ? response.result : response;
      if (result.type === 'error') codes.push(result.code);
      answered += 1;
      if (answered === count) resolve();
    };
    socket.on('message', (data: Buffer) =>
      decodeServerFrame(data, {
        onWelcome: () => undefined,
        onResponse,
        onWatchMessage: () => undefined,
      }),
    );
  });
  socket.send(
    encodeClientHello({
      type: 'client-hello',
      protocolVersion: PROTOCOL_VERSION,
      clusterId: '',
      name: 'greedy',
    }),
  );
  const command = encodeCommand({ type: 'open-session' });
  for (let id = 1; id <= count; id += 1)
    socket.send(encodeRequest(id, { type: 'mutate', timeoutMs: 60_000, command }));
  await all;
  socket.terminate();
  return codes;
}
