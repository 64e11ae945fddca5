/** Tests that a connection is closed when the certificate its peer presented is no longer valid. */
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import https from 'node:https';
import path from 'node:path';
import { connect, type TLSSocket } from 'node:tls';
import { type Test, test } from 'tap';
import {
  type CertificateFiles,
  TestAuthority,
  tlsFlags,
} from '../../../../test/security/support/certificates.js';
import { startDaemon } from '../src/daemon/daemon.js';
import { optionsFrom, ports, untilReady } from './daemons.js';

interface Scene {
  readonly authority: TestAuthority;
  readonly port: number;
  readonly client: CertificateFiles;
  dial(files: CertificateFiles): Promise<TLSSocket>;
}

/** Starts a single replica with TLS. Any CA that `flags` adds to the `ca` file is trusted too. */
async function start(
  t: Test,
  flags: (authority: TestAuthority) => readonly string[] = () => [],
): Promise<Scene> {
  const directory = t.testdir({});
  const authority = new TestAuthority(path.join(directory, 'tls'));
  const own = authority.issue({ name: 'replica', hosts: ['127.0.0.1'] });
  const client = authority.issue({ name: 'app' });
  const data = ['--id', '1', '--peers', '1=127.0.0.1:0', '--data', path.join(directory, 'data')];
  const daemon = await startDaemon(
    await optionsFrom(...data, ...tlsFlags(authority, own), ...flags(authority)),
    ports,
  );
  t.teardown(() => daemon.stop());
  await untilReady(t, daemon);
  const { port } = daemon.listening;
  const dial = async (files: CertificateFiles): Promise<TLSSocket> => {
    const pems = {
      cert: readFileSync(files.cert),
      key: readFileSync(files.key),
      ca: readFileSync(authority.ca),
    };
    const socket = connect({ port, host: '127.0.0.1', ...pems });
    socket.on('error', () => undefined);
    await once(socket, 'secureConnect');
    return socket;
  };
  return { authority, port, client, dial };
}

function statusOf({ authority, port }: Scene, files: CertificateFiles): Promise<number> {
  return new Promise((resolve, reject) => {
    const pems = {
      cert: readFileSync(files.cert),
      key: readFileSync(files.key),
      ca: readFileSync(authority.ca),
    };
    https
      .get({ port, host: '127.0.0.1', path: '/v1/status', agent: false, ...pems }, (response) => {
        response.resume();
        resolve(response.statusCode ?? 0);
      })
      .on('error', reject);
  });
}

test('revoking a certificate closes its connections and rejects new ones', async (t) => {
  let file = '';
  const scene = await start(t, (authority) => {
    file = authority.revoke();
    return ['--tls-crl', file];
  });
  const other = scene.authority.issue({ name: 'other' });
  t.equal(await statusOf(scene, scene.client), 200);
  const [revoked, kept] = [await scene.dial(scene.client), await scene.dial(other)];
  const ended = once(revoked, 'close');
  scene.authority.revoke('app');
  await ended;
  t.equal(await statusOf(scene, scene.client), 401);
  t.equal(await statusOf(scene, other), 200);
  t.notOk(kept.destroyed);
  kept.destroy();

  writeFileSync(file, 'no list');
  t.equal(await statusOf(scene, scene.client), 401, 'the last good list goes on to count');
});

test('removing a CA from the trusted list closes the connections that use its certificates', async (t) => {
  let own = '';
  let client: CertificateFiles | null = null;
  const scene = await start(t, ({ ca }) => {
    own = readFileSync(ca, 'utf8');
    const foreign = new TestAuthority(path.join(path.dirname(ca), 'foreign'), 'another CA');
    client = foreign.issue({ name: 'app' });
    writeFileSync(ca, own + readFileSync(foreign.ca, 'utf8'));
    return [];
  });
  const [lost, kept] = [await scene.dial(client ?? scene.client), await scene.dial(scene.client)];
  const ended = once(lost, 'close');
  writeFileSync(scene.authority.ca, own);
  await ended;
  t.notOk(kept.destroyed);
  kept.destroy();
});

test('an invalid certificate revocation list is reported at startup', async (t) => {
  await t.rejects(
    start(t, ({ ca }) => ['--tls-crl', ca]),
    { message: /--tls-crl: .*ca.pem: / },
  );
});
