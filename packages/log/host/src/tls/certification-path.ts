/**
 * Validates the certification path of a peer's certificate (RFC 5280, 6). OpenSSL has checked signatures, constraints and
 * key usages during the handshake. This adds what changes while a connection is open: dates, revocations, and the trusted CAs.
 *
 * Rule: a certificate is valid only if some path from it to a trusted CA has no expired and no revoked certificate.
 * Why a search: the peer chooses what it sends, so the order of its certificates and their names prove nothing.
 */
import type { X509Certificate } from 'node:crypto';
import { type Credentials, isIssuedBy } from './credentials.js';
import type { Revocations } from './revocations.js';

export interface Trust {
  readonly authorities: Credentials['authorities'];
  /** Null without --tls-crl. */
  readonly revocations: Revocations | null;
}

export type PathValidity =
  | { readonly isValid: true; readonly expiresAtMs: number }
  | { readonly isValid: false; readonly reason: string };

export function validatePath(
  [leaf, ...others]: Credentials['chain'],
  { authorities, revocations }: Trust,
  nowMs: number,
): PathValidity {
  const intermediates = others.filter(({ ca }) => ca);
  const visited = new Set<string>();

  function validate(certificate: X509Certificate): PathValidity {
    visited.add(certificate.fingerprint256);
    const subject = certificate === leaf ? 'its certificate' : 'its certificate is from a CA that';
    const expiresAtMs = Date.parse(certificate.validTo);
    if (nowMs >= expiresAtMs) return { isValid: false, reason: `${subject} has expired` };
    if (revocations?.has(certificate)) return { isValid: false, reason: `${subject} was revoked` };
    // A trusted intermediate CA is the end of the path only if its own issuer is not trusted too, which could revoke it.
    const isTrusted = authorities.some(({ raw }) => raw.equals(certificate.raw));
    const candidates = isTrusted ? authorities : [...authorities, ...intermediates];
    const issuers = candidates.filter((each) => isIssuedBy(certificate, each));
    if (isTrusted && (issuers.length === 0 || isIssuedBy(certificate, certificate)))
      return { isValid: true, expiresAtMs };
    let failure: PathValidity | undefined;
    for (const issuer of issuers) {
      if (visited.has(issuer.fingerprint256)) continue;
      const rest = validate(issuer);
      if (rest.isValid) return { isValid: true, expiresAtMs: Math.min(expiresAtMs, rest.expiresAtMs) };
      failure ??= rest;
    }
    return failure ?? { isValid: false, reason: 'its certificate is from a CA that is no longer trusted' };
  }

  return validate(leaf);
}
