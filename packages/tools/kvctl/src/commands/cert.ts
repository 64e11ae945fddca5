/**
 * `kvctl cert`: a small certificate authority (CA) for kvd's TLS. `create` and `renew` work on a directory that holds a
 * certificate file and a key file for the CA and for each subject, which is a replica's host or a client's name. `show`
 * prints the certificate in a file, or the one that a running replica presents.
 *
 * A CertificateFiles object reads and writes that directory by subject name. `CA` is the name of the CA's own files.
 */
import { certificatesIn, matchesHost } from '@kvd/store-protocol';
import { createPublicKey, X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { isIP } from 'node:net';
import { connect as connectTls } from 'node:tls';
import { expiryText, certificateInfoOf, subjectText } from '../cert/certificate-info.js';
import { CA, CertificateFiles } from '../cert/files.js';
import { parseClient, parseHost } from '../cert/names.js';
import { flag, integerOr, text } from '../cli/option-kinds.js';
import { type Args, command, type OptionKind, type CommandRows } from '../cli/command-table.js';
import type { Context } from '../context.js';
import { CliError, EXIT, type ExitCode, refused, unavailable, usage } from '../errors.js';
import { splitAddress } from '../http.js';
import { makeDirectory } from '../io/files.js';
import { nameOf, readAll } from '../io/input.js';
import type { Output } from '../io/output.js';

const DAYS_MIN = 1;
const DAYS_MAX = 365;
const DAYS_DEFAULT = DAYS_MAX;

const FILE_BYTES_MAX = 1024 * 1024;
/** Matches HOST:PORT, optionally written as an https URL. The group is HOST:PORT. */
const ADDRESS = /^(?:https:\/\/)?([^/]+:\d{1,5})\/?$/;

const dirOption = text('the directory of the CA (required)');
const daysOption = integerOr(
  `validity period in days, at most ${DAYS_MAX} [${DAYS_MAX}]`,
  DAYS_DEFAULT,
  DAYS_MIN,
  DAYS_MAX,
);

/** Defines a repeatable option whose value is a comma-separated list: `--hosts a,b --hosts c` gives three names. */
const nameList = <T>(
  describe: string,
  parse: (option: string, name: string) => T,
): OptionKind<readonly T[] | undefined> => ({
  isList: true,
  yargs: (option) => ({
    requiresArg: true,
    describe,
    coerce: (input?: string | readonly string[]) =>
      input === undefined
        ? undefined
        : [input].flat().flatMap((each) => each.split(',').map((name) => parse(option, name.trim()))),
  }),
});

const createOptions = {
  dir: dirOption,
  hosts: nameList('issue a certificate for each of these replica hosts, such as a,b,127.0.0.1', parseHost),
  also: nameList('additional names for every host, such as localhost,127.0.0.1', parseHost),
  client: nameList('issue a client certificate with this name', parseClient),
  days: daysOption,
  overwrite: flag('replace certificates and keys that exist; never those of the CA'),
};

export const CERT_COMMANDS: CommandRows = {
  'cert create': command({
    summary: 'issue certificates, creating the CA if needed',
    globalOptions: [],
    options: createOptions,
    epilogue:
      'The first run creates ca.pem and ca.key, which are valid for ten years. Each host and client gets ' +
      "NAME.pem and NAME.key. Run it again to add hosts or clients. A client's certificate cannot be used" +
      ' to impersonate a replica.',
    run: ({ out }, args) => createCertificates(out, args),
  }),

  'cert renew': command({
    summary: 'renew all certificates of a CA',
    globalOptions: [],
    options: { dir: dirOption, days: daysOption },
    epilogue:
      "The certificates keep their names and keys. During the CA's last two years, its certificate is " +
      'renewed too. Distribute the new ca.pem to all replicas and clients before the old one expires.',
    run: ({ out }, { dir, days }) => renewCertificates(out, dir, days),
  }),

  'cert show <certificate>': command({
    summary: "show a certificate's subject, issuer and expiry",
    globalOptions: ['timeout'],
    options: { certificate: text('a file, or HOST:PORT of a replica; - reads it from stdin') },
    epilogue: 'Exits with 1 when the certificate has expired, or is not valid yet.',
    run: (context, { certificate }) => showCertificates(context, certificate),
  }),
};

/**
 * Without --overwrite, only missing files are created. If a crash left a key without a certificate, the certificate is
 * issued for that key.
 */
async function createCertificates(out: Output, args: Args<typeof createOptions>): Promise<void> {
  const { dir, days, overwrite, hosts = [], also: extraNames = [], client: clients = [] } = args;
  if (hosts.length + clients.length === 0) throw usage('specify --hosts a,b,127.0.0.1 or --client NAME');
  if (hosts.length === 0 && extraNames.length > 0) throw usage('--also has no effect: there are no --hosts');
  // `typed` is the host as the user wrote it, which also names its files.
  const subjects = [...hosts.map(({ typed }) => typed), ...clients];
  checkFileNames(subjects);
  const files = new CertificateFiles(dir);
  const existing = overwrite ? [] : subjects.filter((name) => files.hasCertificate(name));
  const existingFiles = existing.map((name) => files.certificateFile(name)).join(', ');
  if (existing.length === subjects.length)
    throw refused(`already present: ${existingFiles}; use --overwrite to replace`);
  makeDirectory(dir);
  const lifetime = { nowMs: Date.now(), days };
  const isNewAuthority = !files.hasCertificate(CA);
  const authority = await (isNewAuthority ? files.createAuthority(lifetime.nowMs) : files.openAuthority());
  if (authority.expiresAtMs <= lifetime.nowMs)
    throw refused(`the CA in ${dir} has expired; kvctl cert renew --dir ${dir} renews it`);
  const print = certificatePrinter(out, files, lifetime.nowMs);
  await print(CA, isNewAuthority);
  for (const [index, name] of subjects.entries()) {
    const isMissing = !existing.includes(name);
    if (isMissing) {
      // Reuse the subject's private key, unless it has none or --overwrite asks for a new one.
      const existingKey = overwrite ? null : files.readKey(name);
      const publicKey = createPublicKey(existingKey ?? (await files.createKey(name, overwrite)));
      // `subjects` lists the hosts first, so `host` is undefined for a client.
      const host = hosts[index];
      const certificate = await (host
        ? authority.issueForHost(host, extraNames, publicKey, lifetime)
        : authority.issueForClient(name, publicKey, lifetime));
      await files.createCertificate(name, certificate, overwrite);
    }
    await print(name, isMissing);
  }
  if (existingFiles !== '') out.hint(`left unchanged: ${existingFiles}`);
  out.hint('Each replica needs ca.pem and its own two files, each client at least ca.pem.');
  if (clients.length > 0)
    out.hint('A client presents its own two files with tls: { ca, cert, key }, or --tls-cert and --tls-key.');
  out.hint(`Keep ${files.keyFile(CA)} secret and off those machines: it can issue certificates.`);
  if (authority.isDueForRenewal(lifetime.nowMs))
    out.hint(`The CA expires within two years. kvctl cert renew --dir ${dir} renews it, too.`);
}

/** Keys are kept, so each certificate file can be replaced atomically and on its own. */
async function renewCertificates(out: Output, dir: string, days: number): Promise<void> {
  const files = new CertificateFiles(dir);
  const subjects = files.names();
  const nowMs = Date.now();
  const oldAuthority = await files.openAuthority();
  const isDue = oldAuthority.isDueForRenewal(nowMs);
  // An intermediate CA can only be renewed by its issuer, so only a self-signed CA is renewed here.
  const isRenewed = isDue && oldAuthority.isSelfSigned;
  const authority = isRenewed ? await oldAuthority.renewed(nowMs) : oldAuthority;
  if (authority.expiresAtMs <= nowMs)
    throw refused(`the CA in ${dir} has expired, and must be renewed by the CA that issued it`);
  const print = certificatePrinter(out, files, nowMs);
  if (isRenewed) await files.replaceCertificate(CA, authority.certificate);
  await print(CA, isRenewed);
  for (const name of subjects) {
    const certificate = files.readCertificate(name);
    if (certificate === null || !oldAuthority.hasIssued(certificate)) {
      out.hint(`skipped, because it was not issued by this CA: ${files.certificateFile(name)}`);
      continue;
    }
    const key = files.readKey(name);
    const publicKey = key === null ? certificate.publicKey : createPublicKey(key);
    await files.replaceCertificate(name, await authority.reissue(certificate, publicKey, { nowMs, days }));
    await print(name, true);
  }
  out.hint('Replace the files where they are used. The keys are the same, and kvd needs no restart.');
  if (isRenewed)
    out.hint(
      `The CA was also renewed: give all replicas and clients the new ca.pem. Expiry of the old one: ${expiryText(certificateInfoOf(oldAuthority.certificate, nowMs), nowMs)}.`,
    );
  else if (isDue) out.hint('The CA expires within two years, and must be renewed by the CA that issued it.');
}

/** Prints the certificates in `source`, which is a file or the address of a replica. */
async function showCertificates(context: Context, source: string): Promise<ExitCode> {
  // The argument is an address only if it looks like HOST:PORT and no file has that name.
  const address = existsSync(source) ? undefined : ADDRESS.exec(source)?.[1];
  const certificates =
    address === undefined
      ? await readCertificateFile(source)
      : [await fetchReplicaCertificate(address, context)];
  const nowMs = Date.now();
  let areValid = true;
  for (const [index, certificate] of certificates.entries()) {
    const info = certificateInfoOf(certificate, nowMs);
    areValid &&= info.valid;
    // Whether the certificate is valid for the host that presented it. Undefined for a certificate from a file.
    const isValidForHost = address && matchesHost(certificate, hostOf(address));
    const lines = [
      `subject  ${subjectText(info)}`,
      `issuer   ${info.issuer}`,
      `expires  ${expiryText(info, nowMs)}`,
    ];
    if (index > 0) lines.unshift('');
    if (isValidForHost === false)
      lines.push(`note     clients reject it at ${address}, because it is not valid for that host`);
    // In the JSON output, `isValidForHost` is named `namesHost`.
    await context.out.result({ address, ...info, namesHost: isValidForHost }, lines.join('\n'));
  }
  return areValid ? EXIT.done : EXIT.negative;
}

/** @throws CliError usage if two subjects would have the same file names */
function checkFileNames(subjects: readonly string[]): void {
  const seen = new Set<string>();
  for (const name of subjects) {
    // Some file systems are case-insensitive.
    const file = name.toLowerCase();
    if (file === CA) throw usage(`'${name}' would overwrite the files of the CA; choose another name`);
    if (seen.has(file)) throw usage(`'${name}' is listed twice, but each name needs its own files`);
    seen.add(file);
  }
}

/** Returns a function that prints the certificate of a name. `written` is true if this command wrote its file. */
function certificatePrinter(out: Output, files: CertificateFiles, nowMs: number) {
  return async (name: string, written: boolean): Promise<void> => {
    const certificate = files.readCertificate(name);
    if (certificate === null) return;
    const info = certificateInfoOf(certificate, nowMs);
    const file = files.certificateFile(name);
    await out.result(
      { file, written, ...info },
      `${file}: ${subjectText(info)}, until ${expiryText(info, nowMs)}`,
    );
  };
}

/** Reads all certificates of a PEM file, or the single certificate of a DER file. */
async function readCertificateFile(file: string): Promise<readonly X509Certificate[]> {
  const bytes = await readAll(file, FILE_BYTES_MAX);
  const text = bytes.toString('latin1');
  const pems = certificatesIn(text);
  try {
    return pems.length > 0 ? pems.map((pem) => new X509Certificate(pem)) : [new X509Certificate(bytes)];
  } catch {
    const what = / PRIVATE KEY-----/.test(text) ? 'a key, but no certificate' : 'no certificate';
    throw refused(`${nameOf(file)} holds ${what}`);
  }
}

/** Fetches a replica's certificate by a TLS handshake. It is not verified, because it is only displayed. */
async function fetchReplicaCertificate(address: string, { timeoutMs }: Context): Promise<X509Certificate> {
  const host = hostOf(address);
  const socket = connectTls({
    host,
    port: splitAddress(address).port,
    // Server name indication (SNI) allows only host names, not IP addresses.
    servername: isIP(host) === 0 ? host : '',
    rejectUnauthorized: false,
  });
  const signal = AbortSignal.timeout(timeoutMs);
  let isConnected = false;
  socket.once('connect', () => (isConnected = true)).on('error', () => undefined);
  try {
    await once(socket, 'secureConnect', { signal });
    const certificate = socket.getPeerX509Certificate();
    if (certificate === undefined) throw new Error('the handshake included none');
    return certificate;
  } catch (error) {
    if (signal.aborted) throw unavailable(`${address} did not respond within ${timeoutMs} ms`);
    if (!isConnected) throw unavailable(`${address}: ${connectErrorReason(error as Error)}`);
    throw new CliError(
      EXIT.negative,
      'KVCTL_NO_CERTIFICATE',
      `${address} presented no certificate: ${noCertificateReason(error as Error)}`,
    );
  } finally {
    socket.destroy();
  }
}

/** Explains why a port that accepts connections presented no certificate. */
function noCertificateReason({ code, message, reason }: NodeJS.ErrnoException & { reason?: string }): string {
  const detail = reason ?? message;
  if (code === 'ECONNRESET' || /wrong version number|packet length/i.test(detail))
    return 'it does not speak TLS';
  return / alert /.test(detail) ? `it refused the connection (${detail})` : detail;
}

function connectErrorReason({ code, message }: NodeJS.ErrnoException): string {
  if (code === 'ECONNREFUSED') return 'nothing is listening there';
  return code === 'ENOTFOUND' ? 'there is no such host' : message;
}

/** Returns the host, without the brackets of IPv6. @throws CliError usage if `address` is not HOST:PORT */
function hostOf(address: string): string {
  if (!URL.canParse(`https://${address}`)) throw usage(`'${address}' is neither a file nor HOST:PORT`);
  return new URL(`https://${address}`).hostname.replace(/^\[(.+)\]$/, '$1');
}
