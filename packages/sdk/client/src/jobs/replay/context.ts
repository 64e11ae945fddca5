/** What the parts of an execution share (execution.ts). */
import type { JobRecord, KvdError, RetryEvent, WaitTarget } from '@kvd/protocol';
import type { Dispatch } from '../dispatch.js';
import type { Call, CallIdentity } from './call.js';
import type { ControlFlow } from './control-flow.js';
import type { ErrorDecoder } from './error-codec.js';
import type { HistoryStore } from './history-store.js';
import type { ReplayOrder } from './replay-order.js';
import type { StepScope } from './step-scope.js';
import type { WriteQueue } from './write-queue.js';

/** How a worker runs its handlers. */
export interface ReplayOptions {
  /** True for `queue.workflow()`, which retries steps and requires an exact replay. */
  readonly isWorkflow: boolean;
  readonly structured: boolean;
  readonly alwaysReplay: boolean;
  readonly strictCancellation: boolean;
  readonly strictSignals: boolean;
  readonly decoder: ErrorDecoder;
}

/** The steps whose errors a handler has let escape in a replay, although an earlier run caught them (failed-attempt.ts). */
export interface SkippedErrors {
  readonly storedIds: ReadonlySet<string>;
  /** The names of those steps, each with whether a further call with that name could get the wrong outcome. */
  readonly names: ReadonlyMap<string, 'unsafe' | 'safe'>;
}

/** What an execution needs from the run that it belongs to (handler-run.ts). */
export interface ExecutionHost {
  readonly options: ReplayOptions;
  readonly skipped: SkippedErrors;
  /** The latest dispatch of the job. It has ended while the job is suspended. */
  readonly dispatch: Dispatch;
  /** The time until the attempt times out, or infinity. */
  readonly timeLeftMs: number;
  /** True if the worker is closing, so that no further step should start. */
  shouldHandOver(longestStepMs: number): boolean;
  /** The handler has continued by itself while the job is suspended. */
  requestResume(): void;
  onRetry(retry: RetryEvent): void;
  warnOfBlock(what: string, advice: string): void;
  /** `drained`: the handler has ended, and everything is stored. `replay`: the handler has to start again. */
  onEnd(how: 'drained' | 'suspended' | 'handed-over' | 'replay'): void;
  failJob(error: KvdError): void;
  failAttempt(error: unknown): void;
}

export interface CallContext {
  readonly options: ReplayOptions;
  readonly record: JobRecord;
  readonly skipped: SkippedErrors;
  readonly flow: ControlFlow;
  readonly scope: StepScope;
  readonly order: ReplayOrder;
  readonly writes: WriteQueue;
  readonly store: HistoryStore;
  /** The job and its current claim. */
  readonly target: Omit<WaitTarget, 'name'>;
  /** The number of the job's attempt. */
  readonly attempt: number;
  /** True if an earlier run may have been interrupted in the middle of a step. */
  readonly wasInterrupted: boolean;
  /** True if the cluster has capability `event-history`. */
  readonly hasEventHistory: boolean;
  /** True while the handler reacts to its start or to an outcome, as opposed to a timer or I/O of its own. */
  readonly isReacting: boolean;
  /** True once the handler has been given up. What it does then must not change the job. */
  readonly isClosed: boolean;
  /** How many outcomes the handler has received. */
  readonly clock: number;
  identify(name: string): CallIdentity;
  /** Resolves the call, or rejects it if it has a `failure`. */
  settle(call: Call, value?: unknown): void;
  /** Asks for another turn. */
  schedule(): void;
  /** Warns that the job may be blocked for good. */
  warnOfBlock(what: string, advice: string): void;
  /** Warns of something that has happened in the job, once for each worker and `subject`. */
  warnOnce(subject: string, what: string, advice: string): void;
  /** Fails the job without further attempts. */
  failJob(error: KvdError): void;
  /** Fails this attempt, even if the handler catches the error. */
  failAttempt(error: unknown): void;
}
