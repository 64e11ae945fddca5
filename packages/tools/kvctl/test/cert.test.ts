/**
 * Tests `kvctl cert` with real files and sockets; Node's TLS and openssl validate the certificates that it creates. All
 * commands but one run in this process.
 */
import { spawnSync } from 'node:child_process';
import { createPublicKey, X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import fs from 'node:fs';
import { type AddressInfo, createServer as createPlainServer, type Server } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { connect, type ConnectionOptions, createServer, type SecureVersion, type TlsOptions } from 'node:tls';
import { freePorts } from '@kvd/processes';
import { test, type Test } from 'tap';
import { root } from '../../../../test/support/cluster.js';
import { CertificateAuthority } from '../src/cert/authority.js';
import { CertificateFiles } from '../src/cert/files.js';
import { runCli } from '../src/cli/run-cli.js';
import { Context } from '../src/context.js';
import { exitCodeOf } from '../src/errors.js';
import { Output } from '../src/io/output.js';

const DAY_MS = 86_400_000;
const skip = spawnSync('openssl', ['version']).status === 0 ? false : 'there is no openssl';
const VERSIONS: readonly SecureVersion[] = ['TLSv1.2', 'TLSv1.3'];

interface Answer {
  readonly exitCode: number;
  readonly text: string;
}

async function cert(...words: readonly string[]): Promise<Answer> {
  let text = '';
  const stream = { write: (chunk: string | Uint8Array) => (text += Buffer.from(chunk).toString()) };
  const sink = stream as unknown as NodeJS.WriteStream;
  const contextOf = (args: Context['args']) =>
    new Context(args, undefined, new Output(args.output, sink, sink));
  try {
    return { exitCode: await runCli(['cert', ...words], contextOf), text };
  } catch (error) {
    return { exitCode: exitCodeOf(error), text: text + (error instanceof Error ? error.message : '') };
  }
}

const ALL = ['--hosts', 'a,b,127.0.0.1', '--client', 'ada'];
// The test runner removes the temporary directory.
const original = path.join(fs.mkdtempSync(path.join(tmpdir(), 'cert-')), 'tls');
const created = await cert('create', '--dir', original, ...ALL);
if (created.exitCode !== 0) throw new Error(created.text);

/** Returns a copy of a CA with certificates for the hosts a, b and 127.0.0.1, and for the client ada. */
function copyAll(t: Test): string {
  const dir = path.join(t.testdir({}), 'tls');
  fs.cpSync(original, dir, { recursive: true });
  return dir;
}

const read = (dir: string, file: string) => fs.readFileSync(path.join(dir, file), 'utf8');
const parsed = (dir: string, name: string) => new X509Certificate(read(dir, `${name}.pem`));

/** The credentials of `name`, with the certificate of the CA from `caDir`. */
function credentials(dir: string, name: string, caDir = dir) {
  return { cert: read(dir, `${name}.pem`), key: read(dir, `${name}.key`), ca: read(caDir, 'ca.pem') };
}

async function listen<S extends Server>(t: Test, server: S): Promise<number> {
  t.teardown(() => server.close());
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  return (server.address() as AddressInfo).port;
}

/** Starts a server that requires a client certificate and responds with its common name. */
function startServer(t: Test, options: TlsOptions): Promise<number> {
  const server = createServer({ requestCert: true, rejectUnauthorized: true, ...options }, (socket) => {
    socket.on('error', () => undefined).resume();
    socket.end((socket.getPeerX509Certificate()?.subject ?? 'CN=nobody').slice('CN='.length));
  });
  return listen(t, server);
}

/**
 * Returns the server's response, or the reason why the connection failed. `host` is the name that the server's
 * certificate must have.
 */
async function ask(
  port: number,
  host: string,
  options: ConnectionOptions,
  version?: SecureVersion,
): Promise<string> {
  const versions = version === undefined ? {} : { minVersion: version, maxVersion: version };
  const name = host === '127.0.0.1' ? {} : { servername: host };
  const socket = connect(port, '127.0.0.1', { ...name, ...options, ...versions });
  try {
    let answer = '';
    for await (const chunk of socket) answer += String(chunk);
    return answer;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code ?? String(error);
  } finally {
    socket.destroy();
  }
}

test('hosts and clients of one CA trust each other, but not those of another CA', async (t) => {
  const dir = copyAll(t);
  const other = path.join(t.testdirName, 'other');
  t.match(await cert('create', '--dir', other, '--client', 'eve'), { exitCode: 0 });
  const foreign = credentials(other, 'eve', dir);
  const trusting = { ...credentials(dir, 'ada'), ca: read(other, 'ca.pem') };
  for (const host of ['a', '127.0.0.1']) {
    const port = await startServer(t, credentials(dir, host));
    const open = await startServer(t, { ...credentials(dir, host), requestCert: false });
    for (const version of VERSIONS) {
      t.equal(await ask(port, host, credentials(dir, 'b'), version), 'b', `${version}: host b at ${host}`);
      t.equal(await ask(port, host, credentials(dir, 'ada'), version), 'ada', `${version}: ada at ${host}`);
      t.equal(await ask(open, 'b', credentials(dir, 'ada'), version), 'ERR_TLS_CERT_ALTNAME_INVALID');
      // Node.js ends the connection of such a client, with or without an error.
      t.match(await ask(port, host, foreign, version), /^(E[A-Z]+)?$/, `${version}: a foreign client`);
      t.match(
        await ask(open, host, trusting, version),
        /^(SELF_SIGNED|UNABLE)/,
        `${version}: a foreign host`,
      );
    }
  }
});

test("a client cannot impersonate a replica, even if it has a replica's name", async (t) => {
  const dir = path.join(t.testdir({}), 'tls');
  await cert('create', '--dir', dir, '--client', 'a');
  await cert('create', '--dir', dir, '--hosts', 'b');
  const port = await startServer(t, credentials(dir, 'a'));
  for (const version of VERSIONS)
    t.equal(await ask(port, 'a', credentials(dir, 'b'), version), 'INVALID_PURPOSE');
  const certificate = parsed(dir, 'a');
  t.equal(certificate.subject, 'CN=a');
  t.strictSame(certificate.keyUsage, ['1.3.6.1.5.5.7.3.2'], 'clientAuth alone');
  t.equal(certificate.checkHost('a', { subject: 'never' }), undefined);
});

test("the certificates pass openssl's strict verification, each for its own purpose", { skip }, async (t) => {
  const dir = copyAll(t);
  const verify = (name: string, purpose: string) => {
    const args = ['verify', '-x509_strict', '-purpose', purpose, '-CAfile', 'ca.pem', `${name}.pem`];
    return spawnSync('openssl', args, { cwd: dir, encoding: 'utf8' }).status;
  };
  for (const name of ['a', 'b', '127.0.0.1']) {
    t.equal(verify(name, 'sslserver'), 0, `${name} as a server`);
    t.equal(verify(name, 'sslclient'), 0, `${name} as a client`);
  }
  t.equal(verify('ada', 'sslclient'), 0);
  t.not(verify('ada', 'sslserver'), 0);
});

test('host names and IP addresses are stored in the form that TLS clients verify', async (t) => {
  const dir = path.join(t.testdir({}), 'tls');
  const long = `${'x'.repeat(60)}.${'y'.repeat(60)}.example`;
  const hosts = `Node-1.Example.com,[::1],::ffff:127.0.0.1,kvd_2,bücher.example,${long}`;
  t.match(
    await cert('create', '--dir', dir, '--hosts', hosts, '--hosts', 'last', '--also', 'localhost,127.0.0.1'),
    {
      exitCode: 0,
    },
  );
  t.ok(parsed(dir, 'Node-1.Example.com').checkHost('node-1.example.com'));
  t.ok(parsed(dir, '::1').checkIP('::1'));
  t.ok(parsed(dir, '::ffff:127.0.0.1').checkIP('::ffff:7f00:1'), 'an IPv4 address written as IPv6');
  t.ok(parsed(dir, 'kvd_2').checkHost('kvd_2'));
  t.ok(parsed(dir, 'bücher.example').checkHost('xn--bcher-kva.example'));
  t.ok(parsed(dir, long).checkHost(long));
  const last = parsed(dir, 'last');
  t.equal(last.subjectAltName, 'DNS:last, DNS:localhost, IP Address:127.0.0.1', '--hosts twice: both count');
});

test('invalid names and numbers are rejected, and nothing is created', async (t) => {
  const dir = path.join(t.testdir({}), 'tls');
  const refusals: readonly (readonly [words: readonly string[], message: RegExp])[] = [
    [['--hosts', '*.example.com'], /has a wildcard/],
    [['--hosts', 'a:15000'], /has a port/],
    [['--hosts', '[::1]:15000'], /has a port/],
    [['--hosts', 'fe80::1%eth0'], /has an IPv6 zone/],
    [['--hosts', '0.0.0.0'], /is a wildcard listen address/],
    [['--hosts', '0:0::0'], /is a wildcard listen address/],
    [['--hosts', 'a,,b'], /'' is not a valid host name/],
    [['--hosts', '10.0.0'], /is not a valid host name/],
    [['--hosts', '300.1.1.1'], /is not a valid host name/],
    [['--hosts', '../a'], /is not a valid host name/],
    [['--hosts', 'ü/../../a'], /is not a valid host name/],
    [['--hosts', '-a'], /needs a value|is not a valid host name/],
    [['--hosts', 'a b'], /is not a valid host name/],
    [['--hosts', 'x'.repeat(64)], /is not a valid host name/],
    [['--hosts', 'https://a'], /is not a valid host name/],
    [['--hosts', 'a,b,A'], /'A' is listed twice/],
    [['--hosts', 'a', '--client', 'a'], /'a' is listed twice/],
    [['--hosts', 'ca'], /the files of the CA/],
    [['--client', 'CA'], /the files of the CA/],
    [['--client', '../ada'], /is not a name/],
    [['--client', '.ada'], /is not a name/],
    [['--client', 'ada lovelace'], /is not a name/],
    [['--client', 'x'.repeat(65)], /is not a name/],
    [['--client', 'ada', '--also', 'b'], /--also has no effect/],
    [['--hosts', 'a', '--days', '0'], /--days: '0' is not/],
    [['--hosts', 'a', '--days', '366'], /--days: '366' is not/],
    [[], /specify --hosts/],
  ];
  for (const [words, message] of refusals)
    t.match(await cert('create', '--dir', dir, ...words), { exitCode: 2, text: message }, words.join(' '));
  t.match(await cert('create', '--hosts', 'a'), { exitCode: 2, text: /--dir must be given/ });
  t.notOk(fs.existsSync(dir));
});

test('existing files are replaced only with --overwrite, and the CA never is', async (t) => {
  const dir = path.join(t.testdir({}), 'tls');
  t.match(await cert('create', '--dir', dir, ...ALL), { exitCode: 0 });
  const contents = () => Object.fromEntries(fs.readdirSync(dir).map((file) => [file, read(dir, file)]));
  const before = contents();
  t.strictSame(Object.keys(before).length, 10, 'no other files are left');
  for (const file of Object.keys(before))
    t.equal(
      fs.statSync(path.join(dir, file)).mode & 0o077 & (file.endsWith('.key') ? 0o077 : 0o022),
      0,
      file,
    );
  t.match(await cert('create', '--dir', dir, '--hosts', 'a'), {
    exitCode: 4,
    text: /already present: .*a\.pem/,
  });
  t.strictSame(contents(), before);
  t.match(await cert('create', '--dir', dir, '--hosts', 'a,c'), {
    exitCode: 0,
    text: /left unchanged: .*a\.pem/,
  });
  const { 'c.pem': made, 'c.key': key, ...others } = contents();
  t.ok(made && key, 'a second create adds a host');
  t.strictSame(others, before);
  t.match(await cert('create', '--dir', dir, '--hosts', 'a', '--overwrite'), { exitCode: 0 });
  const after = contents();
  const changed = Object.keys(after).filter((file) => after[file] !== before[file]);
  t.strictSame(changed.sort(), ['a.key', 'a.pem', 'c.key', 'c.pem']);
  t.ok(parsed(dir, 'a').verify(parsed(dir, 'ca').publicKey));
});

test('a certificate that is missing after a crash or a mistake is recreated from its key', async (t) => {
  const dir = copyAll(t);
  const [key, ca] = [read(dir, 'a.key'), parsed(dir, 'ca')];
  fs.rmSync(path.join(dir, 'a.pem'));
  fs.rmSync(path.join(dir, 'ca.pem'));
  t.match(await cert('create', '--dir', dir, '--hosts', 'a'), { exitCode: 0 });
  t.equal(read(dir, 'a.key'), key);
  t.equal(parsed(dir, 'ca').subject, ca.subject);
  const port = await startServer(t, credentials(dir, 'a'));
  t.equal(await ask(port, 'a', credentials(dir, 'b')), 'b', 'older certificates are of this CA, too');
});

test('renew keeps the names, keys and CA, and skips files that this CA did not issue', async (t) => {
  const dir = path.join(t.testdir({}), 'tls');
  await cert(
    'create',
    '--dir',
    dir,
    '--hosts',
    'a,b',
    '--also',
    '127.0.0.1',
    '--client',
    'ada',
    '--days',
    '5',
  );
  await cert('create', '--dir', path.join(dir, 'other'), '--hosts', 'x');
  fs.copyFileSync(path.join(dir, 'other', 'x.pem'), path.join(dir, 'x.pem'));
  fs.writeFileSync(path.join(dir, 'notes.pem'), 'no certificate');
  fs.rmSync(path.join(dir, 'b.key'));
  fs.appendFileSync(path.join(dir, 'b.pem'), read(dir, 'ca.pem'));
  const kept = ['ca.pem', 'ca.key', 'a.key', 'ada.key', 'x.pem', 'notes.pem'];
  const before = kept.map((file) => read(dir, file));
  const old = ['a', 'b', 'ada'].map((name) => parsed(dir, name));
  const { exitCode, text } = await cert('renew', '--dir', dir);
  t.equal(exitCode, 0, text);
  t.match(text, /ca\.pem: CA kvd CA \w+, until 20\d\d-/, 'says when the CA ends');
  t.match(text, /not issued by this CA: .*notes\.pem[^]*not issued by this CA: .*x\.pem/);
  t.strictSame(
    kept.map((file) => read(dir, file)),
    before,
  );
  for (const was of old) {
    const is = parsed(dir, was.subject.slice('CN='.length));
    t.ok(Date.parse(is.validTo) - Date.parse(was.validTo) > 359 * DAY_MS, is.subject);
    for (const field of ['subjectAltName', 'issuer', 'keyUsage'] as const)
      t.strictSame(is[field], was[field], field);
    t.ok(is.publicKey.equals(was.publicKey), 'the key may be elsewhere');
    t.not(is.serialNumber, was.serialNumber);
  }
  t.ok(read(dir, 'b.pem').trimEnd().endsWith(read(dir, 'ca.pem').trimEnd()), 'the rest of the chain stays');
  const port = await startServer(t, credentials(dir, 'a'));
  t.equal(await ask(port, '127.0.0.1', credentials(dir, 'ada')), 'ada');
});

/** Creates a CA dated `daysAgo` days ago, with a certificate for the host a that is valid for one year from then. */
async function makeOld(dir: string, daysAgo: number): Promise<string> {
  fs.mkdirSync(dir, { recursive: true });
  const files = new CertificateFiles(dir);
  const nowMs = Date.now() - daysAgo * DAY_MS;
  const authority = await CertificateAuthority.create(await files.createKey('ca', false), nowMs);
  await files.createCertificate('ca', authority.certificate, false);
  const host = { typed: 'a', type: 'dns', name: 'a' } as const;
  const certificate = await authority.issueForHost(
    host,
    [],
    createPublicKey(await files.createKey('a', false)),
    {
      nowMs,
      days: 365,
    },
  );
  await files.createCertificate('a', certificate, false);
  return dir;
}

test('a CA close to expiry is renewed, and the old and new CA certificates trust the same certificates', async (t) => {
  const dir = await makeOld(t.testdir({}), 3_650 - 100);
  const oldCa = read(dir, 'ca.pem');
  const made = await cert('create', '--dir', dir, '--hosts', 'b', '-o', 'json');
  t.match(made, { exitCode: 0, text: /"daysLeft":99.*\n.*"daysLeft":99/ }, 'no certificate outlives its CA');
  const oldB = credentials(dir, 'b');
  t.match(await cert('renew', '--dir', dir), {
    exitCode: 0,
    text: /give all replicas and clients the new ca\.pem/,
  });
  t.not(read(dir, 'ca.pem'), oldCa);
  const ends = ['ca', 'a', 'b'].map((name) => (Date.parse(parsed(dir, name).validTo) - Date.now()) / DAY_MS);
  t.strictSame(ends.map(Math.ceil), [3_650, 365, 365]);
  const a = credentials(dir, 'a');
  for (const [who, ca] of Object.entries({ new: a.ca, old: oldCa, both: oldCa + a.ca })) {
    const port = await startServer(t, { ...a, ca });
    for (const version of VERSIONS) {
      t.equal(await ask(port, 'a', { ...oldB, ca }, version), 'b', `${who} ca.pem, old certificate`);
      t.equal(
        await ask(port, 'a', { ...credentials(dir, 'b'), ca: oldCa }, version),
        'b',
        `${who} ca.pem, new one`,
      );
    }
  }
});

test('an expired CA issues nothing until it is renewed', async (t) => {
  const dir = await makeOld(t.testdir({}), 3_651);
  t.match(await cert('create', '--dir', dir, '--hosts', 'b'), {
    exitCode: 4,
    text: /has expired; kvctl cert renew/,
  });
  t.strictSame(fs.readdirSync(dir).sort(), ['a.key', 'a.pem', 'ca.key', 'ca.pem']);
  t.match(await cert('show', path.join(dir, 'a.pem')), {
    exitCode: 1,
    text: /expires .*, expired 3286 days ago/,
  });
  t.match(await cert('renew', '--dir', dir), { exitCode: 0 });
  t.match(await cert('show', path.join(dir, 'a.pem')), { exitCode: 0, text: /364 days left/ });
});

test('with an incomplete CA nothing is created, and the error says what is missing', async (t) => {
  const dir = copyAll(t);
  const other = path.join(t.testdirName, 'other');
  await cert('create', '--dir', other, '--hosts', 'x');
  const both = async (message: RegExp) => {
    t.match(await cert('create', '--dir', dir, '--hosts', 'n'), { exitCode: 4, text: message });
    t.match(await cert('renew', '--dir', dir), { exitCode: 4, text: message });
    t.notOk(fs.existsSync(path.join(dir, 'n.key')));
  };
  fs.copyFileSync(path.join(other, 'ca.key'), path.join(dir, 'ca.key'));
  await both(/ca\.key is not the key of .*ca\.pem/);
  fs.writeFileSync(path.join(dir, 'ca.key'), 'nonsense');
  await both(/ca\.key does not contain an unencrypted PEM private key/);
  fs.rmSync(path.join(dir, 'ca.key'));
  await both(/ca\.key is missing/);
  fs.copyFileSync(path.join(dir, 'a.pem'), path.join(dir, 'ca.pem'));
  await both(/does not begin with the certificate of a CA/);
  t.match(await cert('renew', '--dir', path.join(dir, 'none')), {
    exitCode: 4,
    text: /cannot read the directory/,
  });
  t.match(await cert('create', '--dir', path.join(dir, 'a.pem'), '--hosts', 'a'), {
    exitCode: 4,
    text: /is a file/,
  });
});

test('a CA with an RSA key can also sign', { skip }, async (t) => {
  const dir = t.testdir({});
  const args =
    'req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.pem -days 3000 -subj /O=Lab/CN=Lab'.split(' ');
  t.equal(spawnSync('openssl', args, { cwd: dir }).status, 0);
  t.match(await cert('create', '--dir', dir, '--hosts', 'a', '--client', 'ada'), { exitCode: 0 });
  t.match(await cert('renew', '--dir', dir), { exitCode: 0 });
  const port = await startServer(t, credentials(dir, 'a'));
  for (const version of VERSIONS) t.equal(await ask(port, 'a', credentials(dir, 'ada'), version), 'ada');
});

test('show prints the subject, issuer and expiry of a certificate', async (t) => {
  const dir = copyAll(t);
  const file = (name: string) => path.join(dir, name);
  t.match(await cert('show', file('a.pem')), {
    exitCode: 0,
    text: /^subject {2}host a\nissuer {3}kvd CA \w{8}\nexpires {2}20\d\d-\d\d-\d\d \d\d:\d\d UTC, 364 days left\n$/,
  });
  t.match(await cert('show', file('ada.pem')), { text: /^subject {2}client ada\n/ });
  const json = JSON.parse((await cert('show', file('127.0.0.1.pem'), '-o', 'json')).text) as object;
  const { issuer, notAfter } = {
    issuer: parsed(dir, 'ca').subject.slice(3),
    notAfter: parsed(dir, 'a').validTo,
  };
  t.match(json, { kind: 'host', names: ['127.0.0.1'], issuer, daysLeft: 364, valid: true });
  t.ok(Math.abs(Date.parse((json as { notAfter: string }).notAfter) - Date.parse(notAfter)) < 60_000);
  fs.writeFileSync(file('all'), read(dir, 'a.pem') + read(dir, 'ca.pem'));
  t.match(await cert('show', file('all')), {
    exitCode: 0,
    text: /^subject {2}host a\n[^]*\n\nsubject {2}CA kvd CA/,
  });
  fs.writeFileSync(file('der'), parsed(dir, 'a').raw);
  t.match(await cert('show', file('der')), { exitCode: 0, text: /^subject {2}host a\n/ });
  t.match(await cert('show', file('a.key')), { exitCode: 4, text: /holds a key, but no certificate/ });
  t.match(await cert('show', path.join(root, 'package.json')), { exitCode: 4, text: /holds no certificate/ });
  t.match(await cert('show', file('none.pem')), { exitCode: 2, text: /cannot read/ });
  const { status, stdout } = spawnSync(path.join(root, 'bin/kvctl'), ['cert', 'show', '-'], {
    input: read(dir, 'a.pem'),
    encoding: 'utf8',
  });
  t.match({ status, stdout }, { status: 0, stdout: /^subject {2}host a\n/ });
});

test('show fetches the certificate of a replica, even if the replica requires client certificates', async (t) => {
  const dir = copyAll(t);
  const own = credentials(dir, '127.0.0.1');
  const shown = { exitCode: 0, text: /^subject {2}host 127\.0\.0\.1\n/ };
  const required = await startServer(t, own);
  t.match(await cert('show', `127.0.0.1:${required}`), shown);
  const older = await startServer(t, { ...own, maxVersion: 'TLSv1.2', requestCert: false });
  t.match(await cert('show', `127.0.0.1:${older}`), shown);
  // With TLS 1.2 the handshake fails before the certificate can be retrieved.
  const both = await startServer(t, { ...own, maxVersion: 'TLSv1.2' });
  t.match(await cert('show', `127.0.0.1:${both}`), { exitCode: 1, text: /it refused the connection/ });
  const port = await startServer(t, credentials(dir, 'a'));
  t.match(await cert('show', `https://127.0.0.1:${port}/`), { exitCode: 0, text: /not valid for that host/ });
  const old = await makeOld(path.join(dir, 'old'), 400);
  const expired = await startServer(t, credentials(old, 'a'));
  t.match(await cert('show', `127.0.0.1:${expired}`, '-o', 'json'), { exitCode: 1, text: /"valid":false/ });
});

test('show explains why no certificate could be fetched from an address', async (t) => {
  const plain = await listen(
    t,
    createPlainServer((socket) =>
      socket
        .on('error', () => undefined)
        .resume()
        .end('HTTP/1.1 400 Bad Request\r\n\r\n'),
    ),
  );
  t.match(await cert('show', `127.0.0.1:${plain}`), { exitCode: 1, text: /it does not speak TLS/ });
  const silent = await listen(
    t,
    createPlainServer((socket) => socket.on('error', () => undefined).resume()),
  );
  t.match(await cert('show', `127.0.0.1:${silent}`, '--timeout', '50'), {
    exitCode: 3,
    text: /within 50 ms/,
  });
  const [free] = await freePorts(1);
  t.match(await cert('show', `127.0.0.1:${free}`), { exitCode: 3, text: /nothing is listening there/ });
  t.match(await cert('show', '127.0.0.1:99999'), { exitCode: 2, text: /neither a file nor HOST:PORT/ });
});
