/** Parses certificate revocation lists (--tls-crl; RFC 5280, 5). This module is loaded only if a CRL is configured. */
import { AsnConvert } from '@peculiar/asn1-schema';
import { CertificateList } from '@peculiar/asn1-x509';
import { verify, type X509Certificate } from 'node:crypto';
import type { OptionNamer } from '../option-names.js';

export interface Revocations {
  /** When the next list is due, or Infinity if no list specifies that. */
  readonly nextUpdateMs: number;
  has(certificate: X509Certificate): boolean;
}

interface RevocationList {
  readonly authority: X509Certificate;
  readonly nextUpdateMs: number;
  readonly serials: ReadonlySet<string>;
}

const PEM = /-----BEGIN X509 CRL-----([^-]*)-----END X509 CRL-----/g;
/**
 * The hash of each signature algorithm, by OID. The OIDs are those of RSA (three), ECDSA (three) and Ed25519, whose
 * hash is built in and therefore null.
 */
const HASHES: Readonly<Record<string, string | null>> = {
  '1.2.840.113549.1.1.11': 'sha256',
  '1.2.840.113549.1.1.12': 'sha384',
  '1.2.840.113549.1.1.13': 'sha512',
  '1.2.840.10045.4.3.2': 'sha256',
  '1.2.840.10045.4.3.3': 'sha384',
  '1.2.840.10045.4.3.4': 'sha512',
  '1.3.101.112': null,
};

/** @throws Error if the PEM holds no list, or a list that none of the authorities has signed */
export function readRevocations(
  pem: string,
  authorities: readonly X509Certificate[],
  nameOf: OptionNamer,
): Revocations {
  const lists = [...pem.matchAll(PEM)].map(([, body = '']) =>
    readList(Buffer.from(body, 'base64'), authorities, nameOf),
  );
  if (lists.length === 0) throw new Error('it contains no certificate revocation list in PEM format');
  return {
    nextUpdateMs: Math.min(...lists.map(({ nextUpdateMs }) => nextUpdateMs)),
    has: (certificate) =>
      lists.some(
        ({ authority, serials }) =>
          certificate.checkIssued(authority) && serials.has(normalizeSerial(certificate.serialNumber)),
      ),
  };
}

function readList(der: Buffer, authorities: readonly X509Certificate[], nameOf: OptionNamer): RevocationList {
  const crl = AsnConvert.parse(der, CertificateList);
  const authority = authorities.find((ca) => hasSigned(ca, crl));
  if (authority === undefined) throw new Error(`none of the CAs in ${nameOf('tls-ca')} has signed it`);
  const { nextUpdate, revokedCertificates = [] } = crl.tbsCertList;
  return {
    authority,
    nextUpdateMs: nextUpdate?.getTime().getTime() ?? Number.POSITIVE_INFINITY,
    serials: new Set(
      revokedCertificates.map(({ userCertificate }) =>
        normalizeSerial(Buffer.from(userCertificate).toString('hex')),
      ),
    ),
  };
}

function hasSigned({ publicKey }: X509Certificate, crl: CertificateList): boolean {
  const hash = HASHES[crl.signatureAlgorithm.algorithm];
  if (hash === undefined || crl.tbsCertListRaw === undefined)
    throw new Error('its signature algorithm is not supported');
  return verify(hash, Buffer.from(crl.tbsCertListRaw), publicKey, Buffer.from(crl.signature));
}

/** Serial numbers may be written with or without leading zeros. */
function normalizeSerial(serial: string): string {
  return serial.toLowerCase().replace(/^0+/, '');
}
