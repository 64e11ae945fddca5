/**
 * Builds the components of a replica, one layer at a time from the lowest up (replica-context.ts). Each component
 * declares the members of the lower layers that it uses. It reaches a higher one only through the callbacks given here.
 *
 * Callbacks are written as `() => built().loop.drain()`, and not bound once, because the higher layers do not exist yet,
 * and because the simulator injects bugs by replacing methods.
 */
import { type PaxosNode, ZERO_BALLOT } from '@kvd/paxos';
import { CLUSTER_VERSION } from '@kvd/protocol';
import { ChangeNotifier } from './change-notifier.js';
import type { ReplicaComponents } from './components.js';
import { createCore } from './create-core.js';
import { ClusterClock } from './time/cluster-clock.js';
import { SlowLeaderMonitor } from './leadership/leader-health.js';
import { Term } from './leadership/term.js';
import { StepTracer } from './live-trace/step-tracer.js';
import { CatchUpServer } from './log/catch-up.js';
import { CatchUpReporter } from './state/catch-up-reporter.js';
import { DiskProber } from './log/disk-prober.js';
import { LogRepairer } from './log/log-repairer.js';
import { LogDriver } from './log/log-driver.js';
import { Scrubber } from './log/scrubber.js';
import { LogBuffers } from './log-buffers.js';
import { MainLoop } from './loop.js';
import { ClusterVersionManager } from './membership/cluster-version-manager.js';
import { MembershipManager } from './membership/membership.js';
import { Neighbors } from './peers/neighbors.js';
import { PeerInbox } from './peer-inbox.js';
import { PeerTraffic } from './peers/peer-traffic.js';
import type { ReplicaContext } from './replica-context.js';
import { RequestRouter } from './requests/request-router.js';
import { RoleManager } from './role-manager.js';
import { ServingStatus } from './serving-status.js';
import { SiteTracker } from './sites/site-tracker.js';
import { FreshnessTracker } from './stale-reads/freshness-tracker.js';
import { StateManager } from './state/state-manager.js';
import { Tracer } from './tracer.js';

export interface LogInternals extends ReplicaComponents {
  readonly catchUpReporter: CatchUpReporter;
  readonly diskProber: DiskProber;
  readonly slowLeader: SlowLeaderMonitor;
  readonly notifier: ChangeNotifier;
  readonly loop: MainLoop;
  readonly roles: RoleManager;
  readonly inbox: PeerInbox;
}

/** What the components need of the replica that owns them. */
export interface ComponentOwner
  extends Pick<ReplicaContext, 'options' | 'ports' | 'service' | 'slowMs' | 'isDiskFull' | 'isStopped'> {
  readonly isStopping: () => boolean;
}

/** Returns all components. It must not be called while they are being built. */
type Built = () => LogInternals;
type LogLayer = ReplicaContext &
  Pick<ReplicaComponents, 'repairer' | 'scrubber' | 'catchUp' | 'sites' | 'freshness'>;

export function createComponents(owner: ComponentOwner): LogInternals {
  const built: Built = () => internals;
  const log = addLogLayer(createContext(owner, built), built);
  const internals: LogInternals = addDrivers(addServingLayer(log, owner, built));
  return internals;
}

function createContext(owner: ComponentOwner, built: Built): ReplicaContext {
  const { options, ports, service, slowMs, isDiskFull, isStopped } = owner;
  const { identity, configurations } = ports.log.recovered;
  const toTicks = (ms: number): number => Math.max(1, Math.round(ms / options.tickMs));
  const neighbors = new Neighbors(identity, options, configurations.at(-1)?.configuration);
  const versions = new ClusterVersionManager(
    options.supportedVersion ?? CLUSTER_VERSION,
    identity,
    neighbors,
    () => node,
    options.holdUpgrade,
  );
  const base = {
    identity,
    options,
    ports,
    service,
    neighbors,
    versions,
    slowMs,
    isDiskFull,
    isStopped,
    toTicks,
  };
  const node: PaxosNode = createCore({
    ...base,
    mayServe: () => !built().serving.isStateBehindLog,
    wantsChosenNotice: () => service.slotUrgency() !== 'none',
    campaignDelayTicks: () => built().membership.preference.campaignDelayTicks,
    isQuorumDistant: () => built().sites.isQuorumDistant,
  });
  const logDriver = new LogDriver(ports.log, {
    onPersisted: (writeNumber, deferredMessages, persist) =>
      built().loop.onPersisted(writeNumber, deferredMessages, persist),
    onLogFailure: (error) => built().loop.onLogFailure(error),
  });
  const buffers = new LogBuffers(ports);
  const traffic = new PeerTraffic(
    service.codec,
    logDriver,
    ports.transport,
    buffers,
    () => ({ ballot: node.leadingBallot ?? ZERO_BALLOT, appliedThrough: ports.state.appliedThrough }),
    node,
  );
  return {
    ...base,
    node,
    logDriver,
    buffers,
    traffic,
    tracer: new Tracer(ports.trace, identity.replicaId),
    steps: new StepTracer(identity.replicaId, ports.recorder),
    clock: new ClusterClock(options.tickMs, options.electionTimeoutMs),
    term: new Term(node, ports.state),
    killedRoles: new Set(),
  };
}

