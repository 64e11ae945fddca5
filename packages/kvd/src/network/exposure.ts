/** Security warnings: determines whether unauthenticated clients can use a replica or read its data. */
import { lookup } from 'node:dns/promises';
import { statSync } from 'node:fs';
import { isIP, isIPv6 } from 'node:net';
import { formatAddress, type HostPort, parseAddress, type PeerAddress } from '../options/addresses.js';
import type { TlsSettings } from '../tls/certificates.js';
import { isLocalhost, isLoopback } from './loopback.js';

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

// Detects replicas that only their own machine can reach. Debian maps a machine's own host name to 127.0.1.1. A replica
// that listens on that name is ready, but no other machine can connect to it.

/**
 * Returns the warning, or null. `requested` is the address to bind, `bound` the IP address that it resolved to.
 * There is no warning when all replicas are on this machine.
 */
export async function whyOnlyLocal(
  requested: HostPort,
  bound: HostPort,
  others: readonly PeerAddress[],
): Promise<string | null> {
  const { host, port } = requested;
  if (isIP(host) !== 0 || isLocalhost(host) || !isLoopback(bound.host)) return null;
  const areLocal = await Promise.all(
    others.map(({ address }) => resolvesToLoopback(parseAddress(address).host)),
  );
  if (areLocal.length > 0 && areLocal.every((isLocal) => isLocal)) return null;
  const instead = formatAddress({ host: isIPv6(bound.host) ? '::' : '0.0.0.0', port });
  return `it listens on ${bound.host} only, because that is the address of ${host} here: no other machine can reach it. Start it with --listen ${instead}, or with the address of this machine`;
}

async function resolvesToLoopback(host: string): Promise<boolean> {
  if (isIP(host) !== 0) return isLoopback(host);
  const addresses = await lookup(host, { all: true }).catch(() => []);
  return addresses.some(({ address }) => isLoopback(address));
}
