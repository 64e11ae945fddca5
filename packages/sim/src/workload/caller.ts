/** What an operation of the workload needs of the client that performs it. */
import type { Command, ErrorCode, Origin, Request, Response, TokenId } from '@kvd/protocol';
import type { VirtualClock } from '../run/clock.js';
import type { History } from '../judges/history.js';
import type { Ledger } from '../judges/ledger.js';
import type { ClientPlan } from '../plan/plan.js';

/**
 * Receives the end of a call. `refused`: the answer was one of the errors that the caller accepts; `response`
 * says which. `sentMs` is when the attempt that was answered had been sent.
 */
export type End = (
  outcome: 'ok' | 'refused' | 'failed' | 'unknown',
  response: Response | null,
  sentMs: number,
) => void;

/** A sequence number in a session. */
export interface Numbered {
  readonly origin: Origin;
  /** Says that nobody waits for the answer any more. */
  readonly settle: () => void;
}

export interface Caller {
  readonly id: number;
  readonly plan: ClientPlan;
  readonly clock: VirtualClock;
  readonly history: History;
  readonly ledger: Ledger;
  /** True when it begins nothing new. */
  readonly isRetired: boolean;
  number(): Numbered;
  /** @param token a token to use instead of the client's own */
  read(
    request: Exclude<Request, { type: 'mutate' }>,
    end: End,
    accepts?: readonly ErrorCode[],
    token?: TokenId,
  ): void;
  mutate(
    command: Command,
    how: {
      /** True when it may be sent again although an earlier attempt may have been applied. */
      readonly retrySafe: boolean;
      readonly forMs?: number;
      readonly accepts?: readonly ErrorCode[];
      readonly token?: TokenId;
    },
    end: End,
  ): void;
}
