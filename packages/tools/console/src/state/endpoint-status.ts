/**
 * Reads the status of the replica that the web console is talking to. Another cluster may have taken over that address,
 * so the cluster id is checked before the user's auth token is sent.
 */
import { ApiError, callJson, reachability, STATUS_PATH } from '../api/call.js';
import type { ReplicaStatus } from '../api/types.js';

const STATUS_TIMEOUT_MS = 3_500;

/** The id of this page's cluster, or an empty string if it is not known yet. */
let clusterId = '';
/**
 * Whether the cluster reveals its id to unauthenticated clients. If so, a replica that does not reveal it belongs to
 * another cluster.
 */
let exposesClusterId = false;

export function currentClusterId(): string {
  return clusterId;
}

/**
 * Reads the status, at first without the token.
 * @param withToken repeat the request with the token if the full status requires it
 * @throws ApiError also when another cluster has taken over the address; nothing is sent there from then on
 */
export async function readStatus(withToken: boolean, signal?: AbortSignal): Promise<ReplicaStatus> {
  const timeout = AbortSignal.timeout(STATUS_TIMEOUT_MS);
  const options = { signal: signal === undefined ? timeout : AbortSignal.any([signal, timeout]) };
  const publicStatus = await callJson<ReplicaStatus>(STATUS_PATH, { ...options, withoutToken: true });
  const isOtherCluster =
    publicStatus.clusterId === undefined ? exposesClusterId : publicStatus.clusterId !== clusterId;
  if (clusterId !== '' && isOtherCluster) {
    reachability.value = 'foreign';
    throw new ApiError('KVD_UNREACHABLE', 'a different cluster is now running at this address', 0);
  }
  exposesClusterId ||= publicStatus.clusterId !== undefined;
  reachability.value = 'open';
  // With authentication enabled, a request without a token may get only part of the status, with no `revision`.
  const isRedacted = publicStatus.needsToken === true && publicStatus.revision === undefined;
  const status = isRedacted && withToken ? await callJson<ReplicaStatus>(STATUS_PATH, options) : publicStatus;
  clusterId = status.clusterId ?? clusterId;
  return status;
}
