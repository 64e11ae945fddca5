/**
 * Translates the TLS errors of Node.js and OpenSSL into plain explanations of why a connection failed. In the
 * explanations, "it" is the other end of the connection.
 */

const UNTRUSTED_CA = 'its certificate is not signed by a trusted CA';

/** What is wrong with a certificate, by the code that OpenSSL returns. */
const CERTIFICATE: Readonly<Record<string, string>> = {
  CERT_HAS_EXPIRED: 'its certificate has expired',
  CERT_NOT_YET_VALID: 'its certificate is not valid yet: compare the clocks',
  CERT_REVOKED: 'its certificate was revoked',
  CERT_SIGNATURE_FAILURE: UNTRUSTED_CA,
  CERT_UNTRUSTED: UNTRUSTED_CA,
  DEPTH_ZERO_SELF_SIGNED_CERT: UNTRUSTED_CA,
  INVALID_CA: UNTRUSTED_CA,
  INVALID_PURPOSE: 'its certificate is not meant for this end of a connection (extended key usage)',
  SELF_SIGNED_CERT_IN_CHAIN: UNTRUSTED_CA,
  UNABLE_TO_GET_ISSUER_CERT: UNTRUSTED_CA,
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: UNTRUSTED_CA,
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: UNTRUSTED_CA,
};

/** Why a certificate is not trusted. `code` is what Node.js calls authorizationError. */
export function describeCertificateError(code: string): string {
  return CERTIFICATE[code] ?? `its certificate is not valid (${code})`;
}

const HOSTNAME_MISMATCH = 'ERR_TLS_CERT_ALTNAME_INVALID';

/** Whether the connection failed because the peer's certificate is invalid. */
export function isBadCertificate(error: Error): boolean {
  const code: unknown = Reflect.get(error, 'code');
  return typeof code === 'string' && (Object.hasOwn(CERTIFICATE, code) || code === HOSTNAME_MISMATCH);
}

/** Returns why an attempt to connect by TLS failed. Undefined: not because of TLS. */
export function describeTlsError(error: Error): string | undefined {
  const code: unknown = Reflect.get(error, 'code');
  if (typeof code !== 'string') return undefined;
  if (Object.hasOwn(CERTIFICATE, code)) return describeCertificateError(code);
  if (code === HOSTNAME_MISMATCH) return `its certificate is for another host: ${mismatchIn(error)}`;
  if (code === 'ECONNRESET' && error.message.includes('before secure TLS connection'))
    return 'the connection was closed before the TLS handshake completed';
  if (code !== 'EPROTO' && !code.startsWith('ERR_SSL_')) return undefined;
  // OpenSSL misreads the first bytes of a plain HTTP response as a TLS record.
  return /wrong.version.number|packet.length.too.long|http.request|record.layer.failure/i.test(error.message)
    ? 'it does not use TLS'
    : `TLS failed: ${/SSL routines:[^:]*:([^:]+)/.exec(error.message)?.[1] ?? error.message}`;
}

/** The names that the certificate has, and the one that was expected. */
function mismatchIn(error: Error): string {
  const reason: unknown = Reflect.get(error, 'reason');
  return typeof reason === 'string' ? reason.replace(/\.$/, '') : error.message;
}
