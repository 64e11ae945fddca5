/**
 * Knows which voters could not serve as the leader now, so that the leader preference passes them over. Their progress
 * reports do not show that: a voter whose state has failed, or lags far behind its log, still votes normally. So in a
 * cluster with sites, such a voter sends `cannot-lead` to all its peers once per heartbeat interval. So does a voter
 * that is connected to too few others, because they would otherwise keep letting it campaign first.
 */
import {
  type Configuration,
  type Identity,
  type Incarnation,
  isPhase1Quorum,
  isPhase2Quorum,
  memberOf,
} from '@kvd/paxos';
import type { ReplicaContext } from '../replica-context.js';
import type { SiteTracker } from './site-tracker.js';

/** A `cannot-lead` outlasts the progress report that was sent with it, which is valid for four intervals. */
const VALID_INTERVALS = 6;
/** A smaller difference between two write latencies may be noise. */
const SLOWER_BY_MS = 50;

export function isSlower(latencyMs: number, otherLatencyMs: number): boolean {
  return latencyMs > otherLatencyMs + SLOWER_BY_MS;
}

/** A leader needs a phase-1 quorum to be elected, and a phase-2 quorum to write. Either can be the larger one. */
export function reachesQuorums(
  configuration: Configuration,
  voter: Identity,
  peers: readonly Identity[],
): boolean {
  const reached = new Map([voter, ...peers].map(({ replicaId, incarnation }) => [replicaId, incarnation]));
  return isPhase1Quorum(configuration, reached) && isPhase2Quorum(configuration, reached);
}

export interface LeaderEligibilityDependencies
  extends Pick<ReplicaContext, 'identity' | 'options' | 'node' | 'neighbors' | 'traffic' | 'toTicks'> {
  readonly sites: Pick<SiteTracker, 'isInUse'>;
  /** True if this replica could serve as the leader now. */
  readonly canLead: () => boolean;
}

export class LeaderEligibility {
  private readonly ineligibleUntilTick = new Map<Incarnation, number>();
  private readonly intervalTicks: number;
  private ticks = 0;
  private nextNoticeTick = 0;

  constructor(private readonly deps: LeaderEligibilityDependencies) {
    this.intervalTicks = deps.toTicks(deps.options.heartbeatMs);
  }

  canLead({ incarnation }: Identity): boolean {
    const { identity, node, neighbors, canLead } = this.deps;
    if (incarnation !== identity.incarnation) return !this.ineligibleUntilTick.has(incarnation);
    const configuration = node.configurations.latest?.configuration;
    const peers = neighbors.all.map((neighbor) => neighbor.identity);
    return canLead() && configuration !== undefined && reachesQuorums(configuration, identity, peers);
  }

  onCannotLead({ incarnation }: Identity): void {
    this.ineligibleUntilTick.set(incarnation, this.ticks + VALID_INTERVALS * this.intervalTicks);
  }

  tick(): void {
    const { sites, identity } = this.deps;
    this.ticks += 1;
    for (const [incarnation, untilTick] of this.ineligibleUntilTick)
      if (this.ticks > untilTick) this.ineligibleUntilTick.delete(incarnation);
    if (sites.isInUse && this.ticks >= this.nextNoticeTick && !this.canLead(identity)) this.notifyPeers();
  }

  private notifyPeers(): void {
    const { identity, node, neighbors, traffic } = this.deps;
    const configuration = node.configurations.latest?.configuration;
    const isVoter = configuration !== undefined && memberOf(configuration, identity)?.role === 'voter';
    if (!isVoter) return;
    this.nextNoticeTick = this.ticks + this.intervalTicks;
    for (const id of neighbors.ids) traffic.send(id, { type: 'cannot-lead' });
  }
}
