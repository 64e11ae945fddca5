/** Security warnings: determines whether unauthenticated clients can use a replica or read its data. */
import { statSync } from 'node:fs';
import { type HostPort, isLoopback, type TlsSettings } from '@kvd/host';

/**
 * Returns a warning about the address that a replica is bound to, or an empty string. "It" in the warning is the
 * replica. `needsToken` means that authentication is enabled. `tls` is null without TLS; its mode `accept` also allows
 * plaintext connections.
 */
export function exposureWarningOf(
  bound: HostPort,
  tls: Pick<TlsSettings, 'mode' | 'clients'> | null,
  needsToken: boolean,
): string {
  if (isLoopback(bound.host)) return '';
  if (needsToken && tls?.mode === 'require') return '';
  if (needsToken)
    return (
      'it accepts connections without TLS, so tokens can be intercepted, and anyone can impersonate a replica: ' +
      'start it with --tls-cert, and without --tls accept'
    );
  const consequence = 'anyone who can reach its port can read and modify all data';
  if (tls === null)
    return (
      `it listens on a non-loopback address without TLS or tokens, so ${consequence}: ` +
      'restrict access to replicas and clients with a firewall, or listen on 127.0.0.1'
    );
  if (tls.mode === 'accept')
    return `it accepts connections without TLS, so ${consequence}: remove --tls accept once all clients use TLS`;
  if (tls.clients === 'optional')
    return `it accepts clients without a certificate or a token, so ${consequence}: enable authentication, or start it with --tls-clients required`;
  return '';
}

/** Returns a warning if the directory is accessible to all users of the machine, or an empty string. */
export function worldAccessWarning(directory: string): string {
  const mode = statSync(directory).mode & 0o777;
  if ((mode & 0o007) === 0) return '';
  return `${directory} has mode ${mode.toString(8)}, so all users of this machine can read the data: run chmod 700 on it`;
}
