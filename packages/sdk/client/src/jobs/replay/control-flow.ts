/**
 * The engine stores and replays calls, and knows nothing about a handler's branches. A *control flow* tells it which calls have lost
 * or are canceled, and when the job may end. That of a structured workflow is told so by the handler (structured/). That of any other
 * handler infers it (legacy/), and is the only one to have the optional members.
 */
import type { KvdError } from '@kvd/protocol';
import type { Call, CallOwner, Failure, JobScope } from './call.js';
import type { Outcome } from './replay-order.js';
import type { WaitCall } from './wait-call.js';

/** Runs a function of the handler with the job object of this scope. It does not throw. */
export type ScopeTask = (scope: JobScope) => Promise<unknown>;

/** The handler has ended, or has called `job.finish()`. */
export interface End {
  readonly how: 'finish' | 'returned' | 'threw';
  /** What the handler has returned or thrown. */
  readonly value?: unknown;
  /** The scope on whose job `finish()` was called. */
  readonly scope?: JobScope | undefined;
}

export interface CancelRequest {
  /** Set once the job has been asked to cancel. */
  readonly error: KvdError | undefined;
  /** The number of the outcome with which the handler received the error, or infinity. */
  readonly raisedAt: number;
}

/**
 * How far a turn has come (turns.ts).
 * - `matched`: the new calls have been looked up in the history.
 * - `delivering`: the handler is about to receive the next outcome, if there is one. `delivered`: there was none.
 * - `writing`: the new steps have started, and the pending writes are about to be committed.
 * - `stalled`: the job is about to fail, because its replay lacks a call.
 */
export type TurnStage = 'matched' | 'delivering' | 'delivered' | 'writing' | 'stalled';

export interface ControlFlow extends CallOwner {
  readonly cancelRequest: CancelRequest;
  /** True if it needs a turn, so that a suspended job has to be resumed. */
  readonly hasWork: boolean;
  readonly hasDeferredEnd: boolean;
  /** Called for every new call. If it returns false, the call does not begin, and the control flow rejects it. */
  admits(call: Call): boolean;
  /** If it returns false, the call does not receive its outcome, and the control flow deals with it. */
  maySettle(call: Call): boolean;
  onSettled(call: Call): void;
  /** Called at the request's place in the history. */
  onCancelRequest(): void;
  runNonCancelable(parent: JobScope | undefined, task: ScopeTask): Promise<unknown>;
  /** Returns false if the job may end at once. Otherwise it calls `proceed` later, with any failure of a compensation (rule H9). */
  defersEnd(end: End, proceed: (failure?: Failure) => void): boolean;
  /** Throws if the job object of this scope may not complete or release the job. */
  checkMayEnd(scope: JobScope): void;
  /** Returns true if it has used up the turn. */
  takeTurn(stage: TurnStage): boolean;
  /** Called before a suspension (rechecks.ts). */
  needsRecheck(): boolean;
  /** The handler has been given up. */
  close(reason: unknown): void;

  /** True if it will reject calls at the stage `delivering`. */
  readonly hasDueErrors?: boolean;
  readonly preventsSuspension?: boolean;
  /** True if the call may have lost a race, although its demand does not say so. */
  mayHaveLost?(call: Call): boolean;
  /** True if the handler must not receive this outcome yet. */
  withholds?(outcome: Outcome): boolean;
  /** Returns true if a step of the history is a record of the control flow, and not of a call. */
  loadOwnStep?(name: string): boolean;
  onReacting?(isReacting: boolean): void;
  onWaitChanged?(wait: WaitCall, change: 'outstanding' | 'ended' | 'forgotten'): void;
  onSuspended?(): void;
}
