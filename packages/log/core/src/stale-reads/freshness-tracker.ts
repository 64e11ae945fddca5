/**
 * Bounded staleness: tracks how recently this replica's state is known to have been up to date (safety rule S13 of
 * PROTOCOL.md). About once per heartbeat, the replica notes the time and sends the leader a `freshness-request`. The
 * leader responds with a slot that covers everything acknowledged before that (freshness-prover.ts).
 *
 * Rule: once that slot is applied, the state counts as up to date as of the time at which the request was *sent*.
 * Why safe: both ends of the interval are read from this replica's steady clock, which keeps running while the process
 *   is paused. A delayed message, or a deposed leader, only makes the state seem older than it is.
 */
import type { ReplicaId, Slot } from '@kvd/paxos';
import { SendTimes } from '../peers/send-times.js';
import type { ReplicaContext } from '../replica-context.js';
import type { MessageOf } from '../wire/peer-messages.js';
import { FreshnessProver } from './freshness-prover.js';

/** The state was up to date at `atMs` if it includes `slot`. */
interface Proof {
  readonly atMs: number;
  readonly slot: Slot;
}

/** The most proofs to keep for slots that are not applied yet. */
const PROOFS_MAX = 32;
/** Requests are at least this fraction of a heartbeat interval apart. Under load, every read round is a heartbeat. */
const REQUEST_SPACING = 0.75;
/** Proofs are urgent for this long after a read with a staleness bound. */
const URGENT_MS = 10_000;

export interface FreshnessDependencies
  extends Pick<ReplicaContext, 'identity' | 'options' | 'ports' | 'node' | 'traffic'> {
  /** A proof says nothing about a state whose lineage may differ from the leader's. */
  readonly isConfirmed: () => boolean;
}

export class FreshnessTracker {
  readonly prover: FreshnessProver;
  private readonly sendTimes: SendTimes;
  /** In the order of arrival. */
  private proofs: Proof[] = [];
  private lastRequestMs = Number.NEGATIVE_INFINITY;
  private lastReadMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly deps: FreshnessDependencies) {
    this.sendTimes = new SendTimes(deps.ports.random);
    this.prover = new FreshnessProver(deps.node, (to, proof) => {
      if (to === deps.identity.replicaId) this.onProof(proof);
      else deps.traffic.send(to, proof);
    });
  }

  /** True if the state includes every write that was acknowledged more than `maxStalenessMs` ago. */
  isWithin(maxStalenessMs: number): boolean {
    const { state } = this.deps.ports;
    const nowMs = this.deps.ports.steadyMs?.();
    if (nowMs === undefined || !this.deps.isConfirmed()) return false;
    this.lastReadMs = nowMs;
    return this.proofs.some(
      ({ atMs, slot }) => slot <= state.appliedThrough && nowMs - atMs < maxStalenessMs,
    );
  }

  /** Called before the Paxos core's tick, so that a leader's own request is confirmed by the heartbeat of that tick. */
  tick(): void {
    const { node, identity } = this.deps;
    this.prover.tick();
    if (node.isLeading) this.requestProof(identity.replicaId);
  }

  /** The request travels together with the response to the heartbeat. */
  onHeartbeat(leader: ReplicaId): void {
    if (!this.deps.options.witness) this.requestProof(leader);
  }

  onProof({ id, slot }: MessageOf<'freshness-proof'>): void {
    const atMs = this.sendTimes.get(id);
    if (atMs === undefined) return;
    // Of the proofs for applied slots, only the latest is of use.
    const { appliedThrough } = this.deps.ports.state;
    const latestApplied = this.proofs.findLastIndex((proof) => proof.slot <= appliedThrough);
    this.proofs = this.proofs.slice(Math.max(0, latestApplied));
    if (this.proofs.length < PROOFS_MAX) this.proofs.push({ atMs, slot });
  }

  private requestProof(leader: ReplicaId): void {
    const { options, identity, traffic } = this.deps;
    const nowMs = this.deps.ports.steadyMs?.();
    if (nowMs === undefined || nowMs - this.lastRequestMs < REQUEST_SPACING * options.heartbeatMs) return;
    this.lastRequestMs = nowMs;
    const isUrgent = nowMs - this.lastReadMs < URGENT_MS;
    const request = { type: 'freshness-request', id: this.sendTimes.add(nowMs), isUrgent } as const;
    if (leader === identity.replicaId) this.prover.onRequest(leader, request);
    else traffic.send(leader, request);
  }
}
