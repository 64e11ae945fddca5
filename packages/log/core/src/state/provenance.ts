/**
 * Tracks how far a majority has agreed with this replica's state, and whether that state is a mere copy (safety rule S12
 * of PROTOCOL.md).
 *
 * Rule: a state that was installed from a peer is a *copy* until a majority has agreed on it.
 * Why it matters: otherwise a wrong state and its copy would outvote the only right one.
 * Persists: that the state is a copy, before the snapshot replaces the old state.
 */
import type { Slot } from '@kvd/paxos';
import type { StateFlag, StateFlags } from '../ports.js';

export class Provenance {
  isCopy: boolean;
  /** A majority has agreed with this state after this slot, and so with its earlier snapshots. */
  agreedThrough: Slot = 0;
  /** The highest `StateMachine.index` at which this process has seen a majority agree. */
  agreedIndex = 0;

  constructor(
    private readonly flags: StateFlags | undefined,
    private readonly trySetFlag: (flag: StateFlag, value: boolean) => void,
  ) {
    this.isCopy = flags?.has('state-copied') ?? false;
  }

  /** Called before a peer's snapshot replaces the state. @throws if the disk fails */
  markAsCopy(): void {
    this.flags?.set('state-copied', true);
    this.isCopy = true;
  }

  onStateReplaced(): void {
    this.agreedThrough = 0;
  }

  /** A majority has agreed on the state, or on the snapshot that it comes from. */
  onAgreed(slot: Slot, index = 0): void {
    this.agreedThrough = Math.max(this.agreedThrough, slot);
    this.agreedIndex = Math.max(this.agreedIndex, index);
    if (!this.isCopy) return;
    this.isCopy = false;
    this.trySetFlag('state-copied', false);
  }
}
