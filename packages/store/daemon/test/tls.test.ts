/**
 * Tests certificate validation and which TLS files a replica accepts. test/security/tls.nightly.test.ts uses real clusters.
 */
import { X509Certificate } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { describeWrongEndpoint, describeCertificateError } from '@kvd/store-protocol';
import { type Test, test } from 'tap';
import {
  asFlag,
  StartError,
  Certificates,
  expiryOf,
  certificateProblemsOf,
  parseCredentials,
  type TlsPaths,
  replicaCertificateProblemOf,
} from '@kvd/host';
import { TestAuthority } from '../../../../test/security/support/certificates.js';
import path from 'node:path';

const DAY_MS = 86_400_000;

function authorityIn(t: Test, name = 'tls'): TestAuthority {
  return new TestAuthority(path.join(t.testdir({}), name));
}

function credentialsOf(paths: TlsPaths): ReturnType<typeof parseCredentials> {
  const read = (file: string): string => readFileSync(file, 'utf8');
  return parseCredentials(
    { cert: read(paths.cert), key: read(paths.key), ca: read(paths.ca) },
    paths,
    asFlag,
  );
}

test('certificate faults that peers would reject are detected: host, dates, issuer and purpose', (t) => {
  const directory = t.testdir({});
  const authority = new TestAuthority(path.join(directory, 'ours'));
  const foreign = new TestAuthority(path.join(directory, 'theirs'));
  const { ca } = authority;
  const good = authority.issue({ name: 'db1', hosts: ['db1.example', '10.0.0.1', '::1'] });
  const nowMs = Date.now();
  // The default time is later than any certificate issued for the call. Issuing one takes seconds on a busy machine.
  const kinds = (paths: TlsPaths, host: string, atMs = Date.now() + 1_000): readonly string[] =>
    certificateProblemsOf(credentialsOf(paths), host, atMs, asFlag).map(({ kind }) => kind);
  for (const host of ['db1.example', 'DB1.example', '10.0.0.1', '::1'])
    t.strictSame(kinds({ ca, ...good }, host), [], host);
  t.strictSame(kinds({ ca, ...good }, 'db1'), ['host'], 'the subject names no host');
  t.strictSame(kinds({ ca, ...good }, '10.0.0.2'), ['host']);
  t.strictSame(kinds({ ca, ...good }, '::1', nowMs + 11 * DAY_MS), ['dates']);
  t.strictSame(kinds({ ca, ...good }, '::1', nowMs - DAY_MS), ['dates']);
  t.strictSame(kinds({ ca: foreign.ca, ...good }, '::1'), ['issuer']);
  t.strictSame(kinds({ ca, ...authority.issue({ name: 'ada' }) }, 'ada'), ['purpose', 'host']);
  const { certMs, caMs } = expiryOf(credentialsOf({ ca, ...good }));
  t.equal(Math.round((certMs - nowMs) / DAY_MS), 10);
  t.equal(Math.round((caMs - nowMs) / DAY_MS), 30);
  t.end();
});

test('only a certificate that names the advertised host authenticates a replica', (t) => {
  const authority = authorityIn(t);
  const certificate = (name: string, hosts: readonly string[]): X509Certificate =>
    new X509Certificate(readFileSync(authority.issue({ name, hosts }).cert));
  const replica = certificate('db1', ['db1']);
  t.equal(replicaCertificateProblemOf(replica, 'db1'), null);
  t.equal(replicaCertificateProblemOf(replica, 'db2'), 'its certificate names DNS:db1, and not db2');
  t.equal(replicaCertificateProblemOf(certificate('db2', []), 'db2'), 'its certificate is for clients only');
  t.end();
});

