/**
 * Tracks that a machine's disk was lost or damaged, until it is known to be intact again. Only the simulator has this
 * information; the process must detect the damage itself.
 */
import type { Identity, Incarnation, Slot } from '@kvd/paxos';

interface Loss {
  readonly incarnation: Incarnation;
  /** Number of the process that ran when the disk was lost. */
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
   * Clears the loss once a later start has verified the disk and the state has caught up to its previous slot. That
   * start may have dropped the state.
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
