/** Security warnings: determines whether unauthenticated clients can use a replica or read its data. */
import { statSync } from 'node:fs';
import { join } from 'node:path';
import { type HostPort, isLoopback, type TlsSettings } from '@kvd/host';

/**
 * Returns a warning about the address that a replica with --insecure is bound to, or an empty string. "It" in the warning is the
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
    return `it accepts clients without a certificate or a token, so ${consequence}: enable authentication, and remove --insecure`;
  return '';
}

/**
 * Returns a warning if other users can reach the log, or an empty string. Opening the directory has restricted it, so
 * this happens only where kvd cannot change permissions.
 */
export function worldAccessWarning(directory: string): string {
  const isOpen = (path: string): boolean =>
    ((statSync(path, { throwIfNoEntry: false })?.mode ?? 0) & 0o077) !== 0;
  if (!isOpen(directory) || !isOpen(join(directory, 'log'))) return '';
  return `other users of this machine can read ${directory}, and kvd cannot change its permissions: make this user its owner, or restrict the options of the mount`;
}
