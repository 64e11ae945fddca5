/**
 * Detects changes in the Paxos core (a new leader, new members, or a data directory that turned out to be an older copy
 * of itself), and notifies the replica's components and its host, the daemon or simulator that runs it. It compares
 * with what it saw last.
 *
 * `tracer` writes log lines, and `steps` records protocol steps for live tracing.
 */
import { clusterVersionOf, type ReplicaId } from '@kvd/paxos';
import type { ReplicaComponents } from './components.js';
import { compareLeaders } from './wire/batch.js';

export type ChangeNotifierDependencies = Pick<
  ReplicaComponents,
  | 'ports'
  | 'tracer'
  | 'steps'
  | 'node'
  | 'logDriver'
  | 'neighbors'
  | 'versions'
  | 'membership'
  | 'requests'
  | 'serving'
>;

export class ChangeNotifier {
  private wasLeading = false;
  private knownLeader: ReplicaId = 0;
  /** Like knownLeader, but not reset to 0 while there is no leader. Forwarded requests may be in flight to it. */
  private lastLeader: ReplicaId = 0;
  private rollbackReported = false;
  private knownConfiguration: unknown = null;
  private wasWritable = true;
  private wasFarBehind = true;
  private wasConfirmed = true;
  private wasBelowMinimum = false;

  constructor(private readonly deps: ChangeNotifierDependencies) {}

  /** Called by the main loop when the core's soft state, the trust in the state or the health of the log has changed. */
  check(): void {
    this.checkLeader();
    this.checkForRollback();
    this.checkLog();
    this.checkConfirmation();
    this.checkClusterVersion();
  }

  /** Called when a configuration may have been chosen. */
  checkConfiguration(): void {
    const { node, ports, tracer } = this.deps;
    const latest = node.configurations.latest?.configuration;
    if (!latest || latest === this.knownConfiguration) return;
    this.knownConfiguration = latest;
    ports.transport.setCluster(latest.clusterId, clusterVersionOf(latest));
    this.updatePeers();
    ports.listeners?.onCluster?.(latest.clusterId);
    tracer.event('info', 'configuration', { members: latest.members });
    this.notifyHost();
  }

  /** Connects to the members, and to every replica that has connected to us. */
  updatePeers(): void {
    this.deps.ports.transport.setPeers(
      this.deps.neighbors.peersToDial(this.deps.node.configurations.latest?.configuration),
    );
  }

  /** Called when the leader, the members or the readiness have changed. */
  notifyHost(): void {
    this.wasFarBehind = this.deps.serving.isFarBehind;
    this.deps.ports.listeners?.onChange?.();
  }

  /**
   * Each batch of commands carries its leader's ballot, and the state machine ignores a batch with a lower ballot than
   * the highest it has applied (`state.leader`). If our ballot is lower, we campaign for a new one.
   */
  checkForHigherBallot(): void {
    const { leadingBallot } = this.deps.node.softState;
    if (leadingBallot === null || compareLeaders(leadingBallot, this.deps.ports.state.leader) >= 0) return;
    this.deps.steps.setCampaignReason(
      'a later leader had already chosen a value, so it needs a higher ballot',
    );
    this.deps.node.step({ type: 'campaign' });
  }

  private checkLeader(): void {
    const { node, membership, requests, tracer, steps } = this.deps;
    const { isLeading, leader } = node;
    if (!isLeading && this.wasLeading) {
      membership.onLeadershipEnded();
      requests.onLeadershipEnded();
    }
    const isSame = isLeading === this.wasLeading && leader === this.knownLeader;
    this.wasLeading = isLeading;
    this.knownLeader = leader;
    if (isSame) return;
    const { ballot } = node.status();
    tracer.event('info', 'leader', { leader, leading: isLeading, ballot });
    steps.onLeader(leader, isLeading, ballot);
    if (leader !== 0) {
      if (leader !== this.lastLeader) requests.onForwardsLost(this.lastLeader, 'the leader changed');
      this.lastLeader = leader;
      requests.onLeader();
    }
    this.notifyHost();
  }

  /** Tells the host when writing to the log fails or works again, because the replica's readiness depends on it. */
  private checkLog(): void {
    const { isWritable } = this.deps.logDriver;
    if (isWritable === this.wasWritable) return;
    this.wasWritable = isWritable;
    this.notifyHost();
  }

  /** Called on every tick. Tells the host when the state falls far behind or catches up, because clients choose a replica by that. */
  checkLag(): void {
    if (this.deps.serving.isFarBehind !== this.wasFarBehind) this.notifyHost();
  }

  /** Readiness depends on it, and a leader holds requests back until it is confirmed. */
  private checkConfirmation(): void {
    const { isConfirmed } = this.deps.serving;
    if (isConfirmed === this.wasConfirmed) return;
    this.wasConfirmed = isConfirmed;
    if (isConfirmed && this.deps.node.isLeading) this.deps.requests.onLeader();
    this.notifyHost();
  }

  /** Readiness depends on whether the cluster is below the minimum version. */
  private checkClusterVersion(): void {
    const { isBelowMinimum } = this.deps.versions;
    if (isBelowMinimum === this.wasBelowMinimum) return;
    this.wasBelowMinimum = isBelowMinimum;
    this.notifyHost();
  }

  private checkForRollback(): void {
    if (!this.deps.node.rolledBack || this.rollbackReported) return;
    this.rollbackReported = true;
    // `marker` is the released name of the write number.
    this.deps.tracer.event('error', 'rolled-back', { marker: this.deps.logDriver.writeNumber });
    this.deps.ports.listeners?.onFailure?.({ kind: 'rolled-back' });
  }
}
