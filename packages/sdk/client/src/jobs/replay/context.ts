/** What the parts of an execution share (execution.ts). */
import type { KvdError, StoredHistory, WaitTarget } from '@kvd/store-protocol';
import type { Dispatch } from '../dispatch.js';
import type { Call, CallIdentity } from './call.js';
import type { Compensations } from './compensations.js';
import type { ErrorDecoder } from './error-codec.js';
import type { HistoryStore } from './history-store.js';
import type { ReplayOrder } from './replay-order.js';
import type { StepScope } from './step-scope.js';
import type { WriteQueue } from './write-queue.js';

/** How a worker runs its handlers. */
export interface ReplayOptions {
  /** True for `queue.workflow()`, which retries steps and requires an exact replay. */
  readonly isWorkflow: boolean;
  /** True if the handler may sleep, wait for signals, call children and open branches. */
  readonly mayWait: boolean;
  /** True if the handler followed today's rules of cancellation in earlier releases too (history-origin.ts). */
  readonly wasStructured: boolean;
  readonly alwaysReplay: boolean;
  readonly decoder: ErrorDecoder;
}

/** What an execution needs from the run that it belongs to (handler-run.ts). */
export interface ExecutionHost {
  readonly options: ReplayOptions;
  /** The latest dispatch of the job. It has ended while the job is suspended. */
  readonly dispatch: Dispatch;
  /** The time until the attempt times out, or infinity. */
  readonly timeLeftMs: number;
  /** True if the worker is closing, so that no further step should start. */
  shouldHandOver(longestStepMs: number): boolean;
  /** The handler has continued by itself while the job is suspended. */
  requestResume(): void;
  /** `drained`: the handler has ended, and everything is stored. `replay`: the handler has to start again. */
  onEnd(how: 'drained' | 'suspended' | 'handed-over' | 'replay'): void;
  /** Fails the job without further attempts. */
  failJob(error: KvdError): void;
  /** Leaves the job to a worker with other code, because this handler cannot replay it (rule H14). */
  postpone(reason: KvdError): void;
  /** Fails this attempt, even if the handler catches the error. */
  failAttempt(error: unknown): void;
}

export interface CancelRequest {
  /** Set once the job has been asked to cancel. */
  error: KvdError | undefined;
  /** The number of the outcome with which the handler received the error, or infinity. */
  raisedAt: number;
}

/** What the other parts need of the handler's branches and cancellations (structured/structured-flow.ts). */
export interface ControlFlow {
  readonly cancelRequest: CancelRequest;
  readonly cancellations: { recordInterrupted(): void };
  readonly hasWork: boolean;
  hasLost(call: Call): boolean;
  onCancelRequest(): void;
  takeTurn(): boolean;
  needsRecheck(): boolean;
}

export interface CallContext {
  readonly options: ReplayOptions;
  readonly host: ExecutionHost;
  readonly flow: ControlFlow;
  readonly compensations: Compensations;
  readonly scope: StepScope;
  readonly order: ReplayOrder;
  readonly writes: WriteQueue;
  readonly store: HistoryStore;
  /** See history-origin.ts. */
  readonly origin: {
    readonly mayBeUnstructured: boolean;
    onLoaded(history: StoredHistory): void;
    onMatched(call: Call): void;
    onCanceled(call: Call, isNew: boolean): void;
    onFinishCanceled(): void;
  };
  /** The job and its current claim. */
  readonly target: Omit<WaitTarget, 'name'>;
  /** True if an earlier run may have been interrupted in the middle of a step. */
  readonly wasInterrupted: boolean;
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
  /** Warns of something that has happened in the job, once for each worker and `subject`. */
  warnOnce(subject: string, what: string, advice: string): void;
  /** The handler has made a call that it may not make. Fails the job, or postpones it if an earlier run was allowed to. */
  forbid(error: KvdError): void;
}
