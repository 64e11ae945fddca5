/**
 * Parses the certificate, key and CA of a replica, and determines why other replicas and clients would reject them.
 * Keeps no state and logs nothing.
 */
import { certificatesIn, isForClients, isForServers, matchesHost, namesHost } from '@kvd/protocol';
import { createPrivateKey, X509Certificate } from 'node:crypto';
import { pemSourceName } from './pem-files.js';
import type { OptionNamer } from '../option-names.js';

/** The options --tls-cert, --tls-key, --tls-ca and --tls-crl. Each is the path of a PEM file, or PEM text, so none may be logged. */
export interface TlsPaths {
  readonly cert: string;
  readonly key: string;
  readonly ca: string;
  /** Absent if there is no certificate revocation list. */
  readonly crl?: string;
}

/** The contents, not the paths, of the `cert`, `key` and `ca` files. */
export type Pems = Omit<TlsPaths, 'crl'>;

export interface Credentials {
  /** As `node:tls` takes them. */
  readonly pems: Pems;
  /** The replica's certificate first, then the intermediate certificates. */
  readonly chain: readonly [X509Certificate, ...X509Certificate[]];
  /** The trusted CA certificates, from --tls-ca. */
  readonly authorities: readonly X509Certificate[];
}

/** A reason why others reject a certificate. */
export interface CertificateProblem {
  readonly kind: 'dates' | 'issuer' | 'purpose' | 'host';
  readonly reason: string;
}

/** The most certificates followed in a chain of issuers. It also stops a cycle. */
export const CHAIN_LENGTH_MAX = 10;
/** What `openssl x509 -addtrust serverAuth -addtrust clientAuth` appends to a certificate, in DER. */
const TRUSTED_FOR_TLS = Buffer.from('3016301406082b0601050507030106082b06010505070302', 'hex');

/**
 * @throws Error naming the option whose file holds no certificate or key, or a key that does not match the certificate
 */
export function parseCredentials(pems: Pems, paths: TlsPaths, nameOf: OptionNamer): Credentials {
  const [leaf, ...intermediates] = readCertificates('cert', pems, paths, nameOf);
  const authorities = readCertificates('ca', pems, paths, nameOf);
  if (leaf === undefined || authorities.length === 0) throw new Error('no certificate');
  let keyMatches: boolean;
  try {
    keyMatches = leaf.checkPrivateKey(createPrivateKey(pems.key));
  } catch {
    throw new Error(
      `${nameOf('tls-key')}: ${pemSourceName(paths.key)} contains no unencrypted private key in PEM format`,
    );
  }
  if (!keyMatches)
    throw new Error(
      `${nameOf('tls-key')}: ${pemSourceName(paths.key)} is not the key of the certificate in ${pemSourceName(paths.cert)}`,
    );
  const ca = authorities.map((each) => authorityPemOf(each, authorities)).join('');
  return { pems: { ...pems, ca }, chain: [leaf, ...intermediates], authorities };
}

/**
 * Any CA can be a trust anchor (RFC 5280, 6.1.1), but OpenSSL takes only a root for one, unless it is marked as trusted.
 * The option `allowPartialTrustChain` would do the same, but a TLS server of Node.js ignores it.
 */
function authorityPemOf(authority: X509Certificate, authorities: readonly X509Certificate[]): string {
  if (authorities.some((each) => authority.checkIssued(each)) || !authority.ca) return authority.toString();
  const base64 = Buffer.concat([authority.raw, TRUSTED_FOR_TLS]).toString('base64');
  return `-----BEGIN TRUSTED CERTIFICATE-----\n${base64.replace(/.{1,64}/g, '$&\n')}-----END TRUSTED CERTIFICATE-----\n`;
}

function readCertificates(
  part: 'cert' | 'ca',
  pems: Pems,
  paths: TlsPaths,
  nameOf: OptionNamer,
): X509Certificate[] {
  try {
    const certificates = certificatesIn(pems[part]).map((pem) => new X509Certificate(pem));
    if (certificates.length > 0) return certificates;
  } catch {
    // The error below covers that.
  }
  throw new Error(
    `${nameOf(`tls-${part}`)}: ${pemSourceName(paths[part])} contains no certificate in PEM format`,
  );
}

