/** Describes the contents of a certificate as text and as JSON. */
import { commonNameIn, isForServers, parseAltNames } from '@kvd/store-protocol';
import type { X509Certificate } from 'node:crypto';
import { isIPv6 } from 'node:net';
import { HOUR_MS } from '../cli/option-kinds.js';
import { pluralWithoutCommas } from '../io/bytes.js';
import { shortIPv6 } from './names.js';

export const DAY_MS = 86_400_000;

export interface CertificateInfo {
  /** 'ca' for a CA certificate, 'client' for one that is valid for client authentication only, otherwise 'host'. */
  readonly kind: 'ca' | 'host' | 'client';
  /** The subject's common name, or its full distinguished name if it has none. */
  readonly subject: string;
  /** The subject alternative names: for a host, its DNS names and IP addresses. */
  readonly names: readonly string[];
  readonly issuer: string;
  readonly notBefore: string;
  readonly notAfter: string;
  /** Whole days until the certificate expires; negative once it has expired. */
  readonly daysLeft: number;
  /** False before notBefore and after notAfter. */
  readonly valid: boolean;
  readonly serial: string;
  readonly sha256: string;
}

export function certificateInfoOf(certificate: X509Certificate, nowMs: number): CertificateInfo {
  const beginMs = Date.parse(certificate.validFrom);
  const endMs = expiryOf(certificate);
  return {
    kind: certificate.ca ? 'ca' : isForServers(certificate) ? 'host' : 'client',
    subject: nameIn(certificate.subject),
    names: parseAltNames(certificate.subjectAltName).map((name) => (isIPv6(name) ? shortIPv6(name) : name)),
    issuer: nameIn(certificate.issuer),
    notBefore: new Date(beginMs).toISOString(),
    notAfter: new Date(endMs).toISOString(),
    daysLeft: Math.floor((endMs - nowMs) / DAY_MS),
    valid: beginMs <= nowMs && nowMs < endMs,
    serial: certificate.serialNumber,
    sha256: certificate.fingerprint256,
  };
}

/** Expiry time of a certificate, in ms since 1970. */
export function expiryOf({ validTo }: X509Certificate): number {
  return Date.parse(validTo);
}

/** Formats the subject of a certificate, as in 'host a, 127.0.0.1'. */
export function subjectText({ kind, subject, names }: CertificateInfo): string {
  if (kind === 'ca') return `CA ${subject}`;
  return `${kind} ${kind === 'host' && names.length > 0 ? names.join(', ') : subject}`;
}

/** Formats the expiry of a certificate, as in '2027-01-31 09:30 UTC, 41 days left'. */
export function expiryText({ notBefore, notAfter, valid }: CertificateInfo, nowMs: number): string {
  const leftMs = Date.parse(notAfter) - nowMs;
  const validity =
    leftMs <= 0
      ? `expired ${spanText(-leftMs)} ago`
      : valid
        ? `${spanText(leftMs)} left`
        : `not valid before ${timeText(notBefore)}`;
  return `${timeText(notAfter)}, ${validity}`;
}

function timeText(iso: string): string {
  return `${iso.slice(0, 16).replace('T', ' ')} UTC`;
}

function spanText(ms: number): string {
  return ms < 2 * DAY_MS
    ? pluralWithoutCommas(Math.floor(ms / HOUR_MS), 'hour')
    : pluralWithoutCommas(Math.floor(ms / DAY_MS), 'day');
}

function nameIn(distinguishedName = ''): string {
  return commonNameIn(distinguishedName) ?? distinguishedName.replaceAll('\n', ', ');
}
