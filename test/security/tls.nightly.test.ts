/**
 * TLS on real replicas: migration to TLS and back under load, certificate renewal without a restart, and rejection of
 * invalid certificates.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import path from 'node:path';
import { connect, type KvdClient, tlsFor, type TlsOptions } from '@kvd/client';
import { type Test, test } from 'tap';
import { type CertificateFiles, TestAuthority, tlsFlags } from './support/certificates.js';
import { kvctlBin, root, runProgram, startCluster, type TestCluster } from '../support/cluster.js';
import { letRun } from '../support/writers.js';

const TIMEOUT_MS = 60_000;
/** On a busy machine the links between replicas break now and then. */
const JOIN_MS = 180_000;
/** Without a pause, the load would take the CPU time that the restarting replicas need. */
const PAUSE_MS = 80;
const HOSTS = ['127.0.0.1', 'localhost'];

interface Answer {
  readonly status: number;
  readonly body: string;
}

/** Sends a GET request, over TLS unless `tls` is null. Resolves to null if there was no response. */
function get(address: string, target: string, tls: TlsOptions | null): Promise<Answer | null> {
  return new Promise((resolve) => {
    const dial = tls === null ? null : tlsFor({ endpoints: address, tls });
    const url = `${dial === null ? 'http' : 'https'}://${address}${target}`;
    const options = { agent: false, timeout: 2_000, ...dial?.() };
    const request = (dial === null ? http : https).get(url, options, (response) => {
      let body = '';
      response.on('data', (bytes: Buffer) => (body += bytes.toString()));
      response.on('error', () => resolve(null));
      response.on('end', () => resolve({ status: response.statusCode ?? 0, body }));
    });
    request.on('timeout', () => request.destroy());
    request.on('error', () => resolve(null));
  });
}

/** A replica's /v1/status, or an empty object if it does not respond. */
async function statusOf(address: string, tls: TlsOptions | null): Promise<Record<string, unknown>> {
  const answer = await get(address, '/v1/status', tls);
  return answer?.status === 200 ? (JSON.parse(answer.body) as Record<string, unknown>) : {};
}

/** Waits until the replica can serve and is connected to all members. */
async function untilJoined(cluster: TestCluster, id: number, tls: TlsOptions | null): Promise<void> {
  const isJoined = async (): Promise<true | undefined> => {
    if (!cluster.isRunning(id)) throw new Error(`replica ${id} ended:\n${cluster.log(id)}`);
    const { ready, role, members: known } = await statusOf(cluster.address(id), tls);
    const connected = Array.isArray(known) ? known.filter((member) => Reflect.get(member, 'connected')) : [];
    return ready === true && role !== 'founding' && connected.length === cluster.ids.length
      ? true
      : undefined;
  };
  await cluster.waitFor(`replica ${id} to be with the others`, isJoined, JOIN_MS);
}

/** Increments a key in a loop, and records every error. */
class Load {
  private done = 0;
  private readonly errors: unknown[] = [];
  private isEnding = false;
  private readonly workers: readonly Promise<void>[];

  constructor(private readonly client: KvdClient) {
    this.workers = Array.from({ length: 4 }, () => this.work());
  }

  /** Stops the load and closes its client. Returns the number of increments. */
  async end(t: Test, what: string): Promise<number> {
    this.isEnding = true;
    await Promise.all(this.workers);
    await this.client.close();
    t.strictSame(this.errors, [], `${what}: no client saw an error`);
    t.ok(this.done > 0, `${what}: ${this.done} writes`);
    return this.done;
  }

  private async work(): Promise<void> {
    while (!this.isEnding) {
      try {
        await this.client.add('count', 1);
        await this.client.get('count');
        this.done += 1;
        await letRun(PAUSE_MS);
      } catch (error) {
        this.errors.push(error);
        return;
      }
    }
  }
}

