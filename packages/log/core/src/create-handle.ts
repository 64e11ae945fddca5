/**
 * Implements LogHandle (handle.ts) with the log's components. Where one component has all the members of a group, it is
 * that group. No method is bound in advance, because the simulator injects bugs by replacing methods.
 */
import type { Slot } from '@kvd/paxos';
import type { LogApi } from './api.js';
import type { ReplicaComponents } from './components.js';
import type { LogCluster, LogHandle, LogLoop, LogPeers, LogRetention, LogSlots, LogState } from './handle.js';
import type { MainLoop } from './loop.js';

export interface HandleDependencies extends ReplicaComponents, Pick<LogApi, 'sendToHost'> {
  readonly loop: MainLoop;
  readonly wake: () => void;
  readonly isStopping: () => boolean;
}

export function createHandle(deps: HandleDependencies): LogHandle {
  return {
    identity: deps.identity,
    options: deps.options,
    requests: deps.requests,
    loop: loopOf(deps),
    leadership: deps.node,
    serving: deps.serving,
    toTicks: deps.toTicks,
    cluster: clusterOf(deps),
    peers: peersOf(deps),
    slots: slotsOf(deps),
    retention: retentionOf(deps),
    state: stateOf(deps),
    clusterTime: deps.clock,
    tracer: deps.tracer,
    steps: deps.steps,
  };
}

function loopOf({ loop, ports, wake, isStopping, isStopped }: HandleDependencies): LogLoop {
  return {
    wake,
    drainAtEndOfTurn: () => loop.drainAtEndOfTurn(),
    drain: () => loop.drain(),
    applyDeferredSlots: () => loop.applyDeferredSlots(),
    endOfTurn: (task) => ports.endOfTurn(task),
    get isStopping() {
      return isStopping();
    },
    get isStopped() {
      return isStopped();
    },
  };
}

function clusterOf({ node, versions, sites, membership }: HandleDependencies): LogCluster {
  return {
    get configuration() {
      return node.history.latest?.configuration;
    },
    get members() {
      return node.history.latest?.configuration.members ?? [];
    },
    get isBootstrapped() {
      return node.history.isBootstrapped;
    },
    get version() {
      return versions.current;
    },
    supportedVersionOf: (member) => versions.ofMember(member),
    holdsUpgrade: (member) => versions.isHeldBy(member),
    get isQuorumDistant() {
      return sites.isQuorumDistant;
    },
    handleMembersRequest: (pending, query) => membership.handleRequest(pending, query),
  };
}

function peersOf({ neighbors, versions, traffic, membership, sendToHost }: HandleDependencies): LogPeers {
  return {
    get all() {
      return neighbors.all;
    },
    withId: (id) => neighbors.withId(id),
    supports: (id, capability) => neighbors.supports(id, capability),
    supportsNotices: (id) => versions.supportsNotices(id),
    send: (to, message) => traffic.sendForService(to, message),
    sendToHost,
    reports: membership.progress,
  };
}

function slotsOf({ node, logDriver, repairer, scrubber }: HandleDependencies): LogSlots {
  return {
    get chosenThrough() {
      return node.chosenThrough;
    },
    get durableChosenThrough() {
      return logDriver.chosenThrough;
    },
    persistChosenThrough: () => node.step({ type: 'persist-chosen-through' }),
    get hasFailed() {
      return logDriver.hasFailed;
    },
    read: (fromSlot, throughSlot, bytesMax, done) => repairer.read(fromSlot, throughSlot, bytesMax, done),
    awaitsRepair: (slot) => repairer.awaitsRepair(slot),
    scrubSoon: () => scrubber.scrubSoon(),
  };
}

function retentionOf(deps: HandleDependencies): LogRetention {
  const { logDriver, stateManager } = deps;
  return {
    get truncatedThrough() {
      return logDriver.truncatedThrough;
    },
    get truncatingThrough() {
      return stateManager.truncator.truncatedThrough;
    },
    get witnessBound() {
      return stateManager.truncator.witnessBound();
    },
    get snapshotReceiverNeedsFrom() {
      return stateManager.sender.logNeededFrom;
    },
    proposeNoopsAfter: (slot) => proposeNoopsAfter(deps, slot),
  };
}

function proposeNoopsAfter({ node, membership, options }: HandleDependencies, slot: Slot): void {
  const lastSlot = slot + node.history.alpha;
  while (
    node.proposedThrough < lastSlot &&
    node.proposedThrough - node.chosenThrough < options.inFlightSlots / 2 &&
    node.canPropose &&
    !membership.wantsProposalPause
  )
    node.propose({ type: 'noop' });
}

function stateOf({ stateManager, freshness }: HandleDependencies): LogState {
  return {
    get isTrusted() {
      return stateManager.trust.isTrusted;
    },
    get distrustReason() {
      return stateManager.trust.reason;
    },
    get divergences() {
      return stateManager.divergences;
    },
    hasCompared: (slot) => stateManager.divergence.hasCompared(slot),
    get isReceivingSnapshot() {
      return stateManager.copying !== null;
    },
    isFreshWithin: (maxStalenessMs) => freshness.isWithin(maxStalenessMs),
    onReadFailure: (error) => stateManager.onReadFailure(error),
    takeSnapshot: () => stateManager.applier.takeSnapshot(),
    get isTakingSnapshot() {
      return stateManager.applier.isTakingSnapshot;
    },
    stopApplying: () => stateManager.applier.stop(),
  };
}
