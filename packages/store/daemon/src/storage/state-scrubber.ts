/** Finds corruption of the key-value state, and records it in the data directory for the next start. */
import type { OpenedDirectory } from '@kvd/data-directory';
import type { ReplicaStatus, Trace } from '@kvd/store-service';
import { KvState } from '@kvd/state';
import { isUnreadable, StoreError } from '@kvd/storage';
import type { DirectoryMarkers } from '@kvd/host';
import { scrubThrottle } from './scrub-throttle.js';

interface StateScrubberPorts {
  readonly markers: DirectoryMarkers;
  readonly trace: Trace;
  status(): ReplicaStatus;
  /** Once this is true, errors are caused by the shutdown, not by the disk. */
  isStopping(): boolean;
  shutDown(reason: string): void;
}

export class StateScrubber {
  readonly #directory: OpenedDirectory;
  readonly #ports: StateScrubberPorts;

  constructor(directory: OpenedDirectory, ports: StateScrubberPorts) {
    this.#directory = directory;
    this.#ports = ports;
  }

  /** Handles corruption of the state: marks it to be rebuilt at the next start if that is possible, and shuts down. */
  onDamage({ message }: StoreError): void {
    const { id, members, cutThrough } = this.#ports.status();
    const hasOtherCopy = members.some((member) => member.id !== id && member.role !== 'witness');
    // The state can be copied from another member (a witness has no keys), or be replayed from the log if the log was
    // never truncated (`cutThrough` is the last deleted slot).
    const canRebuild = hasOtherCopy || cutThrough === 0;
    if (canRebuild) this.#ports.markers.writeMarker(() => this.#directory.markStateCorrupt(message));
    const consequence = canRebuild ? 'the next start rebuilds it' : 'no other replica has it';
    this.#ports.shutDown(`the state is damaged (${message}); ${consequence}`);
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
      if (error instanceof StoreError && error.kind === 'damaged') this.onDamage(error);
      else if (isUnreadable(error)) checkTablesNow();
    }, scrubThrottle(state));
  }
}
