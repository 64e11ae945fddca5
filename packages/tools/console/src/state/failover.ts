/** Failover for the web console: finds another replica of this cluster when the current one is unresponsive. */
import { switchEndpoint, token } from '../api/call.js';
import type { Member, ReplicaStatus } from '../api/types.js';

const STATUS_TIMEOUT_MS = 2_000;

/**
 * Switches to the first of these replicas that responds and belongs to this cluster. Returns false if there is none.
 * Browsers allow the cross-origin requests because all members recognize the page's origin.
 * @param requireLeader accept only a replica that has a leader
 */
export async function failOverTo(
  candidates: readonly Pick<Member, 'address'>[],
  clusterId: string,
  requireLeader = false,
): Promise<boolean> {
  const attempts = candidates.map(async ({ address }) => {
    const url = `${location.protocol}//${address}`;
    const { ready } = await verifyCluster(url, clusterId);
    if (requireLeader && !ready) throw new Error('the replica has no leader');
    return url;
  });
  try {
    const url = await Promise.any(attempts);
    // An empty URL means the replica that served the page.
    switchEndpoint(url === location.origin ? '' : url);
    return true;
  } catch {
    return false;
  }
}

/**
 * Returns the status of the replica at `url`, if it belongs to this cluster. Another application or cluster may have
 * taken over the address. So the user's auth token is sent only to a replica that reports this cluster's id, or has
 * proved by TLS that it owns the address.
 * @throws Error when it is another cluster
 */
async function verifyCluster(url: string, clusterId: string): Promise<ReplicaStatus> {
  const publicStatus = await fetchStatus(url, {});
  if (publicStatus.clusterId === clusterId) return publicStatus;
  if (publicStatus.clusterId !== undefined || location.protocol !== 'https:' || token.value === '')
    throw new Error('the replica belongs to a different cluster');
  const authenticated = await fetchStatus(url, { Authorization: `Bearer ${token.value}` });
  if (authenticated.clusterId !== clusterId) throw new Error('the replica belongs to a different cluster');
  return authenticated;
}

async function fetchStatus(url: string, headers: Readonly<Record<string, string>>): Promise<ReplicaStatus> {
  const signal = AbortSignal.timeout(STATUS_TIMEOUT_MS);
  const response = await fetch(`${url}/v1/status`, { headers, signal, cache: 'no-store' });
  if (!response.ok) throw new Error(`status ${response.status}`);
  return response.json();
}
