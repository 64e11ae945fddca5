/** Replicas behind tunnels, with slow DNS, and with host names that resolve to loopback. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { freePorts } from '@kvd/processes';
import { ClientSocket } from '@kvd/client/socket';
import { type Test, test } from 'tap';
import { http, KvdProcess, peersOf, status, until, untilReady } from '../support/kvd-process.js';

const pathOf = (path: string): string => fileURLToPath(new URL(`../../${path}`, import.meta.url));
/** Environment for a process that resolves names ending in .test to this machine, after `lookupMs`. */
const named = (lookupMs: number): Record<string, string> => ({
  NODE_OPTIONS: `--import=${new URL('./support/names.mjs', import.meta.url).href}`,
  KVD_TEST_NAMES_MS: `${lookupMs}`,
});

/** Any warning but the one about the wait for the name service. */
const OTHER_WARNING = /WARNING(?!: waiting to listen)/;

interface Ended {
  readonly exitCode: number | null;
  readonly output: string;
}

async function run(program: string, args: readonly string[], env: Record<string, string>): Promise<Ended> {
  const child = spawn(program, args, { env: { ...process.env, ...env }, stdio: ['ignore', 'pipe', 'pipe'] });
  let output = '';
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', (chunk: Buffer) => (output += chunk.toString()));
  const [exitCode] = (await once(child, 'close')) as [number | null];
  return { exitCode, output };
}

const addressesOf = (members: unknown): string[] =>
  (members as readonly { readonly address: string }[]).map(({ address }) => address);

/** The addresses that a replica advertises to a client that connects. */
function toldToClients(t: Test, port: number): Promise<string[]> {
  return new Promise((resolve, reject) => {
    const socket = new ClientSocket(
      `127.0.0.1:${port}`,
      { name: 'test', handshakeTimeoutMs: 20_000 },
      {
        onWelcome: ({ members }) => resolve(addressesOf(members)),
        onClosed: reject,
        onResponse: () => undefined,
        onWatchMessage: () => undefined,
        onTransferProgress: () => undefined,
      },
    );
    t.teardown(() => socket.close());
  });
}

test('replicas can bootstrap a cluster with --dial addresses, and advertise the public ones to clients', async (t) => {
  const directory = t.testdir({});
  const [one = 0, two = 0, ...outside] = await freePorts(4);
  const dial = peersOf([one, two]);
  const peers = peersOf(outside);
  const run = (id: number, port: number): KvdProcess =>
    new KvdProcess(t, ['--id', `${id}`, '--data', join(directory, `${id}`)], {
      KVD_LISTEN: `127.0.0.1:${port}`,
      KVD_PEERS: peers,
      KVD_DIAL: dial,
    });
  const replicas = [run(1, one), run(2, two)];
  const expected = outside.map((port) => `127.0.0.1:${port}`);
  await Promise.all(replicas.map((replica) => replica.ready()));
  t.strictSame(await toldToClients(t, one), expected, 'before the founding');
  await Promise.all([one, two].map(untilReady));
  t.strictSame(addressesOf((await status(one))['members']), expected, 'after the founding');
  t.strictSame(await toldToClients(t, two), expected);
  for (const replica of replicas) t.equal(await replica.kill('SIGTERM'), 0);
});

test('replicas and clients connect even if DNS is slow', async (t) => {
  const directory = t.testdir({});
  const ports = await freePorts(2);
  // Longer than a replica or a client waits for a response.
  const env = named(5_500);
  const peers = ports.map((port, i) => `${i + 1}=db${i + 1}.test:${port}`).join(',');
  const replicas = ports.map(
    (port, i) =>
      new KvdProcess(
        t,
        [
          '--id',
          `${i + 1}`,
          '--data',
          join(directory, `${i}`),
          '--peers',
          peers,
          '--listen',
          `127.0.0.1:${port}`,
        ],
        env,
      ),
  );
  await Promise.all(replicas.map((replica) => replica.ready()));
  await Promise.all(ports.map(untilReady));
  const kvctl = (...args: readonly string[]): Promise<Ended> =>
    run(pathOf('bin/kvctl'), ['-e', `db1.test:${ports[0]}`, ...args], env);
  const [written, asked, limited] = await Promise.all([
    kvctl('put', 'a', '1'),
    kvctl('status'),
    kvctl('--timeout', '500', 'get', 'a'),
  ]);
  t.equal(written.exitCode, 0, written.output);
  t.match(asked, { exitCode: 0, output: /leader/ });
  t.not(limited.exitCode, 0, 'a --timeout of the user still holds');
});

test('a replica whose own host name resolves to loopback warns that other machines cannot reach it', async (t) => {
  const directory = t.testdir({});
  const [one = 0, two = 0, three = 0] = await freePorts(3);
  const start = (id: number, data: string, peers: string): KvdProcess =>
    new KvdProcess(t, ['--id', `${id}`, '--data', join(directory, data), '--peers', peers], {
      ...named(0),
      // The first lookup is that of protected mode, before the directory is opened.
      KVD_TEST_NAMES_AWAY: '3',
    });
  const alone = await start(1, 'alone', `1=db1.test:${one}`).ready();
  // It has waited for the name service.
  await alone.waitLogged(/"own-name-unknown"[^]*"own-name-unknown"/);
  await until(() => alone.stderr.includes('kvd: WARNING: waiting to listen on db1.test'), 'a warning');
  await until(() => OTHER_WARNING.test(alone.stderr), 'a second warning');
  t.match(
    alone.stderr,
    /it listens on 127\.0\.0\.1 only, because db1\.test resolves to that address on this machine: .*--listen 0\.0\.0\.0:/,
  );
  const peers = `1=db1.test:${two},2=db2.test:${three}`;
  const both = [start(1, 'one', peers), start(2, 'two', peers)];
  await Promise.all([two, three].map(untilReady));
  for (const replica of both)
    t.notMatch(replica.stderr, OTHER_WARNING, 'there is no warning if all replicas are on one machine');
});

test('the health check of the Docker image probes the configured port for liveness', async (t) => {
  const [port = 0, absent = 0] = await freePorts(2);
  const env = {
    KVD_ID: '1',
    KVD_PEERS: `1=127.0.0.1:${port},2=127.0.0.1:${absent}`,
    KVD_LISTEN: `0.0.0.0:${port}`,
    KVD_INSECURE: 'true',
    KVD_DATA: join(t.testdir({}), 'data'),
  };
  const check = (...path: string[]): Promise<Ended> =>
    run(process.execPath, [pathOf('packages/store/daemon/dist/health.js'), ...path], env);
  t.match(await check(), { exitCode: 1, output: /ECONNREFUSED/ });
  await new KvdProcess(t, [], env).ready();
  t.match(await check(), { exitCode: 0, output: /ok/ });
  t.equal((await http(port, 'GET', '/readyz')).status, 503);
  t.match(await check('/readyz'), { exitCode: 1, output: /KVD_UNAVAILABLE/ }, 'it has no quorum');
});
