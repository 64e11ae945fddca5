import { once } from 'node:events';
import { createServer, type RequestListener } from 'node:http';
import { join } from 'node:path';
import { Writable } from 'node:stream';
import type { Trace } from '@kvd/store-service';
import { pino } from 'pino';
import { test, type Test } from 'tap';
import { findCluster, RivalClusterDetector } from '@kvd/host';
import { freePorts } from '@kvd/processes';
import type { Daemon, DaemonPorts } from '../src/daemon/daemon-types.js';
import { startDaemon } from '../src/daemon/daemon.js';
import { optionsFrom, ports, untilReady } from './daemons.js';
import { FakeReplica } from './fake-replica.js';

const CLUSTER = 'c'.repeat(32);
const MEMBER = { id: 1, address: 'db1:1', incarnation: 'a'.repeat(32), connected: true, role: 'voter' };

/** Starts a server with the given request listener, and returns its HOST:PORT. */
async function answering(t: Test, listener: RequestListener): Promise<string> {
  const server = createServer(listener).listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.teardown(() => {
    server.close();
    server.closeAllConnections();
  });
  const address = server.address();
  return `127.0.0.1:${typeof address === 'object' && address !== null ? address.port : 0}`;
}

const saying = (t: Test, body: unknown, status = 200): Promise<string> =>
  answering(t, (_request, response) => {
    response.writeHead(status, { Connection: 'close' }).end(JSON.stringify(body));
  });

test('a joining replica polls until another replica returns the members, and logs each failure once', async (t) => {
  let isBootstrapped = false;
  const paths = new Set<string>();
  const late = await answering(t, ({ url = '' }, response) => {
    paths.add(url);
    const known = { clusterId: CLUSTER, members: [MEMBER] };
    const status = isBootstrapped ? known : { clusterId: '', members: [] };
    response.writeHead(200, { Connection: 'close' }).end(JSON.stringify(status));
  });
  const asked: Record<string, RegExp> = {
    [await saying(t, { code: 'KVD_UNAVAILABLE' }, 503)]: /status 503/,
    [await saying(t, { hello: 'world' })]: /is not a kvd replica/,
    [await saying(t, { clusterId: 'C', members: [MEMBER] })]: /is not a kvd replica/,
    [await saying(t, 'x'.repeat(1_100_000))]: /more than 1048576 bytes/,
    [late]: /does not belong to a cluster yet/,
  };
  // Allocated last, because the free port might otherwise be assigned to one of the servers above.
  const [nobody = 0] = await freePorts(1);
  asked[`127.0.0.1:${nobody}`] = /ECONNREFUSED/;
  const said: { address: string; reason: string }[] = [];
  let rounds = 0;
  const trace: Trace = {
    event: (_level, name, fields) => {
      if (name === 'join-waits') said.push(fields as { address: string; reason: string });
    },
  };
  const found = findCluster(Object.keys(asked), trace);
  const counting = await answering(t, (_request, response) => {
    rounds += 1;
    response.writeHead(503, { Connection: 'close' }).end();
  });
  const counted = findCluster([counting, late], { event: () => undefined });
  while (said.length < 6 || rounds < 3) await new Promise((resolve) => setTimeout(resolve, 5));
  isBootstrapped = true;
  t.match(await found, { clusterId: CLUSTER, members: [{ id: 1, address: 'db1:1' }] });
  t.match(await counted, { clusterId: CLUSTER });
  t.strictSame([...paths], ['/v1/status']);
  t.equal(said.length, 6, 'after several rounds, each thing once');
  for (const [address, why] of Object.entries(asked))
    t.match(said.find((line) => line.address === address)?.reason, why, String(why));
});

