/**
 * Writes marker files that record in the data directory what the next start must know: the cluster that it belongs to,
 * corruption, and the removal of this replica. After corruption or removal, the daemon (the running replica) also
 * stops. "The state" is the key-value data in LevelDB, which results from applying the Paxos log.
 */
import type { OpenedDirectory } from '@kvd/data-directory';
import type { ReplicaStatus, Trace } from '@kvd/replica';
import { KvState } from '@kvd/state';
import { DirectoryError, isUnreadable, StoreError } from '@kvd/storage';
import type { DiscoveredCluster } from '../network/discovery.js';
import { EXIT, type ExitCode } from '../process/exit-codes.js';
import { scrubThrottle } from './scrub-throttle.js';

export interface DirectoryMarkersPorts {
  readonly dataDirectory: string;
  status(): ReplicaStatus;
  /** Once this is true, errors are caused by the shutdown, not by the disk. */
  isStopping(): boolean;
  readonly trace: Trace;
  /** Stops the daemon. */
  shutDown(reason: string, exitCode: ExitCode): void;
}

export class DirectoryMarkers {
  readonly #directory: OpenedDirectory;
  readonly #ports: DirectoryMarkersPorts;

  constructor(directory: OpenedDirectory, ports: DirectoryMarkersPorts) {
    this.#directory = directory;
    this.#ports = ports;
  }

  /** Records the cluster's id. Stops the daemon if the directory belongs to another cluster, or the write fails. */
  recordClusterId(clusterId: string): void {
    try {
      this.#directory.setClusterId(clusterId);
    } catch (error) {
      const isForeign = error instanceof DirectoryError && error.kind === 'foreign';
      this.#ports.shutDown(String(error), isForeign ? EXIT.directory : EXIT.storage);
    }
  }

  /** Makes the next start quarantine the data (move it aside). The caller stops the daemon. */
  markLogCorrupt(reason: string): void {
    this.#writeMarker(() => this.#directory.markLogCorrupt(reason));
  }

  /** Records the removal, so that the next start exits immediately without disturbing the cluster. */
  onRemoved(slot: number): void {
    const { replicaId } = this.#directory.identity;
    const message = `replica ${replicaId} was removed from the cluster (configuration of slot ${slot})`;
    this.#writeMarker(() => this.#directory.recordRemoval(message));
    this.#ports.shutDown(message, EXIT.removed);
  }

  /**
   * Stops this replica because it bootstrapped its own cluster by mistake, although it is a member of the given one.
   * Returns true if the next start rejoins that cluster. If clients have written data here, it returns false, and the
   * operator must decide what happens to the data.
   */
  yieldToCluster({ clusterId, members }: DiscoveredCluster): boolean {
    const { id, address, revision, needsToken, clusterId: ownClusterId } = this.#ports.status();
    const otherAddresses = members.filter((member) => member.id !== id).map((member) => member.address);
    const problem = `replica ${id} founded cluster ${ownClusterId} on an empty directory, but it is a member of cluster ${clusterId}`;
    // No key was ever written and authentication is off, so nothing is lost by discarding this cluster.
    if (revision === 0 && !needsToken) {
      this.#writeMarker(() => this.#directory.leaveCluster(problem));
      this.#ports.shutDown(`${problem}: rejoining that cluster`, EXIT.removed);
      return true;
    }
    const path = this.#ports.dataDirectory;
    const message = `${problem}. The data written here since then is in ${path}, and the other members do not have it. To rejoin them, move ${path} away and start with --join ${otherAddresses.join()}. To keep using this data instead, delete ${path}/removed and start on an address other than ${address}`;
    this.#writeMarker(() => this.#directory.recordRemoval(message));
    this.#ports.shutDown(message, EXIT.removed);
    return false;
  }

  /** Handles corruption of the state: marks it to be rebuilt at the next start if that is possible, and shuts down. */
  onStateDamage({ message }: StoreError): void {
    const { id, members, cutThrough } = this.#ports.status();
    const hasOtherCopy = members.some((member) => member.id !== id && member.role !== 'witness');
    // The state can be copied from another member (a witness has no keys), or be replayed from the log if the log was
    // never truncated (`cutThrough` is the last deleted slot).
    const canRebuild = hasOtherCopy || cutThrough === 0;
    if (canRebuild) this.#writeMarker(() => this.#directory.markStateCorrupt(message));
    const consequence = canRebuild ? 'the next start rebuilds it' : 'no other replica has it';
    this.#ports.shutDown(`the state is damaged (${message}); ${consequence}`, EXIT.storage);
  }

  /**
   * Reads and verifies the whole state in the background, because LevelDB alone does not detect every flipped bit.
   * `checkTablesNow` is called if a part cannot be read, so that the table checksums are verified soon.
   */
  scrub(checkTablesNow: () => void): void {
    const { isNew, state } = this.#directory;
    if (isNew || !(state instanceof KvState)) return;
    state.scrub((error) => {
      if (this.#ports.isStopping()) return;
      if (error === null) {
        this.#ports.trace.event('info', 'state-scrubbed', {});
        return;
      }
      // Errors other than the two kinds below are caused by a reload of the state or by the shutdown, not by the disk.
      if (error instanceof StoreError && error.kind === 'damaged') this.onStateDamage(error);
      else if (isUnreadable(error)) checkTablesNow();
    }, scrubThrottle(state));
  }

  /**
   * Runs `write`, which writes a marker file. Releases the reserve file (preallocated disk space) first, so that this
   * works on a full disk. If the write still fails, the next start detects the condition again.
   */
  #writeMarker(write: () => void): void {
    try {
      this.#directory.setReserve(false);
      write();
    } catch (error) {
      this.#ports.trace.event('warn', 'not-noted', { reason: String(error) });
    }
  }
}
