/**
 * Endpoint verification and failover: checks which cluster a replica belongs to before sending it the token, and tracks
 * the other replicas to fail over to.
 */
import { ApiError, switchEndpoint, callJson, reachability, STATUS, token } from '../api/call.js';
import type { Member, Status } from '../api/types.js';
import { kept } from '../parts/persisted-signal.js';

const WAIT_MS = 3_500;

/** The cluster of this page. Empty: it is not known yet. */
let clusterId = '';
/**
 * Whether the cluster reveals its id to unauthenticated clients. If so, a replica that does not reveal it belongs to
 * another cluster.
 */
let exposesClusterId = false;

export function ownCluster(): string {
  return clusterId;
}

/**
 * Reads the status, at first without the token.
 * @param withToken repeat the request with the token if the full status requires it
 * @throws ApiError also when another cluster has taken over the address; nothing is sent there from then on
 */
export async function readStatus(withToken: boolean, signal?: AbortSignal): Promise<Status> {
  const late = AbortSignal.timeout(WAIT_MS);
  const limit = { signal: signal === undefined ? late : AbortSignal.any([signal, late]) };
  const known = await callJson<Status>(STATUS, { ...limit, asStranger: true });
  const isOther = known.clusterId === undefined ? exposesClusterId : known.clusterId !== clusterId;
  if (clusterId !== '' && isOther) {
    reachability.value = 'foreign';
    throw new ApiError('KVD_UNREACHABLE', 'another cluster has taken the address of this page', 0);
  }
  exposesClusterId ||= known.clusterId !== undefined;
  reachability.value = 'open';
  const isRedacted = known.needsToken === true && known.revision === undefined;
  const status = isRedacted && withToken ? await callJson<Status>(STATUS, limit) : known;
  clusterId = status.clusterId ?? clusterId;
  return status;
}

// Failover: finds another replica when the current endpoint is unresponsive.

const OTHER_WAIT_MS = 2_000;

/**
 * Switches to the first of these replicas that responds and belongs to this cluster. Returns false if there is none.
 * Browsers allow the cross-origin requests because all members recognize the page's origin.
 * @param requireLeader accept only a replica that has a leader
 */
export async function failOverTo(
  others: readonly Pick<Member, 'address'>[],
  clusterId: string,
  requireLeader = false,
): Promise<boolean> {
  const attempts = others.map(async ({ address }) => {
    const url = `${location.protocol}//${address}`;
    const { ready } = await verifyCluster(url, clusterId);
    if (requireLeader && !ready) throw new Error('it hears no leader');
    return url;
  });
  try {
    const url = await Promise.any(attempts);
    switchEndpoint(url === location.origin ? '' : url);
    return true;
  } catch {
    return false;
  }
}

/**
 * Another application or cluster may have taken over the address. So the token is sent only to a replica that reports
 * this cluster's id, or has proved by TLS that it owns the address.
 * @throws Error when it is another cluster
 */
async function verifyCluster(url: string, clusterId: string): Promise<Status> {
  const known = await fetchStatus(url, {});
  if (known.clusterId === clusterId) return known;
  if (known.clusterId !== undefined || location.protocol !== 'https:' || token.value === '')
    throw new Error('another cluster');
  const authenticated = await fetchStatus(url, { Authorization: `Bearer ${token.value}` });
  if (authenticated.clusterId !== clusterId) throw new Error('another cluster');
  return authenticated;
}

async function fetchStatus(url: string, headers: Readonly<Record<string, string>>): Promise<Status> {
  const signal = AbortSignal.timeout(OTHER_WAIT_MS);
  const response = await fetch(`${url}/v1/status`, { headers, signal, cache: 'no-store' });
  if (!response.ok) throw new Error(`status ${response.status}`);
  return response.json();
}

// The member list is saved so that a reloaded page can fail over if its own replica is unresponsive. The addresses are
// not secret.

interface SavedMembership {
  readonly clusterId: string;
  /** The replica that served the page. */
  readonly servedBy: number;
  readonly members: readonly Pick<Member, 'id' | 'address' | 'role'>[];
}

const savedReplicas = kept('kvd-replicas');

export function savedMembership(): SavedMembership | null {
  return JSON.parse(savedReplicas.peek() || 'null');
}

export function saveMembership(clusterId: string, servedBy: number, members: readonly Member[]): void {
  const known: SavedMembership = {
    clusterId,
    servedBy,
    members: members.map(({ id, address, role }) => ({ id, address, role })),
  };
  savedReplicas.value = JSON.stringify(known);
}
