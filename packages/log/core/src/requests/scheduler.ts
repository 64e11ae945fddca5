/**
 * The port through which a service decides whose requests go first. Without it, the log serves requests in the order of
 * their arrival. A scheduler is given only requests of its own service.
 */
import type { LogResponse } from '@kvd/protocol';
import type { PendingRequest } from './pending-request.js';

export interface Scheduler {
  readonly writes: WriteScheduler;
  readonly reads: ReadScheduler;
  readonly forwards: ForwardScheduler;
}

/** The leader's queue of requests whose `loggedCommand` waits for a batch. */
export interface WriteQueue {
  push(pending: PendingRequest): void;
  /** The request that shift() returns next, or undefined if none may be proposed now. */
  peek(): PendingRequest | undefined;
  shift(): PendingRequest | undefined;
  takeAll(): PendingRequest[];
}

export interface WriteScheduler extends WriteQueue {
  /** The queued bytes that count against this request when the queue is nearly full. */
  queuedBytesAgainst(pending: PendingRequest): number;
  /** A clock with a finer resolution than ticks. */
  exactMs(): number;
  onProposed(pending: PendingRequest, command: Uint8Array): void;
  /**
   * Called when the commands of a slot are no longer in flight.
   * @param proposedMs the time of the proposal by exactMs(), if the slot was chosen and applied
   */
  onSlotFinished(requests: readonly (PendingRequest | null)[], proposedMs?: number): void;
}

export interface ReadScheduler {
  /** May this read be served in this turn of the event loop? */
  readonly mayServe: (pending: PendingRequest) => boolean;
  /** Called when a new turn of the event loop begins. */
  onNextTurn(): void;
}

/** Shares a follower's connection to the leader. A request is charged bytes for as long as it is in flight. */
export interface ForwardScheduler {
  /** Holds the request back for takeNext(), or returns false if it may be sent now. */
  queueIfThrottled(pending: PendingRequest): boolean;
  /** A request that was held back and may be sent now. */
  takeNext(): PendingRequest | undefined;
  /** The request was sent. Returns its charge. */
  charge(pending: PendingRequest): number;
  release(pending: PendingRequest, chargedBytes: number): void;
  onResponse(pending: PendingRequest, chargedBytes: number, response: LogResponse): void;
  /** Drops the requests that are held back. */
  clear(): void;
}
