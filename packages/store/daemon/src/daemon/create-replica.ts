/** Wires the replica to its stores and its transport, and routes its events to the components that handle them. */
import { nextTime } from '@kvd/store-protocol';
import { Replica } from '@kvd/store-service';
import { exactSteadyMs } from '@kvd/socket';
import { isUnreadable } from '@kvd/storage';
import { logOptionsOf, type ReplicaHost } from '@kvd/host';
import type { SlowLog } from '../faults/slow-log.js';
import { daemonPurger } from '../storage/daemon-purger.js';
import { createStalenessClock } from '../time/staleness-clock.js';
import type { TableScrubber } from '../storage/table-scrubber.js';
import type { DaemonContext, Later } from './context.js';
import type { Archive } from './create-archive.js';
import type { Monitors, ReplicaMeters } from './create-monitors.js';

interface ReplicaDependencies {
  readonly host: ReplicaHost;
  /** A wrapper of the log that can simulate a slow disk. Null outside a local development cluster. */
  readonly slowLog: SlowLog | null;
  readonly meters: ReplicaMeters;
}

/** The components that the replica reports to. They are created after it, so its callbacks get them from later(). */
interface ReplicaObservers {
  readonly archive: Archive;
  readonly monitors: Monitors;
  readonly tableScrubber: TableScrubber | null;
}

export function createReplica(
  context: DaemonContext,
  { host, slowLog, meters }: ReplicaDependencies,
  later: Later<ReplicaObservers>,
): Replica {
  const { options, directory, trace, lifecycle } = context;
  const { opened } = directory;
  return new Replica(logOptionsOf(options, directory), {
    log: host.observe(slowLog ?? opened.log),
    state: opened.state,
    stateFlags: opened.stateFlags,
    scrubPosition: opened.scrubPosition,
    purger: daemonPurger(opened.purger, () => later().archive.spool),
    transport: host.mesh,
    trace,
    recorder: meters.recorder,
    random: Math.random,
    steadyMs: createStalenessClock(exactSteadyMs, () => Date.now()),
    nextTime,
    // Runs a task at the end of the current turn of the event loop.
    endOfTurn: (task) => void setImmediate(task),
    listeners: host.listeners({
      onChange: () => lifecycle.onChange(),
      onHostMessage: (from, topic, body) => dispatchMessage(context, later().monitors, from, topic, body),
      onFailure: (failure) => {
        // `rolled-back`: a peer has seen a newer write than this data directory holds. If whyMuted() gives a reason,
        // two processes ran on copies of the same directory and the other one is gone, so a restart helps.
        if (failure.kind === 'rolled-back') lifecycle.setShouldRestart(host.mesh.whyMuted() !== '');
        if (failure.kind === 'state' && isUnreadable(failure.error)) later().tableScrubber?.checkNow();
      },
    }),
  });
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
