/**
 * Slow-leader detection: decides when a leader transfers leadership because it is slow. Every write waits for the
 * leader, so a leader whose disk or event loop is much slower than those of its peers slows down the whole cluster.
 *
 * A leader change costs a few round trips, and helps only if the next leader stays faster. So a leader must be slow for
 * a while, and leadership must not flap: if leading itself makes a replica slow, every leader would transfer. Each time
 * that leadership returns soon, the next transfer waits twice as long.
 *
 * If a disk hangs, nothing is written until another replica leads. Leadership is then transferred no matter how
 * recently it was acquired.
 */
import { memberOf, type ReplicaId } from '@kvd/paxos';
import type { ReplicaContext } from '../replica-context.js';
import type { ProgressTracker } from '../membership/progress-tracker.js';

export interface PeerHealth {
  /** The id of a voter that could lead. */
  readonly id: ReplicaId;
  /** The latency of a synced write, or null if it is unknown or was reported too long ago. */
  readonly slowMs: number | null;
  /** How many slots the peer still has to learn. */
  readonly lag: number;
}

/** A leader transfers leadership after being continuously slow for this long. */
export const SLOW_LEADER_MS = 5_000;
/** A leader is slow if its writes take this many times as long as its peers', and at least this many ms longer. */
const SLOWER_FACTOR = 5;
const SLOWER_BY_MS = 50;
/** A successor that lags further would stall the cluster while it catches up. */
const LAG_SLOTS_MAX = 1024;
/**
 * The hold time: how long leadership stays before it may move again, as a multiple of how long a leader must be slow.
 */
const HOLD_FACTOR = 12;
/** Leadership that stayed away for longer than this many hold times does not count as flapping. */
const BOUNCE_HOLDS = 4;
const HOLD_FACTOR_MAX = 64 * HOLD_FACTOR;

export class LeaderHealth {
  private holdMs: number;
  private slowForMs = 0;
  /** Time since this replica last acquired or transferred leadership. */
  private sinceMs = 0;
  private leads = false;
  private handedOver = false;

  /** @param thresholdMs how long a leader must be slow; 0 disables transfers for slowness */
  constructor(private readonly patienceMs: number = SLOW_LEADER_MS) {
    this.holdMs = HOLD_FACTOR * patienceMs;
  }

  /**
   * Called regularly, whether or not this replica leads.
   *
   * @param dtMs time since the last call
   * @param ownSlowMs this replica's latency for a synced write, or null if it does not lead
   * @param peers the other voters
   * @returns the replica to transfer leadership to now, or null
   */
  tick(dtMs: number, ownSlowMs: number | null, peers: readonly PeerHealth[]): ReplicaId | null {
    this.sinceMs += dtMs;
    if (ownSlowMs === null) {
      this.leads = false;
      this.slowForMs = 0;
      return null;
    }
    if (!this.leads) this.onLeading();
    this.slowForMs = this.isSlow(ownSlowMs, peers) ? this.slowForMs + dtMs : 0;
    const hangs = ownSlowMs >= this.patienceMs;
    if (this.patienceMs === 0 || this.slowForMs < this.patienceMs) return null;
    if (this.sinceMs < this.holdMs && !hangs) return null;
    const target = fastest(peers);
    if (target === null || !isMuchSlower(ownSlowMs, target.slowMs)) return null;
    this.handedOver = true;
    this.sinceMs = 0;
    this.slowForMs = 0;
    return target.id;
  }

  private onLeading(): void {
    const soon = this.sinceMs < BOUNCE_HOLDS * this.holdMs;
    if (!soon) this.holdMs = HOLD_FACTOR * this.patienceMs;
    else if (this.handedOver) this.holdMs = Math.min(2 * this.holdMs, HOLD_FACTOR_MAX * this.patienceMs);
    this.leads = true;
    this.handedOver = false;
    this.sinceMs = 0;
  }

  /**
   * Compares with the median peer, or with the slower of the two middle ones if their number is even. If half of the
   * peers are as slow as the leader, another leader would have to wait for one of them.
   */
  private isSlow(ownSlowMs: number, peers: readonly PeerHealth[]): boolean {
    const known = peers.flatMap(({ slowMs }) => (slowMs === null ? [] : [slowMs])).sort((a, b) => a - b);
    const median = known[Math.floor(known.length / 2)];
    return median !== undefined && isMuchSlower(ownSlowMs, median);
  }
}

function isMuchSlower(slowMs: number, thanMs: number): boolean {
  return slowMs > SLOWER_FACTOR * thanMs && slowMs > thanMs + SLOWER_BY_MS;
}

/** The fastest peer that has caught up. Ties go to the one with less lag. */
function fastest(peers: readonly PeerHealth[]): { readonly id: ReplicaId; readonly slowMs: number } | null {
  let best: { readonly id: ReplicaId; readonly slowMs: number; readonly lag: number } | null = null;
  for (const { id, slowMs, lag } of peers) {
    if (slowMs === null || lag > LAG_SLOTS_MAX) continue;
    if (best === null || slowMs < best.slowMs || (slowMs === best.slowMs && lag < best.lag))
      best = { id, slowMs, lag };
  }
  return best;
}

export type SlowLeaderDependencies = Pick<
  ReplicaContext,
  'identity' | 'options' | 'tracer' | 'node' | 'slowMs'
>;

/** Feeds the voters' reports to LeaderHealth, and transfers leadership when it decides so. */
export class SlowLeader {
  private readonly health: LeaderHealth;
  private ticks = 0;

  constructor(
    private readonly deps: SlowLeaderDependencies,
    private readonly standing: ProgressTracker,
  ) {
    this.health = new LeaderHealth(deps.options.slowLeaderMs);
  }

  tick(): void {
    const { reportTicks } = this.standing;
    this.ticks += 1;
    if (this.ticks % reportTicks !== 0) return;
    const { node, options, tracer } = this.deps;
    const slowMs = node.isEstablished ? this.deps.slowMs() : null;
    const to = this.health.tick(reportTicks * options.tickMs, slowMs, slowMs === null ? [] : this.peers());
    if (to === null) return;
    tracer.event('warn', 'slow-leader', { slowMs, to });
    node.step({ type: 'transfer', to });
  }

  private peers(): PeerHealth[] {
    const { deps, standing } = this;
    const { configuration } = deps.node.history.latest ?? {};
    if (!configuration || memberOf(configuration, deps.identity) === undefined) return [];
    return configuration.members
      .filter(({ role, replicaId }) => role === 'voter' && replicaId !== standing.self)
      .map((member) => ({
        id: member.replicaId,
        slowMs: standing.isReachable(member) ? (standing.reports.of(member)?.slowMs ?? null) : null,
        lag: Math.max(0, deps.node.chosenThrough - (standing.durableThrough(member) ?? 0)),
      }));
  }
}
