/**
 * Detects replicas that only their own machine can reach. Debian maps a machine's own host name to 127.0.1.1. A replica
 * that listens on that name is ready, but no other machine can connect to it.
 */
import { lookup } from 'node:dns/promises';
import { isIP, isIPv6 } from 'node:net';
import { formatAddress, type HostPort, isLoopback, parseAddress, type PeerAddress } from '@kvd/host';

/**
 * Returns the warning, or null. `requested` is the address to bind, `bound` the IP address that it resolved to.
 * There is no warning when all replicas are on this machine.
 */
export async function loopbackOnlyWarning(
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
  const suggestion = formatAddress({ host: isIPv6(bound.host) ? '::' : '0.0.0.0', port });
  return `it listens on ${bound.host} only, because ${host} resolves to that address on this machine: no other machine can reach it. Start it with --listen ${suggestion}, or with the address of this machine`;
}

async function resolvesToLoopback(host: string): Promise<boolean> {
  if (isIP(host) !== 0) return isLoopback(host);
  const addresses = await lookup(host, { all: true }).catch(() => []);
  return addresses.some(({ address }) => isLoopback(address));
}

/** True for names that always resolve to this machine (RFC 6761, 6.3). */
export function isLocalhost(name: string): boolean {
  return /(^|\.)localhost$/i.test(name);
}
