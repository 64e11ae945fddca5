/** Security warnings: determines whether unauthenticated clients can use a replica or read its data. */
import { statSync } from 'node:fs';
import type { HostPort } from '../options/addresses.js';
import type { TlsSettings } from '../tls/tls-settings.js';
import { isLoopback } from './loopback.js';

/** Returns a warning about the address that a replica is bound to, or an empty string. */
export function exposureOf(
  bound: HostPort,
  tls: Pick<TlsSettings, 'mode' | 'clients'> | null,
  needsToken: boolean,
): string {
  if (isLoopback(bound.host)) return '';
  if (needsToken && tls?.mode === 'require') return '';
  if (needsToken)
    return (
      'it takes connections without TLS, so tokens can be read on the way, and anybody can pose as a replica: ' +
      'give it --tls-cert, and leave out --tls accept'
    );
  const everybody = 'whoever reaches its port can read and change everything';
  if (tls === null)
    return (
      `it listens beyond its machine without TLS or tokens, so ${everybody}: ` +
      'let a firewall admit only replicas and clients, or listen on 127.0.0.1'
    );
  if (tls.mode === 'accept')
    return `it takes connections without TLS, so ${everybody}: leave out --tls accept once all clients use TLS`;
  if (tls.clients === 'optional')
    return `it takes clients without a certificate or a token, so ${everybody}: turn on tokens, or start it with --tls-clients required`;
  return '';
}

/** Returns a warning if the directory is accessible to all users of the machine, or an empty string. */
export function whyOpenToAll(directory: string): string {
  const mode = statSync(directory).mode & 0o777;
  if ((mode & 0o007) === 0) return '';
  return `${directory} has mode ${mode.toString(8)}, so all users of this machine can read the data: run chmod 700 on it`;
}
