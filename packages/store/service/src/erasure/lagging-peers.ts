/**
 * The peers that are catching up, and for which a purge keeps the log (docs/internals/ERASURE.md, "Lagging replicas").
 *
 * Rule: a purge waits for a peer that needs its slots for as long as that peer makes progress.
 * Why it ends: the purge's slot is fixed, and only a position beyond the peer's best one counts as progress. So a peer
 *   that keeps restarting, or keeps failing to install the same snapshot, counts as stalled.
 */
import type { Identity, Incarnation, ReplicaId, Slot } from '@kvd/paxos';
import type { MessageOf } from '../peer-protocol.js';

/** A peer that has not reported for this long is down or partitioned. */
const SILENT_MS = 10_000;
/** A peer that has not stored one more page of the log or of a snapshot for this long is stalled. */
const STALLED_MS = 60_000;
/** Longer than a supervisor waits between restarts, so that a crash loop does not look like a new attempt. */
const FORGET_MS = 600_000;

export interface LaggingPeer {
  readonly id: ReplicaId;
  /** The peer needs the slots after this one. */
  readonly slot: Slot;
  readonly snapshotBytes: number;
  readonly advancedAtMs: number;
  readonly heardAtMs: number;
}

export class LaggingPeers {
  private readonly peers = new Map<Incarnation, LaggingPeer>();
  private nowMs = 0;

  tick(elapsedMs: number): void {
    this.nowMs += elapsedMs;
    for (const [incarnation, { heardAtMs }] of this.peers)
      if (this.nowMs - heardAtMs > FORGET_MS) this.peers.delete(incarnation);
  }

  onProgress({ replicaId: id, incarnation }: Identity, progress: MessageOf<'catch-up-progress'>): void {
    const { slot, snapshotBytes, isBehind } = progress;
    if (!isBehind) {
      this.peers.delete(incarnation);
      return;
    }
    const best = this.peers.get(incarnation);
    const hasAdvanced =
      best === undefined || slot > best.slot || (slot === best.slot && snapshotBytes > best.snapshotBytes);
    const position = hasAdvanced ? { id, slot, snapshotBytes, advancedAtMs: this.nowMs } : best;
    this.peers.set(incarnation, { ...position, heardAtMs: this.nowMs });
  }

  /** A peer that makes progress and has not reached this slot, or null if there is none. */
  needing(slot: Slot): LaggingPeer | null {
    const { nowMs } = this;
    for (const peer of this.peers.values())
      if (peer.slot < slot && nowMs - peer.heardAtMs < SILENT_MS && nowMs - peer.advancedAtMs < STALLED_MS)
        return peer;
    return null;
  }
}