/** Returns the problems that make others reject this replica's certificate when it advertises `host`. */
export function certificateProblemsOf(
  credentials: Credentials,
  host: string,
  nowMs: number,
  nameOf: OptionNamer,
): readonly CertificateProblem[] {
  const [leaf] = credentials.chain;
  const problems: CertificateProblem[] = [];
  const add = (kind: CertificateProblem['kind'], reason: string) => problems.push({ kind, reason });
  const { notBeforeMs, notAfterMs } = validityOf(credentials);
  if (nowMs >= notAfterMs) add('dates', `the certificate expired at ${new Date(notAfterMs).toISOString()}`);
  else if (nowMs < notBeforeMs)
    add('dates', `the certificate is not valid before ${new Date(notBeforeMs).toISOString()}`);
  if (issuerOf(credentials) === null)
    add(
      'issuer',
      `the certificate was not issued by the CA in ${nameOf('tls-ca')}, or ${nameOf('tls-cert')} lacks an intermediate certificate`,
    );
  // A replica is a TLS server when it accepts connections, and a TLS client when it connects to peers.
  if (!isForServers(leaf) || !isForClients(leaf))
    add('purpose', 'the certificate must be for servers and for clients (extended key usage)');
  if (!matchesHost(leaf, host)) add('host', hostMismatchMessage(leaf, host));
  return problems;
}

/**
 * Returns why a certificate issued by the CA does not prove that its holder is a replica at `host`, or null if it does.
 * If `host` is null, any host will do.
 */
export function replicaCertificateProblemOf(
  certificate: X509Certificate,
  host: string | null,
): string | null {
  if (!isForServers(certificate)) return 'its certificate is for clients only';
  if (host === null) return namesHost(certificate) ? null : 'its certificate names no host';
  // The message is about a peer, so "the certificate" becomes "its certificate".
  return matchesHost(certificate, host) ? null : hostMismatchMessage(certificate, host).replace('the', 'its');
}

/** When the certificate and the CA that issued it expire, in ms since 1970. */
export function expiryOf(credentials: Credentials): { readonly certMs: number; readonly caMs: number } {
  const expiries = credentials.authorities.map(({ validTo }) => Date.parse(validTo));
  const issuer = issuerOf(credentials);
  return {
    certMs: validityOf(credentials).notAfterMs,
    caMs: issuer === null ? Math.max(...expiries) : Date.parse(issuer.validTo),
  };
}

/** The period in which all certificates of the chain are valid. */
function validityOf({ chain }: Credentials): { readonly notBeforeMs: number; readonly notAfterMs: number } {
  return {
    notBeforeMs: Math.max(...chain.map(({ validFrom }) => Date.parse(validFrom))),
    notAfterMs: Math.min(...chain.map(({ validTo }) => Date.parse(validTo))),
  };
}

/** Returns the CA at the end of the chain, or null if it is not among the authorities. */
function issuerOf({ chain, authorities }: Credentials): X509Certificate | null {
  let next: X509Certificate | undefined = chain[0];
  for (let i = 0; i < CHAIN_LENGTH_MAX && next !== undefined; i++) {
    const current: X509Certificate = next;
    const issuer = authorities.find(
      (ca) => ca.fingerprint256 === current.fingerprint256 || isIssuedBy(current, ca),
    );
    if (issuer !== undefined) return issuer;
    next = chain.find((other) => other !== current && isIssuedBy(current, other));
  }
  return null;
}

export function isIssuedBy(certificate: X509Certificate, issuer: X509Certificate): boolean {
  return certificate.checkIssued(issuer) && certificate.verify(issuer.publicKey);
}

function hostMismatchMessage({ subjectAltName = 'no host' }: X509Certificate, host: string): string {
  return `the certificate names ${subjectAltName}, and not ${host}`;
}
