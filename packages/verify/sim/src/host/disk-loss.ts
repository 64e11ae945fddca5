/**
 * Remembers that a fault destroyed or damaged a simulated machine's disk, until the disk is known to be intact again.
 * The fault injector uses this to limit how many disks are lost at once. The kvd process is not told: it must detect
 * the damage itself.
 */
import type { Identity, Incarnation, Slot } from '@kvd/paxos';

interface Loss {
  /** The id of the affected data directory. A newly created directory has another id, and is not affected. */
  readonly incarnation: Incarnation;
  /** The restart counter of the machine when the disk was lost. */
  readonly processNumber: number;
  /** The disk had recorded the slots through this one as chosen. */
  readonly through: Slot;
  readonly isUndetectable: boolean;
}

export class DiskLoss {
  private loss: Loss | null = null;

  /**
   * Records that the disk's content is lost or incorrect. If `isUndetectable` is true, no startup check can detect it.
   * Otherwise the next start either finds the directory intact, or quarantines it and creates a new one.
   */
  record({ incarnation }: Identity, processNumber: number, through: Slot, isUndetectable: boolean): void {
    this.loss = { incarnation, processNumber, through, isUndetectable };
  }

  affects(identity: Identity | null): boolean {
    return this.loss !== null && this.loss.incarnation === identity?.incarnation;
  }

  /**
   * Clears the loss once a later process has verified the disk at startup. That process may have discarded a damaged
   * state machine, so its stored state (`stateThrough`) must also have caught up to the slot that the disk had before.
   */
  clearIfRepaired(processNumber: number, stateThrough: Slot): void {
    const { loss } = this;
    if (
      loss !== null &&
      !loss.isUndetectable &&
      processNumber > loss.processNumber &&
      stateThrough >= loss.through
    )
      this.loss = null;
  }
}
