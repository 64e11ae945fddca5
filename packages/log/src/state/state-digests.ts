/**
 * Divergence detection: checks that all replicas that applied the same log slots have the same state (safety
 * rule S12 of PROTOCOL.md). After every 1,024th slot, each replica records a digest: the slot and the hash of its
 * state. Followers send their latest digest with heartbeat responses. The leader compares the voters' digests, and
 * sends the majority's digest with its heartbeats. A replica with a different hash has a wrong state.
 */
import { type Digest, majorityOf, type ReplicaId, type Slot } from '@kvd/paxos';

export const DIGEST_SLOTS = 1024;
const DIGESTS_RETAINED = 8;
const NONE: Digest = { slot: 0, hash: '' };
/** Sent in place of a hash if all voters have responded and no hash has a majority. */
export const SPLIT = 'split';

export type DigestComparison = 'agrees' | 'contradicted' | 'split';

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
    // Slot 0 means no digest, as after the peer's state was replaced. The digest of its old state must not count.
    else this.peers.delete(peer);
  }

  /**
   * For a leader: the digest of the latest slot on which a majority of the voters agrees, or for which all have
   * responded without a majority.
   */
  tally(self: ReplicaId, voters: readonly ReplicaId[]): Digest {
    for (const { slot } of this.recent.toReversed()) {
      const majorityDigest = this.tallyAt(slot, self, voters);
      if (majorityDigest) return majorityDigest;
    }
    return NONE;
  }

  /** Compares our own state with the majority's digest. Also returns 'agrees' if we have no digest for that slot. */
  compare(majorityDigest: Digest): DigestComparison {
    if (majorityDigest.hash === SPLIT) return 'split';
    const own = this.recent.find((digest) => digest.slot === majorityDigest.slot);
    return own && own.hash !== majorityDigest.hash ? 'contradicted' : 'agrees';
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
