/** The cases for the limits of members, tokens, connections and HTTP requests. */
import { on, once } from 'node:events';
import { connect } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseCommandLine } from '@kvd/daemon';
import { dialWebSocket } from '@kvd/socket';
import {
  type Command,
  decodeServerFrame,
  encodeClientHello,
  encodeRequest,
  EXTENDED_WELCOME_HEADER,
  tokenIdOf,
} from '@kvd/store-protocol';
import { until } from '../../support/kvd-process.js';
import {
  bound,
  capacity,
  type CasesOfRows,
  check,
  large,
  OVERLOADED,
  testedBy,
  textBound,
  times,
} from './cases.js';
import { startState } from './subjects.js';
import {
  applyAlone,
  base64,
  bytes,
  etcdGets,
  INVALID,
  kv,
  LARGE_KEYS,
  largeKeys,
  MEGABYTE,
  origin,
  PATIENT,
  replica,
  smallKeys,
  STATE,
  stateCapacity,
} from './fixture.js';

const DAEMON = 'packages/store/daemon/test';

const daemonFlags = (...flags: string[]) =>
  parseCommandLine(['--id', '1', '--data', 'unused', ...flags], {}, '0');
const peers = (count: number): string => times(count, (i) => `${i + 1}=127.0.0.1:${i + 1}`).join();

const rangeGrant = (number: number) =>
  ({ access: 'read', from: bytes(`${number}`), to: bytes(`${number}z`) }) as const;
function createToken(name: string, prefixes = 1, ranges = 0): Command {
  const grants = times(prefixes, (i) => ({ access: 'read', prefix: bytes(`${i}/`) }) as const);
  const rights = { admin: false, grants, endsMs: 0, rate: 0 };
  return {
    type: 'token-create',
    origin,
    name,
    token: tokenIdOf(name),
    rights,
    more: { ranges: times(ranges, rangeGrant), roles: [] },
  };
}
const createRole = (number: number): Command => ({ type: 'role-create', origin, role: `r${number}` });

async function search(query: string): Promise<{ readonly more?: boolean; readonly next?: string }> {
  return (await (await replica.http(`/v1/json/search?${query}`)).json()) as object;
}

/** Adds a job with `count` keys of a million bytes below `folder`, and returns its path. */
async function jobWith(folder: 'step' | 'wait', count: number): Promise<string> {
  const jobs = replica.newQueue();
  await jobs.add(null, { id: 'j' });
  const value =
    folder === 'step'
      ? `"s"\n"${MEGABYTE}"`
      : JSON.stringify({ endMs: 1, outcome: 'signal', value: MEGABYTE });
  for (let i = 1; i <= count; i += 1)
    await kv.put(
      `kvd/queue/${jobs.name}/${folder}/j/${String(i).padStart(folder === 'step' ? 16 : 1, '0')}`,
      value,
    );
  return `/v1/queues/${jobs.name}/j`;
}