test('a cluster of five migrates to TLS and tokens and back under load, and no client sees an error', async (t) => {
  const authority = new TestAuthority(path.join(t.testdir({}), 'tls'));
  const own = [1, 2, 3, 4, 5].map((id) =>
    tlsFlags(authority, authority.issue({ name: `db${id}`, hosts: HOSTS })),
  );
  let mode: readonly string[] | null = null;
  const cluster = await startCluster({
    replicas: 5,
    flagsOf: (id) => (mode === null ? [] : [...(own[id - 1] ?? []), ...mode]),
  });
  t.teardown(() => cluster.close());
  const tls = { ca: authority.ca };
  const { endpoints } = cluster;
  const plainClient = () => connect({ endpoints, timeoutMs: TIMEOUT_MS });
  const tlsClient = (token = '') => connect({ endpoints, timeoutMs: TIMEOUT_MS, tls, token });
  /** Performs a rolling restart. */
  const roll = async (next: readonly string[] | null, by: TlsOptions | null): Promise<void> => {
    mode = next;
    for (const id of cluster.ids) {
      await cluster.stop(id);
      await cluster.start(id);
      await untilJoined(cluster, id, by);
    }
  };

  let total = 0;
  let load = new Load(await plainClient());
  await roll(['--tls', 'accept'], null);
  total += await load.end(t, 'to accept');
  load = new Load(await tlsClient());
  t.equal((await get(cluster.address(1), '/readyz', null))?.status, 200, 'plain requests are taken, too');
  await roll([], tls);
  total += await load.end(t, 'to require');

  const refused = await get(cluster.address(1), '/v1/kv/count', null);
  t.match(refused, { status: 400, body: /takes only TLS/ });
  await t.rejects(connect({ endpoints, timeoutMs: TIMEOUT_MS }), { message: /takes only TLS/ });
  const flags = ['--endpoints', cluster.address(1), '--tls-ca', authority.ca];
  const backup = path.join(cluster.dir, 'backup');
  t.match(await runProgram(kvctlBin, [...flags, 'get', 'count']), { code: 0, stdout: `${total}\n` });
  const { stdout: shown } = await runProgram(kvctlBin, [...flags, 'status']);
  t.match(shown, /replica 3: the certificate expires on \d{4}-\d\d-\d\d, the CA on \d{4}-/);
  for (const words of [['member', 'plan'], ['member', 'list'], ['chaos'], ['snapshot', 'save', backup]]) {
    const { code, stdout, stderr } = await runProgram(kvctlBin, [...flags, ...words]);
    t.equal(code, 0, `${words.join(' ')}: ${stdout}${stderr}`);
  }

  const kvctl = async (...words: string[]): Promise<string> => {
    const { code, stdout, stderr } = await runProgram(kvctlBin, [...flags, ...words]);
    t.equal(code, 0, `${words.join(' ')}: ${stderr}`);
    return stdout.trim();
  };
  load = new Load(await tlsClient(await kvctl('token', 'create', 'app', '--write', 'count')));
  const admin = path.join(cluster.dir, 'admin.token');
  writeFileSync(admin, await kvctl('auth', 'enable'));
  t.match(await runProgram(kvctlBin, [...flags, 'get', 'count']), { code: 4 });
  await kvctl('--token-file', admin, 'auth', 'disable');
  total += await load.end(t, 'to tokens and back');

  load = new Load(await tlsClient());
  await roll(['--tls', 'accept'], tls);
  total += await load.end(t, 'back to accept');
  load = new Load(await plainClient());
  await roll(null, null);
  total += await load.end(t, 'back to plain');
  const client = await plainClient();
  t.equal((await client.get('count'))?.text(), String(total), 'every write was done once');
  await client.close();
  await t.rejects(connect({ endpoints, timeoutMs: 5_000, tls }), { message: /does not use TLS/ });
});