test('a replica yields only to a cluster that has a leader without it, and only if it is the sole member of its own cluster', async (t) => {
  const gone = { ...MEMBER, connected: false };
  const other = { ...MEMBER, id: 2 };
  const theirs = { clusterId: CLUSTER, ready: true, members: [gone, other] };
  const givesWay = async (answer: object, own: readonly object[] = [MEMBER]): Promise<boolean> => {
    let isTold = false;
    const status = new FakeReplica().status();
    const rival = new RivalClusterDetector({
      status: () => ({ ...status, id: 1, members: own as typeof status.members }),
      asker: { service: 'kvd', certificates: null },
      yieldToCluster: () => (isTold = true),
    });
    const said = {
      replicaId: 2,
      incarnation: 'b',
      founding: '',
      supportedVersion: 0,
      clusterVersion: 0,
      protocolVersion: 1,
    };
    const address = await saying(t, answer);
    await rival.onRivalConnected({ ...said, type: 'peer-hello', clusterId: CLUSTER, address });
    return isTold;
  };
  t.ok(await givesWay(theirs));
  t.notOk(await givesWay({ ...theirs, ready: false }), 'a forgotten replica of an old cluster');
  t.notOk(await givesWay({ ...theirs, members: [MEMBER, other] }), 'its member runs elsewhere');
  t.notOk(await givesWay({ ...theirs, members: [other] }), 'it has no such member');
  t.notOk(await givesWay({ ...theirs, clusterId: 'd'.repeat(32) }), 'somebody else answers at its address');
  t.notOk(await givesWay(theirs, [MEMBER, other]), 'its own cluster has other members');
});

test('a joining replica can connect to ports that fetch() blocks', async (t) => {
  const server = createServer((_request, response) => {
    response.end(JSON.stringify({ clusterId: CLUSTER, members: [MEMBER] }));
  });
  t.teardown(() => server.close());
  // Tries several blocked ports, because another process may be using one.
  for (const port of [10_080, 6_000, 6_566, 6_697, 5_061, 4_190]) {
    server.listen(port, '127.0.0.1');
    if (!(await once(server, 'listening').catch(() => null))) continue;
    const { clusterId } = await findCluster([`127.0.0.1:${port}`], { event: () => undefined });
    t.equal(clusterId, CLUSTER);
    return;
  }
  t.fail('none of the ports is free');
});

/** Starts a daemon that ends with the test. */
async function start(t: Test, ...argv: readonly string[]): Promise<Daemon> {
  return startWith(t, ports, argv);
}

async function startWith(t: Test, daemonPorts: DaemonPorts, argv: readonly string[]): Promise<Daemon> {
  const timing = ['--election-timeout-ms', '300', '--heartbeat-ms', '40'];
  // Here --ephemeral only saves writing the reserve file; the directory outlives the daemon.
  const daemon = await startDaemon(await optionsFrom(...argv, ...timing, '--ephemeral'), daemonPorts);
  t.teardown(() => daemon.stop());
  return daemon;
}

/** Returns the dependencies for a daemon whose log lines are collected in `lines`. */
function logTo(lines: string[]): DaemonPorts {
  const stream = new Writable({
    write: (chunk: Buffer, _encoding, done) => {
      lines.push(chunk.toString());
      done();
    },
  });
  return { log: { logger: pino(stream), flush: () => undefined }, version: '1.2.3' };
}

interface Members {
  readonly members: readonly { readonly id: number; readonly role: string; readonly incarnation: string }[];
  readonly waiting: readonly { readonly id: number; readonly witness: boolean }[];
}

/** Waits until the leader's members report satisfies the predicate, and returns it. */
async function membersOnce(daemon: Daemon, isSo: (members: Members) => boolean): Promise<Members> {
  for (;;) {
    const response = await fetch(`http://${daemon.address}/v1/members`);
    const members = (await response.json()) as Members;
    if (response.ok && isSo(members)) return members;
    await new Promise((resolve) => setTimeout(resolve, 20));
  }
}