export const SERVER_CASES: CasesOfRows = {
  // Members and tokens
  'members of a cluster': (max) =>
    bound(max, /the limit is/, (count) => daemonFlags('--peers', peers(count))),
  'name of a site': (max) =>
    bound(max, /a site name has/, (length) => daemonFlags('--peers', peers(1), '--site', 's'.repeat(length))),
  tokens: () => testedBy(`${STATE}/session/result-store.ci.test.ts`, 'at the limit on tokens'),
  'name of a token': (max) => textBound(max, INVALID, (name) => applyAlone(createToken(name))),
  'permissions of a token': (max) => [
    bound(max, INVALID, (count) => applyAlone(createToken('t', count))),
    bound(max, INVALID, (count) => applyAlone(createToken('t', 0, count))),
  ],
  roles: (roles, permissions, ofToken) => [
    stateCapacity(roles, OVERLOADED, createRole),
    stateCapacity(
      permissions,
      OVERLOADED,
      (i) => ({ type: 'role-grant', origin, role: 'r0', grant: rangeGrant(i), given: true }),
      createRole(0),
    ),
    capacity(
      ofToken,
      OVERLOADED,
      async () => {
        const { apply } = await startState();
        await apply(...times(roles, createRole), createToken('t'));
        return ([number]) =>
          apply({ type: 'token-role', origin, name: 't', role: `r${number}`, given: true });
      },
      1,
    ),
  ],

  // Connections and requests
  'connections on each port': () =>
    testedBy(`${DAEMON}/http-connections.test.ts`, 'excess connections are dropped'),
  'requests in flight': () =>
    testedBy(`${DAEMON}/client-listener.test.ts`, 'pending requests are bounded by count and bytes'),
  'writes waiting to enter the log': () =>
    testedBy('packages/store/service/test/fair-scheduling.test.ts', 'command is admitted to a full queue'),
  watches: () => [
    testedBy(`${DAEMON}/client-listener.test.ts`, 'a watch above the limit ends immediately'),
    testedBy('packages/store/service/test/watch-hub.test.ts', 'the number of watches is limited'),
  ],
  'concurrent backups': () =>
    testedBy(`${DAEMON}/http-snapshot.test.ts`, 'at most two snapshots run concurrently'),
  'concurrent streams of the log to archives': (max) =>
    capacity(
      max,
      /^429/,
      async (t) => {
        // fetch() ends a response that has been garbage collected.
        const streams: Response[] = [];
        t.teardown(() => Promise.all(streams.map(async ({ body }) => body?.cancel())));
        return async () => streams.push(await replica.http('/v1/log'));
      },
      1,
    ),
  'concurrent calls of the etcd API': () =>
    testedBy('packages/store/etcd/test/http2.test.ts', 'canceled calls count toward the concurrency limit'),
  'keys and values in a response of the etcd API': (max) => {
    const read = async (count: number): Promise<void> => {
      const { from, to } = await largeKeys(count);
      await replica.etcd('range', { key: base64(from), range_end: base64(to) });
    };
    const concurrently = check(async (t) => {
      const gets = { success: etcdGets(128, (await largeKeys(1)).from) };
      const outcomes = await Promise.allSettled(
        times(8, (i) => (i % 2 === 0 ? replica.etcd('txn', gets) : read(LARGE_KEYS))),
      );
      for (const outcome of outcomes)
        if (outcome.status === 'rejected') t.match(outcome.reason, { message: /^(429|503)/ });
    });
    return [bound(Math.floor(max / 1e6), /would exceed the limit/, read), large(concurrently)];
  },

  // HTTP requests
  'concurrent HTTP requests': () => [
    testedBy(`${DAEMON}/http-connections.test.ts`, 'requests above the concurrency limit are rejected'),
    testedBy(`${DAEMON}/http-watch.test.ts`, 'one token cannot use up the watch limit'),
  ],
  'concurrent scans, searches, history reads and restores': () =>
    testedBy(`${DAEMON}/http-connections.test.ts`, 'scans above the concurrency limit are queued'),
  'large bodies in transit': () => testedBy(`${DAEMON}/body.test.ts`, 'stalled large uploads do not block'),
  'unread responses': (max) => [
    testedBy(`${DAEMON}/client-listener.test.ts`, 'unread responses of all clients together'),
    check(async (t) => {
      await kv.put('unread', new Uint8Array(1e6));
      const get = {
        type: 'get',
        ...PATIENT,
        consistency: 'stale',
        key: bytes('unread'),
        revision: 0,
      } as const;
      const hello = encodeClientHello({ type: 'client-hello', protocolVersion: 1, clusterId: '', name: '' });
      const frame = Buffer.concat([hello, ...times(60, (at) => encodeRequest(at + 1, get))]);
      const options = { headers: { [EXTENDED_WELCOME_HEADER]: '1' } };
      const dial = () =>
        dialWebSocket(replica.cluster.endpoints[0] ?? '', '/client', options, null).on(
          'error',
          () => undefined,
        );
      const sockets = times(Math.ceil((10 * max) / 60e6), dial);
      await Promise.all(sockets.map((ws) => once(ws, 'open')));
      for (const ws of sockets) {
        ws.pause();
        ws.send(frame);
      }
      // The kernel's buffers take some responses, which leaves room for a few more. So a client that reads asks for many at once.
      const countServed = async (): Promise<number> => {
        const ws = dial().once('open', () => ws.send(frame));
        const types: string[] = [];
        for await (const [data] of on(ws, 'message')) {
          decodeServerFrame(data, {
            onWelcome: () => undefined,
            onWatchMessage: () => undefined,
            onResponse: (_id, { type }) => void types.push(type),
          });
          if (types.length === 60) break;
        }
        ws.terminate();
        return types.filter((type) => type !== 'error').length;
      };
      await until(async () => (await countServed()) < 60, 'a refusal');
      await until(async () => (await countServed()) === 60, 'the eviction of the stalled clients');
      t.pass();
      for (const ws of sockets) ws.terminate();
    }),
  ],
  'path and headers': (max) =>
    // A client that is still sending when the replica closes the connection may not see the response.
    bound(
      max,
      /^431|fetch failed/,
      (length) => replica.http('/livez', { headers: { padding: 'x'.repeat(length) } }),
      { overhead: 512 },
    ),
  'search text': (max, ignoringCase) => [
    bound(max, /^4(00|13)/, (length) => search(`prefix=none&text=${'x'.repeat(length)}`)),
    bound(ignoringCase, /^4(00|13)/, (length) =>
      search(`prefix=none&ignore_case=true&text=${'x'.repeat(length)}`),
    ),
  ],
  'data that one search request examines': (keys, size) =>
    check(async (t) => {
      await smallKeys(0);
      await largeKeys(0);
      for (const [prefix, limit] of [
        ['small', keys],
        ['large', size / 1e6],
      ] as const) {
        const examined = Number((await search(`prefix=${prefix}/&text=absent`)).next?.split('/')[1]);
        t.ok(examined >= limit && examined < 1.2 * limit, `${examined} keys of ${prefix}`);
      }
    }),
  'history of a job in one response': (max) =>
    large(
      bound(
        Math.floor(max / 1e6),
        /^413/,
        async (count) => (await replica.http(`${await jobWith('step', count)}/history`)).body?.cancel(),
        { far: 400 },
      ),
    ),
  'waits of a job in one response': (max) =>
    large(
      bound(
        Math.floor(max / 1e6),
        /left out/,
        async (count) => {
          const job = (await (await replica.http(await jobWith('wait', count))).json()) as {
            waitsOmitted?: boolean;
          };
          if (job.waitsOmitted === true) throw new Error('some are left out');
        },
        { far: 200 },
      ),
    ),
  'time to send the headers': () =>
    testedBy(`${DAEMON}/http-connections.test.ts`, 'a slow or idle client is disconnected'),
  'time to send the whole request': () =>
    testedBy(`${DAEMON}/http-connections.test.ts`, 'a slow or idle client is disconnected'),
  'time that a response may remain unread': (max) =>
    large(
      check(async (t) => {
        await largeKeys(0);
        const [host = '', port] = replica.cluster.address(1).split(':');
        const socket = connect(Number(port), host).on('error', () => undefined);
        socket.write(`GET /v1/kv?prefix=large/ HTTP/1.1\r\nHost: ${host}\r\nConnection: close\r\n\r\n`);
        await sleep(2 * max);
        let received = 0;
        await once(
          socket.on('data', ({ length }: Buffer) => (received += length)),
          'close',
        ).catch(() => undefined);
        t.ok(received < (LARGE_KEYS * 1e6) / 2, 'the replica has closed the connection');
      }),
    ),
};
