/** Helpers for X.509 certificates: extracts them from PEM, and reads their names and key usages. No I/O. */
import { createHash, type KeyObject, type X509Certificate } from 'node:crypto';
import { isIP } from 'node:net';

const PEM = /-----BEGIN CERTIFICATE-----[\s\S]+?-----END CERTIFICATE-----/g;
/** Extended key usages (RFC 5280, 4.2.1.12). */
const SERVER_AUTH = '1.3.6.1.5.5.7.3.1';
const CLIENT_AUTH = '1.3.6.1.5.5.7.3.2';
/** `kvctl cert` writes the name of a client after this URI prefix. */
const CLIENT_URI = 'urn:kvd:client:';

/** The PEM of each certificate in a text, which may have keys and other lines around them. */
export function certificatesIn(text: string): readonly string[] {
  return text.match(PEM) ?? [];
}

/**
 * Returns the names in a subjectAltName, without their types. Node.js writes 'DNS:a, IP Address:127.0.0.1, URI:"…"'. It
 * puts quotes around a name that could be misread.
 */
export function parseAltNames(subjectAltName = ''): readonly string[] {
  return typedAltNames(subjectAltName).map(({ name }) => name);
}

/** The DNS names in a certificate's subjectAltName. */
export function dnsNamesOf({ subjectAltName = '' }: X509Certificate): readonly string[] {
  return typedAltNames(subjectAltName).flatMap(({ type, name }) => (type === 'DNS' ? name : []));
}

function typedAltNames(subjectAltName: string): readonly { readonly type: string; readonly name: string }[] {
  return [...subjectAltName.matchAll(/([^:,]+):("(?:[^"\\]|\\.)*"|[^,]*)(?:, |$)/g)].map(
    ([, type = '', name = '']) => ({ type, name: name.startsWith('"') ? name.slice(1, -1) : name }),
  );
}

/** The common name that `kvctl cert create` gives to the CA with this key. */
export function clusterAuthorityName(publicKey: KeyObject): string {
  const spki = publicKey.export({ type: 'spki', format: 'der' });
  return `kvd CA ${createHash('sha256').update(spki).digest('hex').slice(0, 8)}`;
}

/** Whether `kvctl cert create` has made this CA, which therefore certifies nothing but a cluster and its clients. */
export function isClusterAuthority({ subject, publicKey }: X509Certificate): boolean {
  return commonNameIn(subject) === clusterAuthorityName(publicKey);
}

/** The common name in a distinguished name; null: there is none. Node.js writes lines of FIELD=value. */
export function commonNameIn(distinguishedName = ''): string | null {
  return /^CN=(.+)$/m.exec(distinguishedName)?.[1] ?? null;
}

/** The name that a certificate gives its holder: its CLIENT_URI alternative name, or else its common name. */
export function certifiedNameOf({ subjectAltName, subject }: X509Certificate): string | null {
  const clientUri = parseAltNames(subjectAltName).find((name) => name.startsWith(CLIENT_URI));
  return clientUri?.slice(CLIENT_URI.length) ?? commonNameIn(subject);
}

/**
 * `host` is a name or an IP address. Only the subjectAltName counts: the common name (CN) may be a client's name, not a
 * host's.
 */
export function matchesHost(certificate: X509Certificate, host: string): boolean {
  const named =
    isIP(host) === 0 ? certificate.checkHost(host, { subject: 'never' }) : certificate.checkIP(host);
  return named !== undefined;
}

/** Whether matchesHost() is true for some host. Node.js escapes the commas inside a name. */
export function namesHost({ subjectAltName = '' }: X509Certificate): boolean {
  return /(^|, )(DNS|IP Address):/.test(subjectAltName);
}

export function isForServers(certificate: X509Certificate): boolean {
  return isFor(certificate, SERVER_AUTH);
}

export function isForClients(certificate: X509Certificate): boolean {
  return isFor(certificate, CLIENT_AUTH);
}

/** A certificate without an extended key usage is valid for every purpose. */
function isFor({ keyUsage }: X509Certificate, purpose: string): boolean {
  // Undefined when the certificate lacks the extension, whatever the type says.
  const purposes: readonly string[] | undefined = keyUsage;
  return purposes === undefined || purposes.includes(purpose);
}
