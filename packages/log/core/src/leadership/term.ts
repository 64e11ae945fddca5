/**
 * Tells when a leader's state has every slot that it has inherited from earlier leaders. From then on, the state changes
 * only through this leader's own proposals.
 */
import type { PaxosNode, Slot } from '@kvd/paxos';
import type { StateMachine } from '../ports.js';

export class Term {
  /** The ballot counter of the latest established leadership, and a slot above which only that leadership has proposed. */
  private established: { readonly counter: number; readonly inheritedThrough: Slot } | null = null;

  constructor(
    private readonly node: Pick<PaxosNode, 'leadingBallot' | 'isEstablished' | 'claimedThrough'>,
    private readonly state: Pick<StateMachine, 'appliedThrough'>,
  ) {}

  /** Called when the core's soft state has changed. A leader stops being established for a moment at a change of members, but keeps its term. */
  update(): void {
    const { leadingBallot, isEstablished, claimedThrough } = this.node;
    if (leadingBallot !== null && isEstablished && leadingBallot.counter !== this.established?.counter)
      this.established = { counter: leadingBallot.counter, inheritedThrough: claimedThrough };
  }

  /** See LogLeadership.term. */
  get current(): number {
    const { established, node, state } = this;
    if (established === null || established.counter !== node.leadingBallot?.counter) return 0;
    return state.appliedThrough >= established.inheritedThrough ? established.counter : 0;
  }
}
