/**
 * Deduplicates requests forwarded by other replicas, so that each is processed once.
 *
 * Rule: a second delivery of the same frame is dropped without a response.
 * Why: an attempt may have only one response. The first delivery may already be in a slot when the second is rejected,
 *   because leadership or the state was lost in between. Then "nothing was done" would be reported for a command that
 *   may yet be chosen. (PROTOCOL, "Exactly once")
 *
 * kvd's connections do not duplicate frames, but safety must not depend on that.
 */
import type { ReplicaId } from '@kvd/paxos';

/** A replica numbers its forwards consecutively, so a duplicate is among the most recent ones. */
const DEDUPLICATION_WINDOW = 1024;

export class ForwardDeduplicator {
  /**
   * For each peer, a ring buffer of the most recent forward ids, indexed by the id modulo the buffer's size. 0 marks an
   * empty entry.
   */
  private readonly byPeer = new Map<ReplicaId, Float64Array>();

  /** Returns false if this request was seen before. After a restart, a peer starts from another random number. */
  recordIfNew(from: ReplicaId, forwardId: number): boolean {
    let seen = this.byPeer.get(from);
    if (seen === undefined) {
      seen = new Float64Array(DEDUPLICATION_WINDOW);
      this.byPeer.set(from, seen);
    }
    const index = forwardId % DEDUPLICATION_WINDOW;
    if (seen[index] === forwardId) return false;
    seen[index] = forwardId;
    return true;
  }
}
