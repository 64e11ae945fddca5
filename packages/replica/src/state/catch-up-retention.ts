/**
 * Retains the log for peers that have received a snapshot from this replica, while they fetch the slots that were chosen
 * during the transfer. Otherwise a transfer that outlasts the usual retention would be followed by another, for as long
 * as clients write.
 *
 * The retention is bounded: it ends when the peer stops fetching, or when its lag has doubled.
 */
import type { ReplicaId, Slot } from '@kvd/paxos';
import type { StateMachine } from '../ports.js';

/** A peer whose lag has grown by this factor since the transfer is too slow to catch up from the log. */
const LAG_GROWTH_MAX = 2;

interface Receiver {
  nextSlot: Slot;
  readonly lagSlotsMax: number;
  /** Ticks of the replica's timer since `nextSlot` last advanced. */
  idleTicks: number;
}

export class CatchUpRetention {
  private readonly receivers = new Map<ReplicaId, Receiver>();

  constructor(
    private readonly state: Pick<StateMachine, 'appliedThrough'>,
    private readonly timeoutTicks: number,
  ) {}

  /** The first slot that a peer still needs, or Infinity if there is none. */
  get logNeededFrom(): Slot {
    let slot = Number.POSITIVE_INFINITY;
    for (const { nextSlot } of this.receivers.values()) slot = Math.min(slot, nextSlot);
    return slot;
  }

  onSnapshotSent(to: ReplicaId, slot: Slot): void {
    const lagSlotsMax = LAG_GROWTH_MAX * (this.state.appliedThrough - slot);
    this.receivers.set(to, { nextSlot: slot + 1, lagSlotsMax, idleTicks: 0 });
  }

  onLogFetch(by: ReplicaId, fromSlot: Slot): void {
    const receiver = this.receivers.get(by);
    if (!receiver || fromSlot <= receiver.nextSlot) return;
    receiver.nextSlot = fromSlot;
    receiver.idleTicks = 0;
  }

  tick(): void {
    for (const [id, receiver] of this.receivers) {
      receiver.idleTicks += 1;
      const isTooSlow = this.state.appliedThrough - receiver.nextSlot >= receiver.lagSlotsMax;
      if (isTooSlow || receiver.idleTicks > this.timeoutTicks) this.receivers.delete(id);
    }
  }
}