test('a data directory keeps its role and its cluster', async (t) => {
  const directory = t.testdir({});
  const [first = 0, second = 0, third = 0, fourth = 0, fifth = 0, alone = 0, inner = 0] = await freePorts(7);
  const data = (name: string): string[] => ['--data', join(directory, name)];
  const peers = `1=127.0.0.1:${first},2=127.0.0.1:${second},3=127.0.0.1:${third}/witness`;
  const [one, two, three] = await Promise.all(
    ['1', '2', '3'].map((id) => start(t, '--id', id, '--peers', peers, ...data(id))),
  );
  if (one === undefined || two === undefined || three === undefined) throw new Error('not started');
  const bootstrapFlags = ['--peers', `1=127.0.0.1:${alone}`, '--accept-quorum', '1', '--readmit', 'manual'];
  const other = await start(t, '--id', '1', ...bootstrapFlags, ...data('other'));
  await untilReady(t, one);
  const { members } = await membersOnce(one, () => true);
  t.strictSame(
    members.map(({ role }) => role),
    ['voter', 'voter', 'witness'],
  );
  await untilReady(t, three);
  t.equal((await fetch(`http://${three.address}/v1/kv/a`, { method: 'PUT', body: 'x' })).status, 200);
  t.equal(await (await fetch(`http://${three.address}/v1/kv/a`)).text(), 'x', 'it passes requests on');
  t.equal((await fetch(`http://${three.address}/v1/kv/a?consistency=stale`)).status, 503, 'it has no state');
  t.equal(await three.stop(), 0);
  await t.rejects(start(t, '--id', '3', '--peers', peers.replace('/witness', ''), ...data('3')), {
    kind: 'badUsage',
    message: /belongs to a cluster bootstrapped with .*\/witness', but the initial members given are/,
  });
  const lines: string[] = [];
  const again = await startWith(t, logTo(lines), [
    '--id',
    '3',
    ...data('3'),
    '--alpha',
    '64',
    '--listen',
    `127.0.0.1:${inner}`,
  ]);
  t.match(
    lines.find((line) => line.includes('address-kept')),
    new RegExp(
      `peers and clients still connect to it at 127.0.0.1:${third}: .* specify --advertise 127.0.0.1:${inner}`,
    ),
  );
  t.match(
    lines.find((line) => line.includes('option-ignored')),
    /--alpha 64 is ignored: .* and this one has 256/,
  );
  t.equal(again.status().role, 'witness', 'it need not be told');

  const joins = ['--id', '4', '--listen', `127.0.0.1:${fourth}`, ...data('4')];
  const waits = await start(t, ...joins, '--join', `127.0.0.1:${first}`, '--witness');
  await membersOnce(one, ({ waiting }) => waiting.some(({ id, witness }) => id === 4 && witness));
  t.equal(await waits.stop(), 0);
  await t.rejects(start(t, '--id', '4', ...data('4')), {
    kind: 'badUsage',
    message:
      /the address of replica 4 is not known, because no known configuration contains it: specify --advertise/,
  });
  await t.rejects(start(t, ...joins, '--join', `127.0.0.1:${first}`), {
    kind: 'directory',
    message: /belongs to a witness, which keeps no state; this replica is not a witness/,
  });
  await untilReady(t, other);
  t.match(await membersOnce(other, () => true), { acceptQuorum: 1, readmit: 'manual' });
  await t.rejects(start(t, ...joins, '--join', `127.0.0.1:${alone}`, '--witness'), {
    kind: 'directory',
    message: /belongs to cluster [0-9a-f]{32}, not [0-9a-f]{32}/,
  });

  const namesake = ['--id', '2', '--listen', `127.0.0.1:${fifth}`, '--join', `127.0.0.1:${first}`];
  await startWith(t, logTo(lines), [...namesake, ...data('twin')]);
  t.ok(
    lines.some((line) => line.includes('number-in-use')),
    'it says that there is another process with its number',
  );
  const { incarnation } = two.status();
  t.match((await membersOnce(one, () => true)).members[1], { id: 2, incarnation }, 'which stays the member');
});
