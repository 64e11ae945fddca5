/** Wires up the components that watch the data directory and handle its failures. */
import { checkTablesInChild } from '@kvd/data-directory';
import type { Replica } from '@kvd/store-service';
import { freeBytes, StorageGuard, systemClock, type DiskSpaceMonitor } from '@kvd/host';
import { EXIT } from '../process/exit-codes.js';
import { StateMarkers } from '../storage/state-markers.js';
import { TableScrubber } from '../storage/table-scrubber.js';
import type { DaemonContext, Later } from './context.js';

/** Marker files tell the next start about the cluster id, corruption, or this replica's removal. */
export function createMarkers(
  { options, directory, trace, lifecycle }: DaemonContext,
  later: Later<{ readonly replica: Replica }>,
): StateMarkers {
  return new StateMarkers(directory.opened, {
    nameOf: options.nameOf,
    dataDirectory: options.dataDirectory,
    status: () => later().replica.status(),
    isUnused() {
      const { revision, needsToken } = later().replica.status();
      return revision === 0 && !needsToken;
    },
    isStopping: () => lifecycle.isStopping(),
    trace,
    shutDown: (reason, kind) => lifecycle.shutDownAfterFailure(reason, EXIT[kind]),
  });
}

interface StorageGuardDependencies {
  readonly replica: Replica;
  readonly markers: StateMarkers;
  readonly diskSpace: DiskSpaceMonitor;
}

/** The guard handles a full or failing disk. The "reserve" is a ballast file that it releases to make room. */
export function createStorageGuard(
  { options, directory, log, lifecycle }: DaemonContext,
  { replica, markers, diskSpace }: StorageGuardDependencies,
): StorageGuard {
  return new StorageGuard({
    replica,
    setReserve: (held) => directory.opened.setReserve(held),
    markLogCorrupt: (reason) => markers.markLogCorrupt(reason),
    freeBytes: () => freeBytes(options.dataDirectory),
    freeBytesOnReserve: () => diskSpace.freeBytesOnReserve,
    clock: systemClock,
    log,
    shutDown: (reason) => lifecycle.shutDownAfterFailure(reason, EXIT.storage),
  });
}

/** The scrubber verifies the LevelDB checksums once a day. Returns null for a witness, which keeps no state. */
export function createTableScrubber(
  { options, state, log }: DaemonContext,
  markers: StateMarkers,
): TableScrubber | null {
  if (state === null) return null;
  return new TableScrubber({
    check: (signal) => checkTablesInChild(options.dataDirectory, signal),
    clock: systemClock,
    random: Math.random,
    log,
    onDamage: (error) => markers.onStateDamage(error),
  });
}