test('unusable TLS files abort startup, and the error names the option', (t) => {
  const authority = authorityIn(t);
  const { ca } = authority;
  const one = authority.issue({ name: 'one', hosts: ['h'] });
  const two = authority.issue({ name: 'two', hosts: ['h'] });
  const none = path.join(path.dirname(ca), 'none');
  const cases: readonly (readonly [TlsPaths, string])[] = [
    [{ ca: none, ...one }, `--tls-ca: cannot read ${none}: no such file or directory`],
    [{ ca: one.key, ...one }, `--tls-ca: ${one.key} contains no certificate in PEM format`],
    [{ ca, cert: one.key, key: one.key }, `--tls-cert: ${one.key} contains no certificate in PEM format`],
    [{ ca, cert: one.cert, key: ca }, `--tls-key: ${ca} contains no unencrypted private key in PEM format`],
    [
      { ca, cert: one.cert, key: two.key },
      `--tls-key: ${two.key} is not the key of the certificate in ${one.cert}`,
    ],
  ];
  for (const [paths, message] of cases) {
    const open = () => new Certificates({ paths, mode: 'require', clients: 'optional' });
    t.throws(open, { constructor: StartError, kind: 'badUsage', message });
  }
  t.end();
});

test('changed TLS files are reloaded if valid, and the old ones stay in use otherwise', async (t) => {
  const authority = authorityIn(t);
  const wish = { name: 'db1', hosts: ['db1'] };
  const paths = { ca: authority.ca, ...authority.issue(wish) };
  const certificates = new Certificates({ paths, mode: 'accept', clients: 'optional' });
  t.teardown(() => certificates.stop());
  const events: { event: string; reason: unknown }[] = [];
  let wake = (): void => undefined;
  const trace = {
    event: (_level: string, event: string, { reason }: Readonly<Record<string, unknown>>): void => {
      events.push({ event, reason });
      wake();
    },
  };
  const next = async (change: () => void): Promise<{ event: string; reason: unknown } | undefined> => {
    const told = new Promise<void>((resolve) => (wake = resolve));
    change();
    // The certificate reload timer does not keep this process alive.
    const alive = setInterval(() => undefined, 1_000);
    await told;
    clearInterval(alive);
    return events.at(-1);
  };
  let renewed = 0;
  certificates.startWatching(1, 'db1:15000', trace, () => (renewed += 1));
  const first = certificates.report();
  t.match(first, { mode: 'accept', clients: 'optional', problem: '' });

  const broken = await next(() => writeFileSync(paths.cert, 'half of'));
  t.match(broken, {
    event: 'tls-files-refused',
    reason: `--tls-cert: ${paths.cert} contains no certificate`,
  });
  t.match(certificates.report(), {
    certExpires: first.certExpires,
    problem: /^the new files are not used: /,
  });
  const elsewhere = await next(() => authority.issue({ ...wish, hosts: ['db2'] }));
  t.match(elsewhere, { event: 'tls-files-refused', reason: /names DNS:db2, and not db1/ });
  t.equal(renewed, 0);

  t.match(await next(() => authority.issue({ ...wish, days: 20 })), { event: 'tls-files-renewed' });
  t.equal(renewed, 1);
  const days = (Date.parse(certificates.report().certExpires) - Date.parse(first.certExpires)) / DAY_MS;
  t.equal(Math.round(days), 10);
  t.equal(certificates.report().problem, '');
});

test('TLS errors are translated into readable messages', (t) => {
  const said = (code: string, message = '', more: object = {}): string | undefined =>
    describeWrongEndpoint(Object.assign(new Error(message), { code, ...more }));
  t.equal(said('CERT_HAS_EXPIRED'), 'its certificate has expired');
  t.equal(said('SELF_SIGNED_CERT_IN_CHAIN'), 'its certificate is not signed by a trusted CA');
  t.equal(
    said('ERR_TLS_CERT_ALTNAME_INVALID', '', { reason: "Host: db2. is not in the cert's altnames: DNS:db1" }),
    "its certificate is for another host: Host: db2. is not in the cert's altnames: DNS:db1",
  );
  t.equal(
    said('EPROTO', 'write EPROTO 00:error:0A00010B:SSL routines:ssl3_get_record:wrong version number:…'),
    'it does not use TLS',
  );
  t.equal(
    said('ERR_SSL_NO_SHARED_CIPHER', 'error:0A0000C1:SSL routines:f:no shared cipher:…'),
    'TLS failed: no shared cipher',
  );
  t.equal(said('ECONNREFUSED', 'connect ECONNREFUSED'), undefined);
  t.equal(describeCertificateError('SOMETHING_ELSE'), 'its certificate is not valid (SOMETHING_ELSE)');
  t.end();
});
