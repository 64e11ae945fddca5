/** Wires up the components that measure the replica and its peers, and what a tick does to them and the replica. */
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { AgreedClock } from '@kvd/log-core';
import type { Replica } from '@kvd/store-service';
import { DirectorySize, type ReplicaHost, systemClock } from '@kvd/host';
import { statusJson } from '../http/routes/admin-routes.js';
import { HourStatsCollector } from '../live/hour-stats-collector.js';
import { LiveHub } from '../live/live-hub.js';
import { LoadMeter } from '../live/load-meter.js';
import { SlotTimesCollector } from '../live/slot-times-collector.js';
import { StepRecorder } from '../live/step-recorder.js';
import { LoopLag } from '../metrics/loop-lag.js';
import type { Metrics } from '../metrics/metrics.js';
import { RequestMeter } from '../metrics/request-meter.js';
import { PeerPoller } from '../network/peer-poller.js';
import { SYSTEM_CLOCKS, WallClock } from '../time/wall-clock.js';
import type { Archive } from './create-archive.js';
import type { DaemonContext, Later } from './context.js';

/** The meters that the replica and its stores report to. They are created before the replica. */
export interface ReplicaMeters {
  readonly wallClock: WallClock;
  readonly loopLag: LoopLag;
  /** The resource usage of this process. */
  readonly load: LoadMeter;
  /** Records protocol steps (a proposal, a vote, an apply) for the live view of the web console. */
  readonly recorder: StepRecorder;
}

/** The components that observe the replica. They are created after it. */
export interface Monitors {
  /** Polls the other replicas for their clock, their state size, and the positions of archivers. */
  readonly peerPoller: PeerPoller;
  /** Collects from all replicas when a log slot reached each stage of the protocol. */
  readonly slotTimes: SlotTimesCollector;
  /** Publishes replica activity to the live view (GET /v1/live). */
  readonly live: LiveHub;
  readonly requestMeter: RequestMeter;
  /** The statistics of the last hour (GET /v1/hour). */
  readonly hourStats: HourStatsCollector;
  /** Starts the ticks of the replica and of the meters. */
  startTicking(): void;
  /** The clock for timestamps in the log. */
  readonly logClock: { peekMs(): number };
}

/** `later` gives components that are created after the meters. Only callbacks may call it. */
export function createReplicaMeters(
  { options }: DaemonContext,
  later: Later<{ readonly monitors: Monitors; readonly metrics: Metrics }>,
): ReplicaMeters {
  const wallClock = new WallClock();
  const nowMs = (): number => wallClock.nowMs();
  return {
    wallClock,
    loopLag: new LoopLag((seconds) => later().metrics.observeLoopLag(seconds)),
    load: new LoadMeter(options.dataDirectory, () => later().monitors.requestMeter.completedCount),
    recorder: new StepRecorder(options.id, nowMs, () => later().monitors.live.onSteps()),
  };
}

interface MonitorDependencies {
  readonly replica: Replica;
  readonly host: ReplicaHost;
  readonly meters: ReplicaMeters;
  readonly archive: Archive;
}

export function createMonitors(context: DaemonContext, dependencies: MonitorDependencies): Monitors {
  const { options, lifecycle, manualClock } = context;
  const { replica, host, meters } = dependencies;
  const { wallClock, loopLag, load, recorder } = meters;
  const peerPoller = createPeerPoller(options.dataDirectory, dependencies);
  const slotTimes = new SlotTimesCollector(replica, recorder.times, systemClock);
  const live = new LiveHub({
    replica,
    recorder,
    clock: systemClock,
    nowMs: () => performance.now(),
    describe: () => ({
      status: statusJson(replica.status(), lifecycle.info()),
      load: load.read(),
      leadership: recorder.leadership,
    }),
  });
  const requestMeter = new RequestMeter(replica);
  const hourStats = new HourStatsCollector({
    replica,
    clock: systemClock,
    nowMs: () => wallClock.nowMs(),
    leadership: () => recorder.leadership,
    requestCounts: () => requestMeter.counts,
    disk: () => host.diskSpace.disk,
    // Non-null once the replica has released its reserve, a ballast file that it gives up when the disk is full.
    isDiskFull: () => host.diskSpace.freeBytesOnReserve !== null,
  });
  // The clock for timestamps in the log. It follows the majority of the replicas' wall clocks.
  const agreedClock = new AgreedClock(peerPoller.clocks, SYSTEM_CLOCKS);
  const agreedMs = (): number => manualClock?.peekMs() ?? agreedClock.nowMs();
  const logClock = manualClock ?? agreedClock;
  const ticked = {
    get isIdle() {
      return replica.isIdle;
    },
    tick: (wallMs: number) => replica.tick(wallMs, agreedMs(), logClock),
  };
  const startTicking = (): void => host.startTicking(ticked, [loopLag, wallClock, hourStats]);
  return { peerPoller, slotTimes, live, requestMeter, hourStats, startTicking, logClock };
}

function createPeerPoller(
  dataDirectory: string,
  { replica, host, archive }: MonitorDependencies,
): PeerPoller {
  const sizes = ['state', 'values'].map((name) => new DirectorySize(join(dataDirectory, name)));
  return new PeerPoller({
    peers: () =>
      host.mesh
        .stats()
        .filter(({ connected }) => connected)
        .map(({ id }) => id),
    // Sends a message to another replica's daemon, outside of the consensus protocol.
    sendToHost: (to, topic, body) => replica.sendToHost(to, topic, body),
    readers: archive.readers,
    stateBytes() {
      const { revision } = replica.status();
      return sizes.reduce((sum, size) => sum + size.read(performance.now(), revision), 0);
    },
    clock: systemClock,
    clocks: SYSTEM_CLOCKS,
  });
}