/** What reads and repairs the log, and what measures the peers. */
function addLogLayer(context: ReplicaContext, built: Built): LogLayer {
  const { node, logDriver, tracer } = context;
  const repairer = new LogRepairer({
    ...context,
    isDisputed: () => built().stateManager.trust.isDisputed,
    isNeeded: (slot) => built().stateManager.logKeeper.isNeeded(slot),
    onLost: (slot, throughSlot, reason) =>
      built().stateManager.logKeeper.onSlotsLost(slot, throughSlot, reason),
    onProgress: () => built().loop.onProgress(),
  });
  return {
    ...context,
    repairer,
    scrubber: new Scrubber({ ...context, repairer }),
    catchUp: new CatchUpServer(repairer, logDriver, () => node.chosenThrough, {
      send: (to, message) => built().loop.respondToFetch(to, message),
      persistChosenThrough: () => node.step({ type: 'persist-chosen-through' }),
      onReadFailure: (error) => tracer.event('error', 'log-read-failed', { error: error.message }),
    }),
    sites: new SiteTracker(context),
    freshness: new FreshnessTracker({ ...context, isConfirmed: () => built().serving.isConfirmed }),
  };
}

/** The members, the state, and the requests that these allow the replica to serve. */
function addServingLayer(log: LogLayer, owner: ComponentOwner, built: Built): ReplicaComponents {
  const { state, random } = log.ports;
  const membership = new MembershipManager({
    ...log,
    canLead: () => !owner.isStopping() && !owner.isDiskFull() && built().serving.canLead,
    durableThrough: () => built().stateManager.durableThrough,
    appliedThrough: () => state.appliedThrough,
    retryRequest: (pending, why) => built().requests.retry(pending, why),
    onFailure: (failure) => built().loop.onFailure(failure),
  });
  const stateManager = new StateManager({
    ...log,
    membership,
    onApplied: (entry, results) => built().loop.onApplied(entry, results),
    onSkipped: (slot) => built().loop.onSkipped(slot),
    onTrustChanged: (error, divergence) => built().loop.onTrustChanged(error, divergence),
    onProgress: () => built().loop.onProgress(),
  });
  const serving = new ServingStatus({ ...log, stateManager });
  // Random, so that a late response to a request forwarded before a restart matches no new request.
  const firstForwardId = 1 + Math.floor(random() * 2 ** 48);
  const requests = new RequestRouter(
    {
      ...log,
      membership,
      serving,
      drain: () => built().loop.drain(),
      drainAtEndOfTurn: () => built().loop.drainAtEndOfTurn(),
    },
    firstForwardId,
  );
  return { ...log, membership, stateManager, serving, requests };
}

/** The components that watch or drive the others. */
function addDrivers(components: ReplicaComponents): LogInternals {
  const { membership, stateManager } = components;
  const isPreferredToLeader = (): boolean => membership.preference.isPreferredToLeader;
  const catchUpReporter = new CatchUpReporter({ ...components, receiver: stateManager.snapshots.receiver });
  const notifier = new ChangeNotifier(components);
  const loop = new MainLoop({ ...components, notifier });
  return {
    ...components,
    catchUpReporter,
    notifier,
    loop,
    diskProber: new DiskProber({ ...components, isPreferredToLeader }),
    slowLeader: new SlowLeaderMonitor(components, membership.progress),
    roles: new RoleManager({ ...components, loop }),
    inbox: new PeerInbox({ ...components, notifier, catchUpReporter }),
  };
}
