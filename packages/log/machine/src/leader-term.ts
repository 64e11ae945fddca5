/** Tells whether this replica is a leader whose state has everything that earlier leaders have committed. */
import type { LogHandle } from '@kvd/log-core';
import type { MachineState } from './state/machine-state.js';

export class LeaderTerm {
  constructor(
    private readonly log: LogHandle,
    private readonly state: Pick<MachineState, 'isUsable'>,
  ) {}

  /** A number that is different for each leadership, or 0 if this replica is no such leader now. */
  get current(): number {
    return this.state.isUsable && this.log.trust.mayServe ? this.log.leadership.term : 0;
  }
}
