/**
 * The client's cache of the cluster version: a number for the set of features that all replicas support, which rises
 * after a rolling upgrade. Job queues use it to choose between old and new formats. The version never decreases, so the
 * cached value is a lower bound.
 */
import { KvdError, CLUSTER_VERSION, type Capability, supports, versionOf } from '@kvd/protocol';
import { performance } from '@kvd/socket';
import { type Caller, rethrowAsVersionTooLow, unexpectedResponse } from '../requests/caller.js';
import type { OperationOptions } from '../options.js';

/** While the cluster is being upgraded, refreshIfStale() queries it at most this often. */
const REFRESH_MS = 1_000;

export class ClusterVersionCache {
  /** A lower bound. It starts at 0, and the query raises it only in a cluster of version 7 or higher. */
  known = 0;
  private lastRequestMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly caller: Caller) {}

  /** Records that the cluster has shown that it has at least this version. */
  raiseTo(version: number): void {
    this.known = Math.max(this.known, version);
  }

  /** Queries the leader, unless the cluster already has the highest version that this client supports. */
  async refresh(options: OperationOptions): Promise<void> {
    if (this.known >= CLUSTER_VERSION) return;
    this.lastRequestMs = performance.now();
    try {
      const version = await this.caller
        .submit(
          { type: 'cluster-version' },
          (response) => {
            if (response.type === 'cluster-version') return response.version;
            throw unexpectedResponse(response, 'not-done');
          },
          options,
        )
        .catch(rethrowAsVersionTooLow);
      this.raiseTo(version);
    } catch (error) {
      // KVD_LEVEL_TOO_LOW: the cluster is too old to know the query, so the cached version stays as it is.
      if (!(error instanceof KvdError && error.code === 'KVD_LEVEL_TOO_LOW')) throw error;
    }
  }

  /**
   * Checks that the cluster has this capability, for a feature that an older cluster would ignore. Call refresh() first.
   * @throws KvdError KVD_LEVEL_TOO_LOW
   */
  check(capability: Capability, feature: string): void {
    if (supports(this.known, capability)) return;
    const message = `${feature} needs cluster version ${versionOf(capability)}: upgrade all replicas, and finalize the upgrade if it is held. Nothing was done`;
    throw new KvdError('KVD_LEVEL_TOO_LOW', message, 'not-done');
  }

  /** Like refresh(), but rate-limited. Never rejects, because the cached version remains a valid lower bound. */
  async refreshIfStale(options: OperationOptions): Promise<void> {
    if (performance.now() - this.lastRequestMs >= REFRESH_MS)
      await this.refresh(options).catch(() => undefined);
  }
}
