/**
 * The revision after each of the most recently applied slots. The state may be ahead of the slot at which a read was
 * confirmed, and a watch "from now" must start exactly at that slot.
 */
import type { Slot } from '@kvd/paxos';
import type { Revision } from '@kvd/store-protocol';

/** More slots than can be applied between the confirmation of a read and its response. */
const CAPACITY_SLOTS = 4096;

export class RevisionsBySlot {
  private readonly slots = new Float64Array(CAPACITY_SLOTS);
  private readonly revisions = new Float64Array(CAPACITY_SLOTS);

  onApplied(slot: Slot, revision: Revision): void {
    this.slots[slot % CAPACITY_SLOTS] = slot;
    this.revisions[slot % CAPACITY_SLOTS] = revision;
  }

  /** Returns null if the slot was applied too long ago, or was covered by a snapshot. */
  after(slot: Slot): Revision | null {
    return this.slots[slot % CAPACITY_SLOTS] === slot
      ? (this.revisions[slot % CAPACITY_SLOTS] ?? null)
      : null;
  }
}
