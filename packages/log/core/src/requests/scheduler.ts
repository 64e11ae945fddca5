/** The port through which a service shares slots and the event loop fairly among its tenants (pending-request.ts). */
import type { UsageByOwner } from '@kvd/protocol/base';
import type { PendingRequest } from './pending-request.js';

export interface Scheduler {
  /** True while several tenants compete. */
  readonly isActive: boolean;
  /** May a queued command of this tenant be proposed now? */
  readonly mayPropose: (tenant: string) => boolean;
  /** May a read of this tenant be served in this turn of the event loop? */
  readonly mayRead: (tenant: string) => boolean;
  /** A clock with a finer resolution than ticks. */
  readonly exactMs: () => number;
  onProposed(pending: PendingRequest, command: Uint8Array): void;
  /**
   * Called when the commands of a slot are no longer in flight.
   * @param queuedBytes the bytes that each tenant has queued in the batcher
   * @param proposedMs the time of the proposal by exactMs, if the slot was chosen and applied
   */
  onSlotFinished(
    requests: readonly (PendingRequest | null)[],
    queuedBytes: UsageByOwner,
    proposedMs?: number,
  ): void;
  /** Called when a new turn of the event loop begins. */
  onNextTurn(): void;
}
