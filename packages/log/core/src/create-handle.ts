/**
 * Implements LogHandle (handle.ts) with the log's components. Where one component has all the members of a group, it is
 * that group. No method is bound in advance, because the simulator injects bugs by replacing methods.
 */
import type { ReplicaComponents } from './components.js';
import type {
  LogCluster,
  LogHandle,
  LogLeadership,
  LogPeers,
  LogSlots,
  LogState,
  LoopPhase,
} from './handle.js';
import type { MainLoop } from './loop.js';

export interface HandleDependencies extends ReplicaComponents {
  readonly loop: MainLoop;
  readonly wake: () => void;
  readonly phase: () => LoopPhase;
}

export function createHandle(deps: HandleDependencies): LogHandle {
  return {
    identity: deps.identity,
    options: deps.options,
    toTicks: deps.toTicks,
    requests: deps.requests,
    loop: {
      wake: deps.wake,
      drainAtEndOfTurn: () => deps.loop.drainAtEndOfTurn(),
      drain: () => deps.loop.drain(),
      get phase() {
        return deps.phase();
      },
    },
    leadership: leadershipOf(deps),
    trust: deps.stateManager.trust,
    serving: deps.serving,
    cluster: clusterOf(deps),
    peers: peersOf(deps),
    slots: slotsOf(deps),
    state: stateOf(deps),
  };
}

function leadershipOf({
  tracer,
  node,
  term,
  membership,
  steps,
  clock,
  ports,
}: HandleDependencies): LogLeadership {
  return {
    get leader() {
      return node.leader;
    },
    get isLeading() {
      return node.isLeading;
    },
    get isEstablished() {
      return node.isEstablished;
    },
    get term() {
      return term.current;
    },
    get isNew() {
      return membership.progress.isNewLeader;
    },
    get hasWonElection() {
      return steps.hasWonElection;
    },
    handOver: (by) => {
      const to = membership.progress.successor;
      if (to === null) return false;
      tracer.event('info', 'leader-hand-over', { to, by });
      node.step({ type: 'transfer', to });
      return true;
    },
    clusterMs: () => {
      const { clusterMs } = ports.state;
      if (node.leadingBallot !== null) clock.startLeadership(node.leadingBallot, clusterMs);
      return clock.read(clusterMs);
    },
  };
}

function clusterOf({ node, versions, sites, membership }: HandleDependencies): LogCluster {
  return {
    get members() {
      return node.configurations.latest?.configuration.members ?? [];
    },
    get version() {
      return versions.current;
    },
    get isQuorumDistant() {
      return sites.isQuorumDistant;
    },
    handleMembersRequest: (pending, query) => membership.handleRequest(pending, query),
  };
}

function peersOf({ neighbors, traffic, membership }: HandleDependencies): LogPeers {
  return {
    get all() {
      return neighbors.all;
    },
    versionOf: (id) => neighbors.versionOf(id),
    reportOf: (replica) => membership.progress.reportOf(replica),
    send: (to, message) => traffic.sendForService(to, message),
  };
}

function slotsOf({ node, loop, logDriver, repairer, scrubber, stateManager }: HandleDependencies): LogSlots {
  return {
    get chosenThrough() {
      return node.chosenThrough;
    },
    get durableChosenThrough() {
      return logDriver.chosenThrough;
    },
    get acceptedThrough() {
      return node.acceptedThrough;
    },
    announceChosenThrough: () => node.step({ type: 'send-heartbeat' }),
    persistChosenThrough: () => loop.persistChosenThrough(),
    get hasFailed() {
      return logDriver.hasFailed;
    },
    read: (fromSlot, throughSlot, bytesMax, done) => repairer.read(fromSlot, throughSlot, bytesMax, done),
    awaitsRepair: (slot) => repairer.awaitsRepair(slot),
    get damagedThrough() {
      return repairer.damagedThrough;
    },
    scrubSoon: () => scrubber.scrubSoon(),
    holeThrough: (slot) => repairer.holeThrough(slot),
    get gaps() {
      return logDriver.gaps;
    },
    get deletedThrough() {
      return logDriver.deletedThrough;
    },
    get deletingThrough() {
      return stateManager.logKeeper.truncator.deletedThrough;
    },
    get witnessBound() {
      return stateManager.logKeeper.truncator.witnessBound();
    },
    get snapshotReceiverNeedsFrom() {
      return stateManager.snapshots.sender.logNeededFrom;
    },
    proposeNoopsAfter: (slot) => stateManager.logKeeper.proposeNoopsAfter(slot),
  };
}

function stateOf({ stateManager, freshness }: HandleDependencies): LogState {
  return {
    hasCompared: (slot) => stateManager.divergence.hasCompared(slot),
    onContested: (index) => stateManager.divergence.onServiceContested(index),
    onDiverged: (index, isSplit) => stateManager.divergence.onServiceDiverged(index, isSplit),
    get isReceivingSnapshot() {
      return stateManager.snapshots.copying !== null;
    },
    isFreshWithin: (maxStalenessMs) => freshness.isWithin(maxStalenessMs),
    onReadFailure: (error) => stateManager.onReadFailure(error),
    get isTakingSnapshot() {
      return stateManager.applier.isTakingSnapshot;
    },
    stopApplying: () => stateManager.applier.stop(),
  };
}
