/** Reads the current endpoint's status, and verifies that it belongs to this page's cluster before sending the token. */
import { ApiError, callJson, reachability, STATUS } from '../api/call.js';
import type { Status } from '../api/types.js';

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
    throw new ApiError('KVD_UNREACHABLE', 'a different cluster is now running at this address', 0);
  }
  exposesClusterId ||= known.clusterId !== undefined;
  reachability.value = 'open';
  const isRedacted = known.needsToken === true && known.revision === undefined;
  const status = isRedacted && withToken ? await callJson<Status>(STATUS, limit) : known;
  clusterId = status.clusterId ?? clusterId;
  return status;
}
