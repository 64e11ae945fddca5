/** Finds members on which anyone could impersonate a replica. Tokens give no protection while there are any. */
import { errorMessage } from '@kvd/protocol';
import { isIP } from 'node:net';
import { httpGet } from '../network/http-get.js';
import { isLocalhost, isLoopback } from '../network/loopback.js';
import { parseAddress, type PeerAddress } from '../options/addresses.js';
import { ONLY_TLS } from '../tls/tls-port.js';

const RESPONSE_MS = 2_000;

/**
 * Returns one line for each member on another machine that does not require TLS or does not respond. Each is contacted
 * without TLS, because only a rejection proves that it requires TLS.
 */
export async function insecureMembers(
  members: readonly PeerAddress[],
  isHere = isOnLoopback,
): Promise<readonly string[]> {
  const checks = members.map(async ({ id, address }) => {
    if (isHere(address)) return [];
    const why = await whyInsecure(address);
    return why === '' ? [] : [`replica ${id} (${address}) ${why}`];
  });
  return (await Promise.all(checks)).flat();
}

/** The message explaining why authentication protects nothing while there are such members. */
export function insecureMembersMessage(open: readonly string[]): string {
  return `tokens give no protection while anyone can impersonate a replica: ${open.join('; ')}`;
}

async function whyInsecure(address: string): Promise<string> {
  try {
    const { text } = await httpGet(address, '/livez', RESPONSE_MS);
    return text.includes(ONLY_TLS) ? '' : 'accepts connections without TLS';
  } catch (error) {
    return `is not responding: ${errorMessage(error)}`;
  }
}

function isOnLoopback(address: string): boolean {
  const { host } = parseAddress(address);
  return isIP(host) === 0 ? isLocalhost(host) : isLoopback(host);
}
