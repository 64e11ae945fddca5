/**
 * A certificate authority (CA): issues host and client certificates, and renews them and its own. Does no file I/O.
 *
 * A renewed CA keeps its name and key. Certificates signed earlier are therefore valid under the new CA certificate,
 * and new ones under the old CA certificate until it expires, so the change can be rolled out gradually.
 */
import './reflect.js';
import {
  AuthorityKeyIdentifierExtension,
  BasicConstraintsExtension,
  type Extension,
  ExtendedKeyUsage,
  ExtendedKeyUsageExtension,
  type JsonGeneralNames,
  KeyUsageFlags,
  KeyUsagesExtension,
  type Name,
  SubjectAlternativeNameExtension,
  SubjectKeyIdentifierExtension,
  X509Certificate as ParsedCertificate,
  X509CertificateGenerator,
} from '@peculiar/x509';
import { createPublicKey, type KeyObject, X509Certificate } from 'node:crypto';
import { clusterAuthorityName } from '@kvd/store-protocol';
import { refused } from '../errors.js';
import { DAY_MS, expiryOf } from './certificate-info.js';
import type { Host } from './names.js';

const CA_DAYS = 3_650;
/**
 * A CA is renewed during its last two years. Other certificates are valid for at most one year, so renewing them also
 * renews the CA at least a year before its old certificate expires.
 */
const CA_RENEWAL_MS = 730 * DAY_MS;
/**
 * Replica and CA certificates are backdated to tolerate clock skew. Client certificates are not: kvd revokes a client
 * by rejecting its certificates dated before the revocation, which could include a backdated new one.
 */
const BACKDATED_MS = 3_600_000;

const CURVES: Readonly<Record<string, string>> = {
  prime256v1: 'P-256',
  secp384r1: 'P-384',
  secp521r1: 'P-521',
};

/** A distinguished name: parsed from a certificate, or written as in `[{ CN: ['host'] }]`. */
type Subject = Name | { readonly [field: string]: string[] }[];

interface Signer {
  readonly key: CryptoKey;
  readonly algorithm: { readonly name: string; readonly hash: string };
}

export interface CertificateLifetime {
  readonly nowMs: number;
  /** Validity period of the certificate, capped at the expiry of the CA. */
  readonly days: number;
}

export class CertificateAuthority {
  private constructor(
    readonly certificate: X509Certificate,
    private readonly signer: Signer,
  ) {}

  /** Creates the CA for `key`. Its name is derived from the key, so a lost CA certificate can be recreated, and replicas know it as the cluster's own. */
  static async create(key: KeyObject, nowMs: number): Promise<CertificateAuthority> {
    const publicKey = createPublicKey(key);
    const subject = [{ CN: [clusterAuthorityName(publicKey)] }];
    const extensions = [
      // Arguments: is a CA; may have no intermediate CAs below it; the extension is critical.
      new BasicConstraintsExtension(true, 0, true),
      new KeyUsagesExtension(KeyUsageFlags.keyCertSign | KeyUsageFlags.cRLSign, true),
    ];
    const signer = await signerOf(key);
    const untilMs = nowMs + CA_DAYS * DAY_MS;
    const issuer = { subject, publicKey };
    return new CertificateAuthority(
      await sign(signer, issuer, { subject, publicKey, extensions, nowMs, untilMs }),
      signer,
    );
  }

  /** @throws CliError refused when kvctl cannot sign with `key` */
  static async open(certificate: X509Certificate, key: KeyObject): Promise<CertificateAuthority> {
    return new CertificateAuthority(certificate, await signerOf(key));
  }

  get expiresAtMs(): number {
    return expiryOf(this.certificate);
  }

  isDueForRenewal(nowMs: number): boolean {
    return this.expiresAtMs - nowMs < CA_RENEWAL_MS;
  }

  /** False for an intermediate CA, whose certificate must be renewed by the CA that signed it. */
  get isSelfSigned(): boolean {
    return this.hasIssued(this.certificate);
  }

  hasIssued(certificate: X509Certificate): boolean {
    return certificate.checkIssued(this.certificate) && certificate.verify(this.certificate.publicKey);
  }

  /** Returns this CA with a certificate that expires later. */
  async renewed(nowMs: number): Promise<CertificateAuthority> {
    const { certificate, signer } = this;
    return new CertificateAuthority(
      await this.#resign(certificate, certificate.publicKey, nowMs, nowMs + CA_DAYS * DAY_MS),
      signer,
    );
  }

  /**
   * A host certificate is valid for both server and client authentication, because replicas connect to each other.
   * `altNames` lists alternative names of the host.
   */
  issueForHost(
    host: Host,
    altNames: readonly Host[],
    publicKey: KeyObject,
    lifetime: CertificateLifetime,
  ): Promise<X509Certificate> {
    const names = [host, ...altNames.filter(({ name }) => name !== host.name)];
    const usages = [ExtendedKeyUsage.serverAuth, ExtendedKeyUsage.clientAuth];
    const sans = names.map(({ type, name }) => ({ type, value: name }));
    return this.#issue(host.name, sans, usages, publicKey, lifetime);
  }

