/** Wires the replica to its stores and its transport, and routes its events to the components that handle them. */
import { nextTime } from '@kvd/protocol';
import { Replica } from '@kvd/store-service';
import { exactSteadyMs } from '@kvd/socket';
import { isUnreadable } from '@kvd/storage';
import type { PeerMesh } from '@kvd/transport';
import {
  type DirectoryMarkers,
  ObservedLog,
  type StorageGuard,
  logOptionsOf,
  stateListener,
  type StorageObserver,
} from '@kvd/host';
import type { SlowLog } from '../faults/slow-log.js';
import type { Metrics } from '../metrics/metrics.js';
import { daemonPurger } from '../storage/daemon-purger.js';
import { createStalenessClock } from '../time/staleness-clock.js';
import type { TableScrubber } from '../storage/table-scrubber.js';
import type { DaemonContext, Later } from './context.js';
import type { Archive } from './create-archive.js';
import type { Monitors, ReplicaMeters } from './create-monitors.js';

interface ReplicaDependencies {
  /** Writes files that tell the next start about the cluster id, corruption, or this replica's removal. */
  readonly markers: DirectoryMarkers;
  readonly mesh: PeerMesh;
  /** A wrapper of the log that can simulate a slow disk. Null outside a local development cluster. */
  readonly slowLog: SlowLog | null;
  readonly meters: ReplicaMeters;
}

/** The components that the replica reports to. They are created after it, so its callbacks get them from later(). */
interface ReplicaObservers {
  readonly archive: Archive;
  readonly monitors: Monitors;
  readonly guard: StorageGuard;
  readonly tableScrubber: TableScrubber | null;
  readonly metrics: Metrics;
}

export function createReplica(
  context: DaemonContext,
  { markers, mesh, slowLog, meters }: ReplicaDependencies,
  later: Later<ReplicaObservers>,
): Replica {
  const { options, directory, trace, lifecycle } = context;
  const { opened } = directory;
  const observer = storageObserverOf(meters, later);
  /** Whether the disk was full at the last failure of the state store. Such a failure is not corruption. */
  let stateFailedOnFullDisk = false;

  return new Replica(logOptionsOf(options, directory), {
    log: new ObservedLog(slowLog ?? opened.log, observer),
    state: opened.state,
    stateFlags: opened.stateFlags,
    purger: daemonPurger(opened.purger, () => later().archive.spool),
    transport: mesh,
    trace,
    recorder: meters.recorder,
    random: Math.random,
    steadyMs: createStalenessClock(exactSteadyMs, () => Date.now()),
    nextTime,
    // Runs a task at the end of the current turn of the event loop.
    endOfTurn: (task) => void setImmediate(task),
    listeners: {
      onChange: () => lifecycle.onChange(),
      onCluster: (clusterId) => markers.recordClusterId(clusterId),
      onHostMessage: (from, topic, body) => dispatchMessage(context, later().monitors, from, topic, body),
      onStateWork: stateListener(observer),
      // The rebuild counts as a repair of corruption, unless a full disk caused it.
      onRepair: (part, reason) => {
        if (part !== 'state' || !stateFailedOnFullDisk) markers.recordRepair(part, reason);
      },
      onUnrepairedDamage: (message) => later().metrics.onUnrepairedDamage(message !== null),
      onHistoryLost: (message) => markers.recordRepair('history', message),
      onFailure: (failure) => {
        // `freeBytesOnReserve` is non-null once a full disk has made the replica release its ballast file.
        if (failure.kind === 'state')
          stateFailedOnFullDisk = later().monitors.diskSpace.freeBytesOnReserve !== null;
        if (failure.kind === 'removed') return markers.onRemoved(failure.slot);
        // `rolled-back`: a peer has seen a newer write than this data directory holds. If whyMuted() gives a reason,
        // two processes ran on copies of the same directory and the other one is gone, so a restart helps.
        if (failure.kind === 'rolled-back') lifecycle.setShouldRestart(mesh.whyMuted() !== '');
        if (failure.kind === 'state' && isUnreadable(failure.error)) later().tableScrubber?.checkNow();
        later().guard.onFailure(failure);
      },
    },
  });
}

function storageObserverOf(
  { slowness, load }: ReplicaMeters,
  later: Later<ReplicaObservers>,
): StorageObserver {
  return {
    onLogWriteStart: () => {
      slowness.onWriteStart();
      load.onWriteStart();
    },
    onLogWritten: (entries, bytes, seconds) => {
      slowness.onWriteEnd();
      load.onWriteEnd();
      later().metrics.storage.onLogWritten(entries, bytes, seconds);
      later().guard.onLogWritten();
    },
    onStateFlushed: (seconds) => later().metrics.storage.onStateFlushed(seconds),
    onFailure: (part, error) => {
      if (part === 'log') slowness.onWriteEnd();
      later().metrics.storage.onFailure(part, error);
      later().guard.onStoreError(error);
    },
  };
}

/**
 * Dispatches a host message: one that the daemon of another replica sent to this daemon, outside of the consensus
 * protocol. Each component picks out its own topics. Data safety does not depend on these messages.
 */
function dispatchMessage(
  { lifecycle, log }: DaemonContext,
  { live, slotTimes, hourStats, peerPoller }: Monitors,
  from: number,
  topic: string,
  body: Uint8Array,
): void {
  try {
    live.onHostMessage(from, topic, body);
    lifecycle.etcd()?.onHostMessage(from, topic, body);
    slotTimes.onHostMessage(from, topic, body);
    hourStats.onHostMessage(from, topic, body);
    peerPoller.clocks.onHostMessage(from, topic, body);
  } catch (error) {
    log('warn', 'bad-message', { from, topic, reason: String(error) });
  }
}
