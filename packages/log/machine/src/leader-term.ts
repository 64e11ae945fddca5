/** Tells whether this replica is a leader whose state has everything that earlier leaders have committed. */
import type { LogHandle } from '@kvd/log-core';
import type { Slot } from '@kvd/paxos';
import type { MachineState } from './state/machine-state.js';

export class LeaderTerm {
  /** The ballot counter of the latest established leadership, and the slots that it has inherited. */
  private established: { readonly counter: number; readonly through: Slot } | null = null;

  constructor(
    private readonly log: LogHandle,
    private readonly state: MachineState,
  ) {}

  /** A number that is different for each leadership, or 0 if this replica is no such leader now. */
  get current(): number {
    const { leadership, slots, serving } = this.log;
    const counter = leadership.leadingBallot?.counter;
    if (counter === undefined) return 0;
    // A leader stops being established for a moment at each change of members, but inherits nothing new.
    if (this.established?.counter !== counter) {
      if (!leadership.isEstablished) return 0;
      this.established = { counter, through: slots.chosenThrough };
    }
    const { appliedThrough, version, isRestoring, awaitsMigration } = this.state;
    const isUsable = version > 0 && !isRestoring && !awaitsMigration;
    const isUpToDate = isUsable && appliedThrough >= this.established.through;
    return isUpToDate && serving.isConfirmed && serving.refusal === null ? counter : 0;
  }
}
