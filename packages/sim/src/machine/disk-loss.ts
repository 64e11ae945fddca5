/**
 * Tracks that a machine's disk was lost or damaged, until it is known to be intact again. Only the simulator has this
 * information; the process must detect the damage itself.
 */
import type { Identity, Incarnation, Slot } from '@kvd/paxos';

interface Loss {
  readonly incarnation: Incarnation;
  /** Number of the process that ran when the disk was lost. */
  readonly life: number;
  /** The disk had recorded the slots through this one as chosen. */
  readonly through: Slot;
  readonly isForGood: boolean;
}

export class DiskLoss {
  private loss: Loss | null = null;

  /**
   * Records that the disk's content is lost or incorrect. If `isForGood` is true, no startup check can detect it.
   * Otherwise the next start either finds the directory intact, or quarantines it and creates a new one.
   */
  note({ incarnation }: Identity, life: number, through: Slot, isForGood: boolean): void {
    this.loss = { incarnation, life, through, isForGood };
  }

  isOf(identity: Identity | null): boolean {
    return this.loss !== null && this.loss.incarnation === identity?.incarnation;
  }

  /**
   * Clears the loss once a later start has verified the disk and the state has caught up to its previous slot. That
   * start may have dropped the state.
   */
  forgetIfRepaired(life: number, stateThrough: Slot): void {
    const { loss } = this;
    if (loss !== null && !loss.isForGood && life > loss.life && stateThrough >= loss.through)
      this.loss = null;
  }
}