test('an invalid certificate is rejected with the reason, and renewed certificate files take effect without a restart', async (t) => {
  const directory = t.testdir({});
  const authority = new TestAuthority(path.join(directory, 'tls'));
  const foreign = new TestAuthority(path.join(directory, 'foreign'));
  const files: readonly CertificateFiles[] = [1, 2, 3, 4].map((id) =>
    authority.issue({ name: `db${id}`, hosts: HOSTS }),
  );
  const cluster = await startCluster({
    replicas: 3,
    noWait: true,
    flagsOf: (id) => [
      ...tlsFlags(authority, files[id - 1] as CertificateFiles),
      '--tls-clients',
      'required',
      '--tls-client-names',
      'ada',
    ],
  });
  t.teardown(() => cluster.close());
  const tls = { ca: authority.ca, ...authority.issue({ name: 'ada' }) };
  for (const id of cluster.ids) await untilJoined(cluster, id, tls);
  const said = async (id: number, words: RegExp): Promise<void> => {
    await cluster.waitLogged(id, words);
    t.match(cluster.log(id), words);
  };
  // A client certificate is not valid for a replica.
  await cluster.stop(3);
  authority.issue({ name: 'db3' });
  await cluster.start(3);
  await said(1, /"event":"peer-refused".*replica 3 at 127\.0\.0\.1:\d+: its certificate is for clients only/);
  await said(
    3,
    /peers and clients will reject its certificate: the certificate must be for servers and for clients/,
  );

  authority.issue({ name: 'db3', hosts: HOSTS, days: 5 });
  await said(3, /"event":"tls-files-renewed"/);
  await untilJoined(cluster, 3, tls);

  const expiryOf = async (): Promise<unknown> => {
    const report = (await statusOf(cluster.address(3), tls)).tls;
    return Reflect.get(Object(report), 'certExpires');
  };
  const expires = await expiryOf();
  const inDays = (Date.parse(String(expires)) - Date.now()) / 86_400_000;
  t.ok(inDays > 4.9 && inDays <= 5, `${String(expires)} is in ${inDays} days`);
  const metrics = (await get(cluster.address(3), '/metrics', tls))?.body ?? '';
  const seconds = /^kvd_tls_expiry_timestamp_seconds\{.*of="certificate".*\} (\d+)/m.exec(metrics)?.[1];
  t.equal(Number(seconds) * 1_000, Date.parse(String(expires)));
  for (const file of ['alerts.yaml', 'grafana.json']) {
    const text = readFileSync(path.join(root, 'docs/deploy', file), 'utf8');
    const names = [...text.matchAll(/\b(?:kvd|process|nodejs)_\w+/g)].map(([name]) => name);
    t.ok(names.length > 5);
    // The archive metrics are exported by `kvctl archive run`, and those of the machine by kvd/log.
    const own = names.filter((name) => !/^kvd_(archive|machine)_/.test(name));
    for (const name of new Set(own)) {
      // Per-token metrics have a value only while a token is sending requests, and there are no queues here.
      const line = /^kvd_(token|queue)_/.test(name) ? `^# TYPE ${name} ` : `^${name}\\{`;
      t.match(metrics, new RegExp(line, 'm'), `${file}: ${name}`);
    }
  }

  authority.issue({ name: 'db3', hosts: HOSTS, days: -1 });
  await said(3, /"event":"tls-files-refused".*expired/);
  t.equal(await expiryOf(), expires, 'the old certificate stays while the new one is bad');

  const { endpoints } = cluster;
  const cases: readonly (readonly [string, TlsOptions, RegExp])[] = [
    ['no certificate', { ca: authority.ca }, /requires a client certificate/],
    [
      'an expired one',
      { ca: authority.ca, ...authority.issue({ name: 'old', days: -1 }) },
      /your certificate has expired/,
    ],
    [
      'a foreign one',
      { ca: authority.ca, ...foreign.issue({ name: 'eve' }) },
      /your certificate is not signed by a trusted CA/,
    ],
    ['another CA', { ...tls, ca: foreign.ca }, /its certificate is not signed by a trusted CA/],
    ['another host', { ...tls, serverName: 'db9' }, /its certificate is for another host: .*db9/],
  ];
  const code = 'KVD_UNAUTHENTICATED';
  for (const [name, options, words] of cases) {
    await t.rejects(
      connect({ endpoints, timeoutMs: TIMEOUT_MS, tls: options }),
      { code, message: words },
      name,
    );
  }
  t.equal((await get(endpoints[0] ?? '', '/v1/kv/a', { ca: authority.ca }))?.status, 401);
  t.equal((await get(endpoints[0] ?? '', '/livez', { ca: authority.ca }))?.status, 200, 'probes need none');
  const pem = (file: string): string => readFileSync(file, 'utf8');
  const texts = { ca: pem(tls.ca), cert: pem(tls.cert), key: pem(tls.key) };
  const client = await connect({ endpoints: `https://${endpoints[0]}`, tls: texts });
  await client.put('a', '1');
  await client.close();

  const joined = await cluster.join();
  await said(joined, /"event":"cluster-found"/);
});
