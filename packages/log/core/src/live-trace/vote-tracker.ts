/** Tracks which votes have reached this leader, so that the live trace can show which votes chose a slot. */
import {
  type Ballot,
  formatBallot,
  type Message,
  type ReplicaId,
  sameBallot,
  type Slot,
  ZERO_BALLOT,
} from '@kvd/paxos';

export class VoteTracker {
  /** The ballot at which this replica last proposed. */
  ballot: Ballot = ZERO_BALLOT;
  /** For each slot in flight, the peers that have accepted our proposal. */
  private readonly slots = new Map<Slot, ReplicaId[]>();
  // The ballot of the last promise received, and the peers that have promised that ballot.
  private promised: Ballot = ZERO_BALLOT;
  private promisers: ReplicaId[] = [];

  /** @param ballot `counter.replica`, of this replica */
  promisesFor(ballot: string): readonly ReplicaId[] {
    return formatBallot(this.promised) === ballot ? [...this.promisers] : [];
  }

  propose(slot: Slot, ballot: Ballot): void {
    if (!sameBallot(ballot, this.ballot)) this.slots.clear();
    this.ballot = ballot;
    this.slots.set(slot, []);
  }

  onMessage(from: ReplicaId, message: Message): void {
    if (message.type === 'accepted' && sameBallot(message.ballot, this.ballot))
      for (const slot of message.slots) addOnce(this.slots.get(slot), from);
    if (message.type !== 'promise') return;
    if (!sameBallot(message.ballot, this.promised)) this.promisers = [];
    this.promised = message.ballot;
    addOnce(this.promisers, from);
  }

  /**
   * Called when the slot is chosen. Returns the replicas whose votes were counted, or null if this replica did not
   * propose it.
   */
  take(slot: Slot): readonly ReplicaId[] | null {
    const votes = this.slots.get(slot) ?? null;
    this.slots.delete(slot);
    return votes;
  }
}

/** A message may be delivered twice. */
function addOnce(to: ReplicaId[] | undefined, id: ReplicaId): void {
  if (to !== undefined && !to.includes(id)) to.push(id);
}