  /**
   * The certificate names no host and is valid for client authentication only, so its holder cannot impersonate a
   * replica.
   */
  issueForClient(
    client: string,
    publicKey: KeyObject,
    lifetime: CertificateLifetime,
  ): Promise<X509Certificate> {
    const names: JsonGeneralNames = [{ type: 'url', value: `urn:kvd:client:${client}` }];
    return this.#issue(client, names, [ExtendedKeyUsage.clientAuth], publicKey, lifetime);
  }

  /** Reissues `old` for the same names with a later expiry. */
  reissue(
    old: X509Certificate,
    publicKey: KeyObject,
    lifetime: CertificateLifetime,
  ): Promise<X509Certificate> {
    return this.#resign(old, publicKey, lifetime.nowMs, this.#expiryOf(lifetime));
  }

  #issue(
    commonName: string,
    names: JsonGeneralNames,
    usages: ExtendedKeyUsage[],
    publicKey: KeyObject,
    lifetime: CertificateLifetime,
  ): Promise<X509Certificate> {
    return sign(this.signer, this.#issuer, {
      // A common name is limited to 64 characters. A longer host name appears in full only in the subjectAltName, which
      // is what is verified.
      subject: [{ CN: [commonName.slice(0, 64)] }],
      publicKey,
      extensions: [
        // Not a CA. The final `true`, here and below, marks the extension as critical.
        new BasicConstraintsExtension(false, undefined, true),
        new KeyUsagesExtension(KeyUsageFlags.digitalSignature, true),
        new ExtendedKeyUsageExtension(usages),
        new SubjectAlternativeNameExtension(names),
      ],
      nowMs: lifetime.nowMs,
      untilMs: this.#expiryOf(lifetime),
    });
  }

  /** Signs a copy of `old` with new dates. The key identifiers are dropped, because `sign()` computes them anew. */
  #resign(
    old: X509Certificate,
    publicKey: KeyObject,
    nowMs: number,
    untilMs: number,
  ): Promise<X509Certificate> {
    const { subjectName: subject, extensions: all } = new ParsedCertificate(old.raw);
    const extensions = all.filter(
      (each) =>
        !(each instanceof SubjectKeyIdentifierExtension || each instanceof AuthorityKeyIdentifierExtension),
    );
    return sign(this.signer, this.#issuer, { subject, publicKey, extensions, nowMs, untilMs });
  }

  get #issuer(): Issuer {
    const { raw, publicKey } = this.certificate;
    return { subject: new ParsedCertificate(raw).subjectName, publicKey };
  }

  #expiryOf({ nowMs, days }: CertificateLifetime): number {
    return Math.min(nowMs + days * DAY_MS, this.expiresAtMs);
  }
}

interface Issuer {
  readonly subject: Subject;
  readonly publicKey: KeyObject;
}

interface CertificateContents extends Issuer {
  /** Excludes the key identifier extensions. */
  readonly extensions: readonly Extension[];
  readonly nowMs: number;
  readonly untilMs: number;
}

function isForClientsOnly(extensions: readonly Extension[]): boolean {
  const usage = extensions.find((each) => each instanceof ExtendedKeyUsageExtension);
  return usage !== undefined && !usage.usages.includes(ExtendedKeyUsage.serverAuth);
}

async function sign(
  { key, algorithm }: Signer,
  issuer: Issuer,
  { subject, publicKey, extensions, nowMs, untilMs }: CertificateContents,
): Promise<X509Certificate> {
  const generated = await X509CertificateGenerator.create({
    subject,
    issuer: issuer.subject,
    publicKey: spkiOf(publicKey),
    signingKey: key,
    signingAlgorithm: algorithm,
    notBefore: new Date(isForClientsOnly(extensions) ? nowMs : nowMs - BACKDATED_MS),
    notAfter: new Date(untilMs),
    extensions: [
      ...extensions,
      await SubjectKeyIdentifierExtension.create(spkiOf(publicKey)),
      await AuthorityKeyIdentifierExtension.create(spkiOf(issuer.publicKey)),
    ],
  });
  return new X509Certificate(Buffer.from(generated.rawData));
}

async function signerOf(key: KeyObject): Promise<Signer> {
  const { asymmetricKeyType, asymmetricKeyDetails } = key;
  const namedCurve = CURVES[asymmetricKeyDetails?.namedCurve ?? ''];
  const hash = 'SHA-256';
  const algorithm =
    asymmetricKeyType === 'rsa'
      ? { name: 'RSASSA-PKCS1-v1_5', hash }
      : namedCurve === undefined
        ? null
        : { name: 'ECDSA', namedCurve, hash };
  if (algorithm === null) throw refused(`unsupported CA key type: kvctl can sign with ECDSA and RSA keys`);
  const der = key.export({ type: 'pkcs8', format: 'der' });
  return { key: await crypto.subtle.importKey('pkcs8', der, algorithm, false, ['sign']), algorithm };
}

function spkiOf(publicKey: KeyObject): Buffer<ArrayBuffer> {
  return Buffer.from(publicKey.export({ type: 'spki', format: 'der' }));
}
