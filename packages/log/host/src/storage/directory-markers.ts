/**
 * Writes marker files that record in the data directory what the next start must know: the cluster that it belongs to,
 * corruption, and the removal of this replica. After corruption or removal, the replica also stops.
 */
import type { LogDirectory, Repair } from '@kvd/log-directory';
import type { LogStatus, Trace } from '@kvd/log-core';
import { DirectoryError } from '@kvd/storage';
import type { DiscoveredCluster } from '../network/discovery.js';
import { type FailureKind } from '../start-error.js';
import type { HostOptions } from '../options/host-options.js';
import { formatOptions } from '../option-names.js';

export interface DirectoryMarkersPorts {
  status(): Pick<LogStatus, 'id' | 'address' | 'clusterId'>;
  readonly trace: Trace;
  /** Stops the replica. */
  shutDown(reason: string, kind: FailureKind): void;
}

export class DirectoryMarkers {
  readonly #directory: LogDirectory;
  readonly #options: HostOptions;
  readonly #ports: DirectoryMarkersPorts;

  constructor(directory: LogDirectory, options: HostOptions, ports: DirectoryMarkersPorts) {
    this.#directory = directory;
    this.#options = options;
    this.#ports = ports;
  }

  /** Records the cluster's id. Stops the replica if the directory belongs to another cluster, or the write fails. */
  recordClusterId(clusterId: string): void {
    try {
      this.#directory.setClusterId(clusterId);
    } catch (error) {
      const isForeign = error instanceof DirectoryError && error.kind === 'foreign';
      this.#ports.shutDown(String(error), isForeign ? 'directory' : 'storage');
    }
  }

  /** Makes the next start quarantine the data (move it aside). The caller stops the replica. */
  markLogCorrupt(reason: string): void {
    this.writeMarker(() => this.#directory.markLogCorrupt(reason));
  }

  /** Leaves a trace of a repair, for the operator and the metrics. */
  recordRepair(part: Repair['part'], reason: string): void {
    try {
      this.#directory.recordRepair(part, reason);
    } catch (error) {
      this.#ports.trace.event('warn', 'not-noted', { reason: String(error) });
    }
  }

  /** Records the removal, so that the next start exits immediately without disturbing the cluster. */
  onRemoved(slot: number): void {
    const { replicaId } = this.#directory.identity;
    const message = `replica ${replicaId} was removed from the cluster (configuration of slot ${slot})`;
    this.writeMarker(() => this.#directory.recordRemoval(message));
    this.#ports.shutDown(message, 'removed');
  }

  /**
   * Stops this replica, because it has bootstrapped a cluster with the id and address of a member that the given one is
   * missing. Only the operator knows whether it is that member, so it never joins that cluster by itself.
   */
  yieldToCluster({ clusterId, members }: DiscoveredCluster): void {
    const { id, address, clusterId: ownClusterId } = this.#ports.status();
    const { dataDirectory: path, nameOf } = this.#options;
    const otherAddresses = members.filter((member) => member.id !== id).map((member) => member.address);
    const message = `replica ${id} founded cluster ${ownClusterId} on an empty directory, but it has the id and address of a member of cluster ${clusterId}. The data written here since then is in ${path}, and the other members do not have it. To rejoin them, move ${path} away and start with ${formatOptions(nameOf, { join: otherAddresses.join() })}. To keep using this data instead, delete ${this.#directory.name}/removed, and start on an address other than ${address} or remove that member from the other cluster`;
    this.writeMarker(() => this.#directory.recordRemoval(message));
    this.#ports.shutDown(message, 'removed');
  }

  /**
   * Runs `write`, which writes a marker file. Releases the reserve file (preallocated disk space) first, so that this
   * works on a full disk. If the write still fails, the next start detects the condition again.
   */
  writeMarker(write: () => void): void {
    try {
      this.#directory.setReserve(false);
      write();
    } catch (error) {
      this.#ports.trace.event('warn', 'not-noted', { reason: String(error) });
    }
  }
}
