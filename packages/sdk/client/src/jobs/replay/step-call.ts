/** A call of `job.step()` or `job.transact()` that a handler has made outside of any step. */
import { AsyncResource } from 'node:async_hooks';
import type { CallEvent, KvdError, TxnOperation } from '@kvd/store-protocol';
import { Call, type CallIdentity, type Failure } from './call.js';
import type { StepAttempt, StepOptions, StepTask } from './step-options.js';

export type StepRequest =
  | { readonly type: 'step'; readonly task: StepTask; readonly options: StepOptions }
  | { readonly type: 'transaction'; readonly operations: readonly TxnOperation[] };

/** What the event of a step with `undoes` says about other calls. */
export type Statement = Pick<CallEvent, 'undoes' | 'mayUndo' | 'hasUnknownName'>;

export class StepCall extends Call {
  readonly type: StepRequest['type'];
  /** Its function starts in a later turn, and must see the AsyncLocalStorage values of the call. */
  readonly asyncContext = new AsyncResource('KvdStep');
  /** The number of its current or next attempt. */
  attempt = 1;
  running: StepAttempt | undefined;
  /** The name of the wait that has followed its last failed attempt, or empty. */
  backoff = '';
  /** Set if its job or its branch was canceled during the call. */
  cancellation: KvdError | undefined;
  /** The error of its last attempt, if an earlier run has stored that, but not the outcome. */
  lastFailure: Failure | undefined;
  /** What a retry names in order to reopen it. Undefined if that is impossible, or it has no outcome yet. */
  recordId: string | undefined;
  /** True if an interrupted attempt of the job may have run it. A cancellation then lets it run again, so that its outcome is known. */
  mayHaveRun = false;
  /** True if it has had to wait while the worker looked for earlier events (rule R2). */
  wasHeldBack = false;
  /** True for a step with `cancelable: false` that was called while an unprotected effect was pending (rule H9). */
  isLate = false;
  /** True once this run has begun an attempt. */
  hasBegun = false;
  /** The calls that its `undoes` names, by their ids. Undefined if it has no such option. */
  targets: ReadonlyMap<string, Call> | undefined;
  /** Set if one of those names matches no call, or several. */
  hasUnknownName: true | undefined;
  /** As of the beginning of its latest attempt. */
  statement: Statement | undefined;

  constructor(
    identity: CallIdentity,
    readonly request: StepRequest,
  ) {
    super(identity);
    this.type = request.type;
  }

  override get isProtected(): boolean {
    return super.isProtected || (this.request.type === 'step' && this.request.options.cancelable === false);
  }

  get undoes(): readonly string[] | undefined {
    const names = this.request.type === 'step' ? this.request.options.undoes : undefined;
    return typeof names === 'string' ? [names] : names;
  }

  override get isCompensation(): boolean {
    return this.mayCompensate || this.undoes !== undefined;
  }

  /** True until the calls that it follows have ended. A step that is canceled has nothing to wait for. */
  mustWait(): boolean {
    if (this.isLate && this.scope?.hasPendingEffect) return true;
    return !this.cancellation && this.targets?.values().some((call) => !call.isSettled) === true;
  }

  /** With `interruptible`, the handler has said that the step has no effect. */
  get hadNoEffect(): boolean {
    return (
      this.cancellation !== undefined && (this.isInterruptible || (!this.hasBegun && this.attempt === 1))
    );
  }

  /** A transaction is never interrupted once it has been sent. */
  get isCancelable(): boolean {
    return this.type === 'step' && !this.isProtected;
  }

  /** Rule H19: a cancellation lets any other step that has begun run to its end, because it may already have had its effect. */
  get isInterruptible(): boolean {
    return this.request.type === 'step' && this.request.options.interruptible === true;
  }

  /** The cancellation that has ended its attempts, if any. */
  get interruption(): KvdError | undefined {
    return this.isInterruptible ? this.cancellation : undefined;
  }
}
