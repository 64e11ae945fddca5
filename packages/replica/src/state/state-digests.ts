/**
 * Divergence detection: checks that all replicas that applied the same slots have the same state (S12). Each replica
 * keeps the hash of its state at every 1,024th slot. The leader compares the voters' hashes, and sends the majority's
 * hash with its heartbeats. A replica with a different hash has a wrong state.
 */
import { type Digest, majorityOf, type ReplicaId, type Slot } from '@kvd/paxos';

export const DIGEST_SLOTS = 1024;
const DIGESTS_RETAINED = 8;
const NONE: Digest = { slot: 0, hash: '' };
/** Sent in place of a hash if all voters have responded and no hash has a majority. */
export const SPLIT = 'split';

export type DigestVerdict = 'agrees' | 'contradicted' | 'split';

export class StateDigests {
  /** Our own latest digest, sent with heartbeat responses. */
  latest: Digest = NONE;
  private recent: Digest[] = [];
  private readonly peers = new Map<ReplicaId, Digest>();

  constructor(private readonly everySlots = DIGEST_SLOTS) {}

  onApplied(slot: Slot, stateHash: () => string): void {
    if (slot % this.everySlots !== 0) return;
    this.latest = { slot, hash: stateHash() };
    this.recent.push(this.latest);
    if (this.recent.length > DIGESTS_RETAINED) this.recent.shift();
  }

  onPeer(peer: ReplicaId, digest: Digest): void {
    if (digest.slot > 0) this.peers.set(peer, digest);
    // The peer's state was replaced. Its digest of the old state must not contradict us forever.
    else this.peers.delete(peer);
  }

  /**
   * For a leader: the digest of the latest slot on which a majority of the voters agrees, or for which all have
   * responded without a majority.
   */
  tally(self: ReplicaId, voters: readonly ReplicaId[]): Digest {
    for (const { slot } of this.recent.toReversed()) {
      const verdict = this.tallyAt(slot, self, voters);
      if (verdict) return verdict;
    }
    return NONE;
  }

  /** Compares our own state with the majority's digest. */
  compare(verdict: Digest): DigestVerdict {
    if (verdict.hash === SPLIT) return 'split';
    const own = this.recent.find((digest) => digest.slot === verdict.slot);
    return own && own.hash !== verdict.hash ? 'contradicted' : 'agrees';
  }

  /** Called when the state was replaced, which makes our old digests meaningless. */
  reset(): void {
    this.latest = NONE;
    this.recent = [];
  }

  private tallyAt(slot: Slot, self: ReplicaId, voters: readonly ReplicaId[]): Digest | null {
    const counts = new Map<string, number>();
    let responses = 0;
    for (const voter of voters) {
      const digest = voter === self ? this.recent.find((each) => each.slot === slot) : this.peers.get(voter);
      if (digest?.slot !== slot) continue;
      responses += 1;
      counts.set(digest.hash, (counts.get(digest.hash) ?? 0) + 1);
    }
    for (const [hash, count] of counts) if (count >= majorityOf(voters.length)) return { slot, hash };
    return responses === voters.length ? { slot, hash: SPLIT } : null;
  }
}
