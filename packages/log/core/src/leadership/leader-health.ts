/**
 * Slow-leader detection: decides when a leader transfers leadership because it is slow. Every write waits for the
 * leader, so a leader whose disk or event loop is much slower than those of its peers slows down the whole cluster.
 *
 * A leader change costs a few round trips, and helps only if the next leader stays faster. So a leader must be slow for
 * a while, and leadership must not flap: if leading itself makes a replica slow, every leader would transfer. So a new
 * leader keeps leadership for a minimum hold time. The hold time doubles whenever leadership comes back to this replica
 * soon after it gave it away.
 *
 * If a disk hangs, nothing is written until another replica leads. Leadership is then transferred regardless of the
 * hold time.
 *
 * Despite its name, `slowMs` is simply a replica's current latency for a synced write, whether high or low.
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
/** The initial hold time, as a multiple of `thresholdMs`: one minute by default. */
const HOLD_FACTOR = 12;
/** Becoming leader again within this many hold times counts as flapping. */
const FLAPPING_HOLDS = 4;
/** The longest hold time, as a multiple of `thresholdMs`. */
const HOLD_FACTOR_MAX = 64 * HOLD_FACTOR;

export class LeaderHealth {
  /** The current hold time. */
  private holdMs: number;
  /** How long this replica has been a slow leader without interruption. */
  private slowDurationMs = 0;
  /** Time since this replica last acquired or transferred leadership. */
  private sinceLeadershipChangeMs = 0;
  private isLeading = false;
  /** True if this replica has asked for a transfer since it last became leader. */
  private hasTransferred = false;

  /** @param thresholdMs how long a leader must be slow; 0 disables transfers for slowness */
  constructor(private readonly thresholdMs: number = SLOW_LEADER_MS) {
    this.holdMs = HOLD_FACTOR * thresholdMs;
  }

  /**
   * Called regularly, whether or not this replica leads.
   *
   * @param elapsedMs time since the last call
   * @param ownLatencyMs this replica's latency for a synced write, or null if it does not lead
   * @param peers the other voters
   * @returns the replica to transfer leadership to now, or null
   */
  tick(elapsedMs: number, ownLatencyMs: number | null, peers: readonly PeerHealth[]): ReplicaId | null {
    this.sinceLeadershipChangeMs += elapsedMs;
    if (ownLatencyMs === null) {
      this.isLeading = false;
      this.slowDurationMs = 0;
      return null;
    }
    if (!this.isLeading) this.onBecameLeader();
    this.slowDurationMs = this.isSlow(ownLatencyMs, peers) ? this.slowDurationMs + elapsedMs : 0;
    // A single write that takes as long as the whole threshold counts as a hung disk.
    const isHung = ownLatencyMs >= this.thresholdMs;
    if (this.thresholdMs === 0 || this.slowDurationMs < this.thresholdMs) return null;
    if (this.sinceLeadershipChangeMs < this.holdMs && !isHung) return null;
    const target = fastest(peers);
    if (target === null || !isMuchSlower(ownLatencyMs, target.slowMs)) return null;
    this.hasTransferred = true;
    this.sinceLeadershipChangeMs = 0;
    this.slowDurationMs = 0;
    return target.id;
  }

  /** Doubles the hold time if leadership came back soon after a transfer, and resets it after a long interval. */
  private onBecameLeader(): void {
    const isFlapping = this.sinceLeadershipChangeMs < FLAPPING_HOLDS * this.holdMs;
    if (!isFlapping) this.holdMs = HOLD_FACTOR * this.thresholdMs;
    else if (this.hasTransferred) this.holdMs = Math.min(2 * this.holdMs, HOLD_FACTOR_MAX * this.thresholdMs);
    this.isLeading = true;
    this.hasTransferred = false;
    this.sinceLeadershipChangeMs = 0;
  }

  /**
   * Compares with the median peer, or with the slower of the two middle ones if their number is even. If half of the
   * peers are as slow as the leader, another leader would have to wait for one of them.
   */
  private isSlow(ownLatencyMs: number, peers: readonly PeerHealth[]): boolean {
    const latencies = peers.flatMap(({ slowMs }) => (slowMs === null ? [] : [slowMs])).sort((a, b) => a - b);
    const median = latencies[Math.floor(latencies.length / 2)];
    return median !== undefined && isMuchSlower(ownLatencyMs, median);
  }
}

function isMuchSlower(latencyMs: number, otherLatencyMs: number): boolean {
  return latencyMs > SLOWER_FACTOR * otherLatencyMs && latencyMs > otherLatencyMs + SLOWER_BY_MS;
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
export class SlowLeaderMonitor {
  private readonly health: LeaderHealth;
  private ticks = 0;

  constructor(
    private readonly deps: SlowLeaderDependencies,
    private readonly progress: ProgressTracker,
  ) {
    this.health = new LeaderHealth(deps.options.slowLeaderMs);
  }

  tick(): void {
    const { reportTicks } = this.progress;
    this.ticks += 1;
    // Members report their latency every `reportTicks` ticks, so check only that often.
    if (this.ticks % reportTicks !== 0) return;
    const { node, options, tracer } = this.deps;
    // Established: this replica leads, and has learned everything chosen under older ballots.
    const slowMs = node.isEstablished ? this.deps.slowMs() : null;
    const to = this.health.tick(reportTicks * options.tickMs, slowMs, slowMs === null ? [] : this.peers());
    if (to === null) return;
    tracer.event('warn', 'slow-leader', { slowMs, to });
    node.step({ type: 'transfer', to });
  }

  private peers(): PeerHealth[] {
    const { deps, progress } = this;
    const { configuration } = deps.node.configurations.latest ?? {};
    if (!configuration || memberOf(configuration, deps.identity) === undefined) return [];
    return configuration.members
      .filter(({ role, replicaId }) => role === 'voter' && replicaId !== progress.selfId)
      .map((member) => ({
        id: member.replicaId,
        slowMs: progress.isReachable(member)
          ? (progress.reports.freshReportOf(member)?.slowMs ?? null)
          : null,
        lag: Math.max(0, deps.node.chosenThrough - (progress.durableThrough(member) ?? 0)),
      }));
  }
}
