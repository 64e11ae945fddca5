/** Which replica this page asks: whose it is, before any token is shown to it, and which others there are. */
import { ApiError, askAt, callJson, reach, STATUS, token } from '../api/call.js';
import type { Member, Status } from '../api/types.js';
import { kept } from '../parts/kept.js';

const WAIT_MS = 3_500;

/** The cluster of this page. Empty: it is not known yet. */
let clusterId = '';
/**
 * Does the cluster tell its name to those without a token? If so, a replica that does not tell it is of
 * another cluster.
 */
let isNamed = false;

export function ownCluster(): string {
  return clusterId;
}

/**
 * Asks without the token first. @param withToken ask again with it, if only that tells all
 * @throws ApiError also when another cluster has taken the address; nothing is sent there from then on
 */
export async function readStatus(withToken: boolean, signal?: AbortSignal): Promise<Status> {
  const late = AbortSignal.timeout(WAIT_MS);
  const limit = { signal: signal === undefined ? late : AbortSignal.any([signal, late]) };
  const known = await callJson<Status>(STATUS, { ...limit, asStranger: true });
  const isOther = known.clusterId === undefined ? isNamed : known.clusterId !== clusterId;
  if (clusterId !== '' && isOther) {
    reach.value = 'foreign';
    throw new ApiError('KVD_UNREACHABLE', 'another cluster has taken the address of this page', 0);
  }
  isNamed ||= known.clusterId !== undefined;
  reach.value = 'open';
  const isLittle = known.needsToken === true && known.revision === undefined;
  const status = isLittle && withToken ? await callJson<Status>(STATUS, limit) : known;
  clusterId = status.clusterId ?? clusterId;
  return status;
}

// Finds another replica to ask when the one that this page asks is silent.

const OTHER_WAIT_MS = 2_000;

/**
 * Lets the page ask the first of these replicas that answers and is of this cluster. False: there is none. Browsers
 * allow it because all members know the address of the page. @param isLed take only one that hears a leader
 */
export async function goOnWith(
  others: readonly Pick<Member, 'address'>[],
  clusterId: string,
  isLed = false,
): Promise<boolean> {
  const attempts = others.map(async ({ address }) => {
    const url = `${location.protocol}//${address}`;
    const { ready } = await check(url, clusterId);
    if (isLed && !ready) throw new Error('it hears no leader');
    return url;
  });
  try {
    const url = await Promise.any(attempts);
    askAt(url === location.origin ? '' : url);
    return true;
  } catch {
    return false;
  }
}

/**
 * Another program or cluster may have taken the address. So the token is sent only to a replica that knows
 * the name of the cluster, or has proved by TLS that the address is its own. @throws Error when it is another
 * cluster
 */
async function check(url: string, clusterId: string): Promise<Status> {
  const known = await ask(url, {});
  if (known.clusterId === clusterId) return known;
  if (known.clusterId !== undefined || location.protocol !== 'https:' || token.value === '')
    throw new Error('another cluster');
  const told = await ask(url, { Authorization: `Bearer ${token.value}` });
  if (told.clusterId !== clusterId) throw new Error('another cluster');
  return told;
}

async function ask(url: string, headers: Readonly<Record<string, string>>): Promise<Status> {
  const signal = AbortSignal.timeout(OTHER_WAIT_MS);
  const response = await fetch(`${url}/v1/status`, { headers, signal, cache: 'no-store' });
  if (!response.ok) throw new Error(`status ${response.status}`);
  return response.json();
}

// The other replicas, for when this page is loaded again while its own is silent. Their addresses are no secret.

interface Remembered {
  readonly clusterId: string;
  /** The replica that served the page. */
  readonly servedBy: number;
  readonly members: readonly Pick<Member, 'id' | 'address' | 'role'>[];
}

const keptReplicas = kept('kvd-replicas');

export function remembered(): Remembered | null {
  return JSON.parse(keptReplicas.peek() || 'null');
}

export function remember(clusterId: string, servedBy: number, members: readonly Member[]): void {
  const known: Remembered = {
    clusterId,
    servedBy,
    members: members.map(({ id, address, role }) => ({ id, address, role })),
  };
  keptReplicas.value = JSON.stringify(known);
}
