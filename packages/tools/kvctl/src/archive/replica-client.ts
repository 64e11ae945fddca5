/** The archiver's requests to replicas, with kvctl's credentials. */
import type { ReplicaClient } from '@kvd/archive';
import { fetchBytes } from '../backup/fetch-bytes.js';
import { httpCall } from '../http.js';
import { type ClusterAccess, fetchReplicaReports } from '../replicas.js';

/** How long to wait for the other replicas once one has responded. */
const STRAGGLERS_MS_MAX = 1_000;

export function createReplicaClient({ timeoutMs, tls }: Omit<ClusterAccess, 'endpoints'>): ReplicaClient {
  return {
    statuses: (addresses) =>
      fetchReplicaReports(addresses, timeoutMs, Math.min(timeoutMs, STRAGGLERS_MS_MAX), tls),
    download: (address, path, signal) => fetchBytes(address, path, { timeoutMs, tls, signal }),
    post: (address, path, stop) => httpCall('POST', address, path, timeoutMs, undefined, { tls, stop }),
  };
}
