import { once } from 'node:events';
import { connect, createServer, type Socket } from 'node:net';
import { join } from 'node:path';
import type { Trace } from '@kvd/store-service';
import { test } from 'tap';
import { asFlag, bindPort, ProtectedMode } from '@kvd/host';
import { freePorts } from '@kvd/processes';
import { startDaemon } from '../src/daemon/daemon.js';
import { readEmbeddedOptions } from '../src/embed/embedded-options.js';
import { optionsFrom, optionsOf, ports, untilReady } from './daemons.js';

test('three daemons run in one process, each with its own metrics, and leave nothing running', async (t) => {
  const directory = t.testdir({});
  const found = await freePorts(3);
  const peers = found.map((port, i) => `${i + 1}=127.0.0.1:${port}`).join(',');
  const daemons = await Promise.all(
    found.map(async (_, i) => startDaemon(await optionsOf(i + 1, peers, join(directory, `${i}`)), ports)),
  );
  t.teardown(() => Promise.all(daemons.map((daemon) => daemon.stop())));
  for (const daemon of daemons) await untilReady(t, daemon);
  const put = await fetch(`http://${daemons[0]?.address}/v1/kv/a`, { method: 'PUT', body: 'x' });
  t.strictSame(await put.json(), { revision: 1 });
  for (const daemon of daemons) {
    const got = await fetch(`http://${daemon.address}/v1/kv/a`);
    t.equal(await got.text(), 'x');
    const metrics = await (await fetch(`http://${daemon.address}/metrics`)).text();
    t.match(metrics, `kvd_peers_connected{replica="${daemon.status().id}"} 2`);
  }
  t.strictSame(await Promise.all(daemons.map((daemon) => daemon.stop())), [0, 0, 0]);
  t.equal(await daemons[0]?.ended, 0);
  t.equal(await daemons[0]?.stop(), 0, 'stopped again: the same end');
});

test('a write waiting for a leader is dropped when its client disconnects, while other writes keep waiting', async (t) => {
  const found = await freePorts(3);
  const peers = found.map((port, i) => `${i + 1}=127.0.0.1:${port}`).join(',');
  const daemon = await startDaemon(await optionsOf(1, peers, join(t.testdir({}), 'data')), ports);
  t.teardown(() => daemon.stop());
  const write = (key: string): Socket => {
    const socket = connect(found[0] ?? 0, '127.0.0.1');
    const headers = `Host: h\r\nKvd-Timeout-Ms: 600000\r\nIdempotency-Key: ${key}\r\nContent-Length: 1`;
    socket.write(`PUT /v1/kv/${key} HTTP/1.1\r\n${headers}\r\n\r\nx`);
    t.teardown(() => socket.destroy());
    return socket;
  };
  const waiting = write('a');
  const pending = async (count: number): Promise<void> => {
    while (daemon.status().pendingRequests !== count) await new Promise((resolve) => setTimeout(resolve, 20));
  };
  await pending(1);
  // By the time the second of these is dropped, the first write has outlasted the grace period twice.
  for (const key of ['b', 'c']) {
    const gone = write(key);
    await pending(2);
    gone.destroy();
    await pending(1);
  }
  t.equal(daemon.status().pendingRequests, 1);
  t.match(waiting, { bytesRead: 0, readyState: 'open' }, 'it got no response');
});

test('a daemon whose port is in use releases its data directory', async (t) => {
  const data = join(t.testdir({}), 'data');
  const blocker = createServer().listen(0, '127.0.0.1');
  await once(blocker, 'listening');
  const address = blocker.address();
  const port = typeof address === 'object' && address !== null ? address.port : 0;
  const options = await optionsOf(1, `1=127.0.0.1:${port}`, data);
  await t.rejects(startDaemon(options, ports), {
    kind: 'portTaken',
    message: `127.0.0.1:${port} is already in use by another process`,
  });
  await new Promise((resolve) => blocker.close(resolve));
  const daemon = await startDaemon(options, ports);
  await untilReady(t, daemon);
  t.equal(await daemon.stop(), 0);
});

test('binding is retried while the address is not yet assigned to the machine', async (t) => {
  const events: string[] = [];
  const trace = { event: (_level: string, event: string) => events.push(event) } as unknown as Trace;
  const where = { host: '192.0.2.1', port: 1 };
  const mode = new ProtectedMode({ insecure: true, tls: null, nameOf: asFlag });
  const missing = Object.assign(new Error('listen EADDRNOTAVAIL'), { code: 'EADDRNOTAVAIL' });
  const listen = async () => {
    if (events.length === 0) throw missing;
    return where;
  };
  t.same(await bindPort({ listen }, where, mode, trace), where);
  t.same(events, ['own-address-missing']);
  const taken = Object.assign(new Error('listen EADDRINUSE'), { code: 'EADDRINUSE' });
  await t.rejects(bindPort({ listen: () => Promise.reject(taken) }, where, mode, trace), {
    message: '192.0.2.1:1 is already in use by another process',
  });
});

test('the data directory of an embedded replica without a port needs --listen to run as a daemon', async (t) => {
  const data = join(t.testdir({}), 'data');
  const daemon = await startDaemon(await readEmbeddedOptions({ data, ephemeral: true }), {
    ...ports,
    isEmbedded: true,
  });
  t.match(daemon.status(), { address: 'none.invalid:1' });
  await daemon.stop();
  const again = await optionsFrom('--id', '1', '--data', data, '--ephemeral');
  await t.rejects(startDaemon(again, ports), { kind: 'badUsage', message: /specify --listen$/ });
});
