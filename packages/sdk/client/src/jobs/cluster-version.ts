/**
 * The client's cache of the cluster version: a number for the set of features that all replicas support, which rises
 * after a rolling upgrade. The version never decreases, so the cached value is a lower bound.
 */
import {
  CLUSTER_VERSION,
  CLUSTER_VERSION_MIN,
  isBelowMinimum,
  KvdError,
  type Response,
  supports,
} from '@kvd/store-protocol';
import { performance } from '@kvd/socket';
import { checkFlag } from '../checks.js';
import { type Caller, unexpectedResponse } from '../requests/caller.js';
import type { OperationOptions } from '../options.js';

/** While the cluster is being upgraded, refreshIfStale() queries it at most this often. */
const REFRESH_MS = 1_000;

export class ClusterVersionCache {
  /** A lower bound. */
  known = CLUSTER_VERSION_MIN;
  private lastRequestMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly caller: Caller) {}

  /**
   * Queries the leader, unless the cluster already has the highest version that this client supports.
   * @throws KvdError KVD_LEVEL_TOO_LOW: the cluster is below the minimum version
   */
  async refresh(options: OperationOptions): Promise<void> {
    if (this.known >= CLUSTER_VERSION) return;
    this.lastRequestMs = performance.now();
    const version = await this.caller.submit({ type: 'cluster-version' }, asVersion, options);
    if (isBelowMinimum(version)) {
      const message = `this client needs cluster version ${CLUSTER_VERSION_MIN}, but the cluster is at version ${version}: upgrade all replicas, and finalize the upgrade if it is held`;
      throw new KvdError('KVD_LEVEL_TOO_LOW', message, 'not-done');
    }
    this.known = Math.max(this.known, version);
  }

  /** True if a deletion has to carry `force`. Older replicas do not know that, and refuse no deletion. */
  async needsForce(force: boolean | undefined, { timeoutMs, signal }: OperationOptions): Promise<boolean> {
    if (!checkFlag('force', force)) return false;
    await this.refresh({ ...(timeoutMs !== undefined && { timeoutMs }), ...(signal && { signal }) });
    return supports(this.known, 'due-compensations');
  }

  /** Like refresh(), but rate-limited. Never rejects, because the cached version remains a valid lower bound. */
  async refreshIfStale(options: OperationOptions): Promise<void> {
    if (performance.now() - this.lastRequestMs >= REFRESH_MS)
      await this.refresh(options).catch(() => undefined);
  }
}

function asVersion(response: Response): number {
  if (response.type !== 'cluster-version') throw unexpectedResponse(response, 'not-done');
  return response.version;
}
