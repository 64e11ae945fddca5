/**
 * Sends the HTTP request of the Docker health check (health.ts). It finds kvd's address as kvd itself does: from its
 * flags, environment and configuration file.
 */
import { httpGet, formatAddress, type HostPort, isWildcard, parseAddress } from '@kvd/host';
import { parseCommandLine } from '../options/options.js';

const TIMEOUT_MS = 2_500;

async function listenAddressOf(
  flags: readonly string[],
): Promise<{ readonly where: HostPort; readonly hasTls: boolean }> {
  const parsed = await parseCommandLine(flags, process.env, '');
  if (parsed.type === 'print') throw new Error('kvd was started with --help or --version');
  const { listen, address, tls } = parsed.options;
  if (listen === null && address === null) throw new Error('neither KVD_LISTEN nor an address is given');
  const where = listen ?? parseAddress(address ?? '');
  const host = isWildcard(where) ? (where.host.includes(':') ? '::1' : '127.0.0.1') : where.host;
  return { where: { host, port: where.port }, hasTls: tls !== null };
}

export async function requestHealth(
  flags: readonly string[],
  path: string,
): Promise<{ readonly status: number; readonly text: string }> {
  const { where, hasTls } = await listenAddressOf(flags);
  // This checks the process on this machine, which an expired certificate does not make unhealthy.
  const tls = hasTls ? { rejectUnauthorized: false } : null;
  return httpGet(formatAddress(where), path, TIMEOUT_MS, tls);
}
