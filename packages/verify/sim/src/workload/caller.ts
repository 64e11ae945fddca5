/** The interface through which the simulator's workload operations send their requests. `SimClient` implements it. */
import type { Command, ErrorCode, Origin, Request, Response, TokenId } from '@kvd/store-protocol';
import type { VirtualClock } from '../run/clock.js';
import type { HistoryChecker } from '../checkers/history.js';
import type { GuaranteeChecker } from '../checkers/client-guarantees.js';
import type { WorkflowChecker } from '../checkers/workflows.js';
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

/** A sequence number reserved in the client's session. The cluster applies each (session, sequence) at most once. */
export interface SequenceReservation {
  /** The session and sequence number to put into the command. */
  readonly origin: Origin;
  /** Signals that the response is no longer awaited. */
  readonly release: () => void;
}

export interface WorkloadClient {
  readonly id: number;
  readonly plan: ClientPlan;
  readonly clock: VirtualClock;
  /** Records when each operation began and ended, for the linearizability check. */
  readonly history: HistoryChecker;
  /** Checks responses against the reference model, and tracks leases, locks and counters. */
  readonly guarantees: GuaranteeChecker;
  /** Records the jobs that workflow workers receive. */
  readonly workflows: WorkflowChecker;
  /** True if the client starts no new operations. */
  readonly isRetired: boolean;
  reserveSequence(): SequenceReservation;
  /** `accepts` lists the errors that complete the call as `refused`. `token` replaces the client's own auth token. */
  read(
    request: Exclude<Request, { type: 'mutate' }>,
    callback: CallCallback,
    accepts?: readonly ErrorCode[],
    token?: TokenId,
  ): void;
  /** Reads a key from the state of a random replica. `done` is called when the read has ended, with any outcome. */
  readStale(key: Uint8Array, maxStalenessMs: number | null, done: () => void): void;
  mutate(
    command: Command,
    options: {
      /** True if it is safe to retry even though an earlier attempt may have been applied. */
      readonly retrySafe: boolean;
      /** The deadline of the whole call, including retries. Default: that of the client's plan. */
      readonly forMs?: number;
      readonly accepts?: readonly ErrorCode[];
      readonly token?: TokenId;
    },
    callback: CallCallback,
  ): void;
}
