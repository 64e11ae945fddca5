/** Wires up what the daemon shares with kvd/log (ReplicaHost), and the components that find corruption of the state. */
import { Socket } from 'node:net';
import { checkTablesInChild } from '@kvd/data-directory';
import { ReplicaHost, systemClock } from '@kvd/host';
import type { Replica } from '@kvd/store-service';
import type { ConnectionGate } from '@kvd/transport';
import { withLinkDelays } from '../faults/link-delays.js';
import type { Metrics } from '../metrics/metrics.js';
import { EXIT } from '../process/exit-codes.js';
import { StateScrubber } from '../storage/state-scrubber.js';
import { TableScrubber } from '../storage/table-scrubber.js';
import type { DaemonContext, Later } from './context.js';
import type { AccessControl } from './create-access-control.js';
import type { ReplicaMeters } from './create-monitors.js';

/** `later` gives components that are created after the host. Only callbacks may call it. */
export function createHost(
  { options, directory, certificates, trace, log, localCluster, lifecycle }: DaemonContext,
  { gate, meters }: { readonly gate: ConnectionGate; readonly meters: ReplicaMeters },
  later: Later<{ readonly replica: Replica; readonly access: AccessControl; readonly metrics: Metrics }>,
): ReplicaHost {
  const host: ReplicaHost = new ReplicaHost(options, directory, {
    asker: { service: 'kvd', certificates },
    trace,
    replica: () => later().replica,
    isCausedByFullDisk: () => host.diskSpace.freeBytesOnReserve !== null,
    shutDown: (reason, kind) => lifecycle.shutDownAfterFailure(reason, EXIT[kind]),
    yieldToCluster: (cluster) => host.markers.yieldToCluster(cluster),
    gate,
    holdsUpgrade: options.holdUpgrade,
    wrapHandler: (handler) => withLinkDelays(handler, localCluster, options.id, log),
    // Keeps the connection limiter from evicting a peer's connection as unauthenticated.
    onAuthenticated: (socket) => {
      if (socket instanceof Socket) later().access.connections.protect(socket);
    },
    observer: {
      onLogWriteStart: () => meters.load.onWriteStart(),
      onLogWritten: (seconds) => {
        meters.load.onWriteEnd();
        later().metrics.etcdLogWrites.observe(seconds);
      },
      onStateFlushed: (seconds) => later().metrics.etcdFlushes.observe(seconds),
    },
  });
  return host;
}

export function createStateScrubber(
  { directory, trace, lifecycle }: DaemonContext,
  { markers }: ReplicaHost,
  replica: Replica,
): StateScrubber {
  return new StateScrubber(directory.opened, {
    markers,
    trace,
    status: () => replica.status(),
    isStopping: () => lifecycle.isStopping(),
    shutDown: (reason) => lifecycle.shutDownAfterFailure(reason, EXIT.storage),
  });
}

/** The scrubber verifies the LevelDB checksums once a day. Returns null for a witness, which keeps no state. */
export function createTableScrubber(
  { options, state, log }: DaemonContext,
  stateScrubber: StateScrubber,
): TableScrubber | null {
  if (state === null) return null;
  return new TableScrubber({
    check: (signal) => checkTablesInChild(options.dataDirectory, signal),
    clock: systemClock,
    random: Math.random,
    log,
    onDamage: (error) => stateScrubber.onDamage(error),
  });
}
