/**
 * A CA: signs certificates of hosts and clients, and renews them and itself. Knows no files.
 *
 * A renewed CA keeps its name and its key. Certificates that it signed before are therefore valid under the new
 * certificate of the CA, and new ones under the old, until that ends. Nothing has to change everywhere at once.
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
  X509Certificate as Parsed,
  X509CertificateGenerator,
} from '@peculiar/x509';
import { createHash, createPublicKey, type KeyObject, webcrypto, X509Certificate } from 'node:crypto';
import { refused } from '../errors.js';
import { DAY_MS, endOf } from './facts.js';
import type { Host } from './names.js';

const CA_DAYS = 3_650;
/**
 * A CA is renewed in its last two years. Other certificates live one year at most, so somebody renews them, and
 * with them the CA, at least a year before the old certificate of the CA ends.
 */
const CA_RENEWAL_MS = 730 * DAY_MS;
/**
 * Certificates of replicas and of the CA begin in the past, because clocks of other machines may be behind. Those of
 * clients do not: one from before its name was revoked does not count.
 */
const BACKDATED_MS = 3_600_000;

const CURVES: Readonly<Record<string, string>> = {
  prime256v1: 'P-256',
  secp384r1: 'P-384',
  secp521r1: 'P-521',
};

type Subject = Name | { readonly [field: string]: string[] }[];

interface Signer {
  readonly key: webcrypto.CryptoKey;
  readonly algorithm: { readonly name: string; readonly hash: string };
}

export interface Life {
  readonly nowMs: number;
  /** The life of a certificate. It ends earlier if its CA does. */
  readonly days: number;
}

export class Authority {
  private constructor(
    readonly certificate: X509Certificate,
    private readonly signer: Signer,
  ) {}

  /** Makes the CA of `key`. The name follows from the key, so that a lost certificate of a CA can be made again. */
  static async create(key: KeyObject, nowMs: number): Promise<Authority> {
    const publicKey = createPublicKey(key);
    const id = createHash('sha256').update(spkiOf(publicKey)).digest('hex').slice(0, 8);
    const subject = [{ CN: [`kvd CA ${id}`] }];
    const extensions = [
      new BasicConstraintsExtension(true, 0, true),
      new KeyUsagesExtension(KeyUsageFlags.keyCertSign | KeyUsageFlags.cRLSign, true),
    ];
    const signer = await signerOf(key);
    const untilMs = nowMs + CA_DAYS * DAY_MS;
    const issuer = { subject, publicKey };
    return new Authority(
      await sign(signer, issuer, { subject, publicKey, extensions, nowMs, untilMs }),
      signer,
    );
  }

  /** @throws CliError refused when kvctl cannot sign with `key` */
  static async open(certificate: X509Certificate, key: KeyObject): Promise<Authority> {
    return new Authority(certificate, await signerOf(key));
  }

  get endMs(): number {
    return endOf(this.certificate);
  }

  isDueForRenewal(nowMs: number): boolean {
    return this.endMs - nowMs < CA_RENEWAL_MS;
  }

  /** False when another CA signed the certificate of this one, and has to renew it. */
  get isSelfSigned(): boolean {
    return this.hasIssued(this.certificate);
  }

  hasIssued(certificate: X509Certificate): boolean {
    return certificate.checkIssued(this.certificate) && certificate.verify(this.certificate.publicKey);
  }

  /** Returns this CA with a certificate that ends later. */
  async renewed(nowMs: number): Promise<Authority> {
    const { certificate, signer } = this;
    return new Authority(
      await this.#signAgain(certificate, certificate.publicKey, nowMs, nowMs + CA_DAYS * DAY_MS),
      signer,
    );
  }

  /** Hosts are servers, and clients of each other. `also` are more names of the same host. */
  issueForHost(
    host: Host,
    also: readonly Host[],
    publicKey: KeyObject,
    life: Life,
  ): Promise<X509Certificate> {
    const names = [host, ...also.filter(({ name }) => name !== host.name)];
    const usages = [ExtendedKeyUsage.serverAuth, ExtendedKeyUsage.clientAuth];
    const sans = names.map(({ type, name }) => ({ type, value: name }));
    return this.#issue(host.name, sans, usages, publicKey, life);
  }

  /** The certificate names no host and is for clients only, so that its owner cannot pass for a replica. */
  issueForClient(client: string, publicKey: KeyObject, life: Life): Promise<X509Certificate> {
    const names: JsonGeneralNames = [{ type: 'url', value: `urn:kvd:client:${client}` }];
    return this.#issue(client, names, [ExtendedKeyUsage.clientAuth], publicKey, life);
  }

  /** Issues a certificate like `old`, for the same names, that ends later. */
  issueAgain(old: X509Certificate, publicKey: KeyObject, life: Life): Promise<X509Certificate> {
    return this.#signAgain(old, publicKey, life.nowMs, this.#endOfLife(life));
  }

  #issue(
    commonName: string,
    names: JsonGeneralNames,
    usages: ExtendedKeyUsage[],
    publicKey: KeyObject,
    life: Life,
  ): Promise<X509Certificate> {
    return sign(this.signer, this.#issuer, {
      // A common name has 64 characters at most. Longer hosts are only in the subjectAltName, which is what counts.
      subject: [{ CN: [commonName.slice(0, 64)] }],
      publicKey,
      extensions: [
        new BasicConstraintsExtension(false, undefined, true),
        new KeyUsagesExtension(KeyUsageFlags.digitalSignature, true),
        new ExtendedKeyUsageExtension(usages),
        new SubjectAlternativeNameExtension(names),
      ],
      nowMs: life.nowMs,
      untilMs: this.#endOfLife(life),
    });
  }

  #signAgain(
    old: X509Certificate,
    publicKey: KeyObject,
    nowMs: number,
    untilMs: number,
  ): Promise<X509Certificate> {
    const { subjectName: subject, extensions: all } = new Parsed(old.raw);
    const extensions = all.filter(
      (each) =>
        !(each instanceof SubjectKeyIdentifierExtension || each instanceof AuthorityKeyIdentifierExtension),
    );
    return sign(this.signer, this.#issuer, { subject, publicKey, extensions, nowMs, untilMs });
  }

  get #issuer(): Issuer {
    const { raw, publicKey } = this.certificate;
    return { subject: new Parsed(raw).subjectName, publicKey };
  }

  #endOfLife({ nowMs, days }: Life): number {
    return Math.min(nowMs + days * DAY_MS, this.endMs);
  }
}

interface Issuer {
  readonly subject: Subject;
  readonly publicKey: KeyObject;
}

interface Contents extends Issuer {
  /** Without the identifiers of keys. */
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
  { subject, publicKey, extensions, nowMs, untilMs }: Contents,
): Promise<X509Certificate> {
  const made = await X509CertificateGenerator.create({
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
  return new X509Certificate(Buffer.from(made.rawData));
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
  if (algorithm === null)
    throw refused(`the key of the CA is of a kind that kvctl cannot sign with; ECDSA and RSA are possible`);
  const der = key.export({ type: 'pkcs8', format: 'der' });
  return { key: await webcrypto.subtle.importKey('pkcs8', der, algorithm, false, ['sign']), algorithm };
}

function spkiOf(publicKey: KeyObject): Buffer<ArrayBuffer> {
  return Buffer.from(publicKey.export({ type: 'spki', format: 'der' }));
}
