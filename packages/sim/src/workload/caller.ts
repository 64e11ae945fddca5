/** The client interface through which workload operations send their requests. */
import type { Command, ErrorCode, Origin, Request, Response, TokenId } from '@kvd/protocol';
import type { VirtualClock } from '../run/clock.js';
import type { HistoryChecker } from '../checkers/history.js';
import type { GuaranteeChecker } from '../checkers/client-guarantees.js';
import type { ClientPlan } from '../plan/plan.js';

/**
 * Called when a call completes. `refused` means that the response was one of the errors that the caller accepts;
 * `response` contains it. `sentMs` is the send time of the attempt that received the response.
 */
export type CallCallback = (
  outcome: 'ok' | 'refused' | 'failed' | 'unknown',
  response: Response | null,
  sentMs: number,
) => void;

/** A sequence number in a session. */
export interface SequenceReservation {
  readonly origin: Origin;
  /** Signals that the response is no longer awaited. */
  readonly release: () => void;
}

export interface WorkloadClient {
  readonly id: number;
  readonly plan: ClientPlan;
  readonly clock: VirtualClock;
  readonly history: HistoryChecker;
  readonly guarantees: GuaranteeChecker;
  /** True if the client starts no new operations. */
  readonly isRetired: boolean;
  reserveSequence(): SequenceReservation;
  /** @param token a token to use instead of the client's own */
  read(
    request: Exclude<Request, { type: 'mutate' }>,
    callback: CallCallback,
    accepts?: readonly ErrorCode[],
    token?: TokenId,
  ): void;
  mutate(
    command: Command,
    options: {
      /** True if it is safe to retry even though an earlier attempt may have been applied. */
      readonly retrySafe: boolean;
      readonly forMs?: number;
      readonly accepts?: readonly ErrorCode[];
      readonly token?: TokenId;
    },
    callback: CallCallback,
  ): void;
}
