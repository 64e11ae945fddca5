/**
 * Finds members that accept connections without TLS. Anyone who can reach such a member can pose as another replica,
 * and so bypass authentication by tokens.
 */
import { isIP } from 'node:net';
import { errorMessage } from '@kvd/store-protocol';
import { httpGet, isLoopback, parseAddress, type PeerAddress, TLS_REQUIRED_MESSAGE } from '@kvd/host';
import { isLocalhost } from '../network/loopback-only.js';

const RESPONSE_TIMEOUT_MS = 2_000;

/**
 * Returns one line for each member on another machine that does not require TLS or does not respond. Each is contacted
 * without TLS, because only a rejection proves that it requires TLS.
 */
export async function insecureMembers(
  members: readonly PeerAddress[],
  isLocalAddress = isOnLoopback,
): Promise<readonly string[]> {
  const checks = members.map(async ({ id, address }) => {
    if (isLocalAddress(address)) return [];
    const reason = await insecurityReasonOf(address);
    return reason === '' ? [] : [`replica ${id} (${address}) ${reason}`];
  });
  return (await Promise.all(checks)).flat();
}

/** The message explaining why authentication protects nothing while there are such members. */
export function insecureMembersMessage(descriptions: readonly string[]): string {
  return `tokens give no protection while anyone can impersonate a replica: ${descriptions.join('; ')}`;
}

/** Returns why the member counts as insecure, or an empty string if it requires TLS. */
async function insecurityReasonOf(address: string): Promise<string> {
  try {
    const { text } = await httpGet(address, '/livez', RESPONSE_TIMEOUT_MS);
    return text.includes(TLS_REQUIRED_MESSAGE) ? '' : 'accepts connections without TLS';
  } catch (error) {
    return `is not responding: ${errorMessage(error)}`;
  }
}

function isOnLoopback(address: string): boolean {
  const { host } = parseAddress(address);
  return isIP(host) === 0 ? isLocalhost(host) : isLoopback(host);
}
