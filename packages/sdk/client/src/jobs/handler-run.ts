/**
 * One call of a job's handler, from its start until it ends or the worker gives it up. While the job is suspended, the run
 * stays in the worker's cache, and the next dispatch continues it. A `Job` is the handler's view of its run.
 *
 * Rule: the waits of a run that has been given up never settle. Its steps reject, a little later each time.
 * Why: a rejected wait would run `catch` blocks although nothing has failed. A step may be inside a limiter that other jobs
 *   share, so it has to settle. The delay keeps a loop that catches every error from spinning.
 */
import {
  currentInstrumentation,
  errorMessage,
  type HandlerSpans,
  JOB_STEPS_MAX,
  KvdError,
  parseTraceContext,
  type TxnOperation,
  withCause,
} from '@kvd/store-protocol';
import { clearTimeout, performance, setTimeout } from '@kvd/socket';
import type { TaskRunner } from '../awaiters.js';
import { TIMER_MS_MAX } from '../timeouts.js';
import { attemptTimeoutError, type Dispatch, type DispatchListener, jobLostError } from './dispatch.js';
import { isPermanent } from './permanent-error.js';
import {
  cancelRequestError,
  type Failure,
  type JobScope,
  replayError,
  type ScopeTask,
} from './replay/call.js';
import type { ExecutionHost, ReplayOptions } from './replay/context.js';
import { encodeError } from './replay/error-codec.js';
import { type AttemptRecord, Execution, NO_RECORD } from './replay/execution.js';
import { ignoreIfUnhandled } from './replay/unhandled.js';

/** How a dispatch ends for the handler. `replay`: another run must start from the beginning, under the same dispatch. */
export type RunEnd =
  | { readonly type: 'returned'; readonly value: unknown }
  | {
      readonly type: 'failed';
      readonly error: unknown;
      readonly isPermanent: boolean;
      readonly record: AttemptRecord;
      /** What the job stores of the error, if that is less than all of it. */
      readonly storedError?: unknown;
    }
  | { readonly type: 'postponed'; readonly reason: KvdError }
  | { readonly type: 'suspended' | 'handed-over' | 'replay' };

type Settlement = { readonly how: 'returned' | 'threw'; readonly value: unknown };

/** What the calls get that a handler has left behind. All jobs share it, because an error is slow to create. */
const HANDLER_ENDED = new KvdError('KVD_LOCK_LOST', "the job's handler has ended", 'not-done');
/** After this many rejections, the delay of the next one grows by 1 ms. */
const REJECTIONS_PER_MS = 100;

export class HandlerRun implements ExecutionHost, DispatchListener {
  /** Set once the worker has given the run up. `isStopped`: its job was lost, canceled or timed out, or cannot go on. */
  abandonment: { readonly reason: unknown; readonly isStopped: boolean } | undefined;
  private controller: AbortController | undefined;
  /** Set if a final request to cancel has arrived before the handler has made any call. */
  private cancellation: KvdError | undefined;
  private current: Execution | undefined;
  private settlement: Settlement | undefined;
  private endDispatch: ((end: RunEnd) => void) | undefined;
  private hasRequestedResume = false;
  private hasScopes = false;
  private rejections = 0;
  private spans: HandlerSpans | undefined;
  private timeoutAtMs = Infinity;

  constructor(
    public dispatch: Dispatch,
    readonly options: ReplayOptions,
    readonly shouldHandOver: (longestStepMs: number) => boolean,
    /**
     * Runs the handler in a named function. `worker.close()` looks for that name in the async stack trace, to avoid waiting
     * for a handler that is itself awaiting close() (awaiters.ts). Null once the worker's task has ended.
     */
    public runner: TaskRunner | null,
  ) {
    dispatch.listener = this;
  }

  /** Created on demand, because that is slow. */
  get signal(): AbortSignal {
    this.controller ??= new AbortController();
    const { abandonment, cancellation } = this;
    if (cancellation !== undefined) this.controller.abort(cancellation);
    if (abandonment !== undefined && (abandonment.isStopped || this.settlement === undefined))
      this.controller.abort(abandonment.reason);
    return this.controller.signal;
  }

  /** In work(), it is created by the first step or progress report. */
  get execution(): Execution {
    this.current ??= new Execution(this);
    return this.current;
  }

  /** True if the handler has completed or released its job. */
  get hasEndedItself(): boolean {
    return this.dispatch.isEnded && !this.dispatch.isSuspended && this.abandonment === undefined;
  }

  get timeLeftMs(): number {
    return Math.max(0, this.timeoutAtMs - performance.now());
  }

  get isInsideStep(): boolean {
    return this.current?.isInsideStep === true;
  }

  /** A step that is still running may make nested calls after the handler has ended. */
  get acceptsCalls(): boolean {
    return this.abandonment === undefined && (this.settlement === undefined || this.isInsideStep);
  }

  start(handler: () => unknown): Promise<RunEnd> {
    const end = this.untilEnd();
    const { reference, record } = this.dispatch;
    this.spans = currentInstrumentation()?.traceHandler({
      queue: reference.queue,
      id: reference.id,
      context: parseTraceContext(record.traceparent, record.tracestate),
    });
    this.interruptIfCanceled();
    // A workflow is compared with its history even if it makes no call.
    if (this.options.isWorkflow) void this.execution;
    this.inSpanUntil(end, () => (this.runner as TaskRunner).run(handler)).then(
      (value) => this.onSettled({ how: 'returned', value }),
      (value: unknown) => this.onSettled({ how: 'threw', value }),
    );
    return end;
  }

  resume(dispatch: Dispatch): Promise<RunEnd> {
    this.dispatch = dispatch;
    this.hasRequestedResume = false;
    dispatch.listener = this;
    const end = this.untilEnd();
    this.inSpanUntil(end, () => this.execution.schedule());
    return end;
  }

  /** An attempt that close() interrupts has not failed. */
  private inSpanUntil<T>(end: Promise<RunEnd>, work: () => T): T {
    const { spans } = this;
    if (spans === undefined) return work();
    const isInterrupted = (error: unknown): boolean =>
      this.abandonment?.isStopped === true && error instanceof KvdError && error.code === 'KVD_CLOSED';
    void end.then((how) => spans.end(how.type === 'failed' && !isInterrupted(how.error) ? how : undefined));
    return spans.start(this.dispatch.assigned.attempt, work);
  }

  private untilEnd(): Promise<RunEnd> {
    const { timeLeftMs, record } = this.dispatch;
    const end = new Promise<RunEnd>((resolve) => {
      this.endDispatch = resolve;
    });
    this.timeoutAtMs = performance.now() + (timeLeftMs ?? Infinity);
    if (timeLeftMs === undefined) return end;
    // The cluster times the attempt too. This timer stops the handler on time, and also without a connection.
    const timer = setTimeout(
      () => this.failAttempt(attemptTimeoutError(record)),
      Math.min(timeLeftMs, TIMER_MS_MAX),
    );
    return end.finally(() => clearTimeout(timer));
  }

  private onSettled(settlement: Settlement): void {
    if (this.abandonment !== undefined)
      return settlement.how === 'returned' ? this.onLateActivity() : undefined;
    const proceed = (failure?: Failure): void =>
      this.endHandler(failure === undefined ? settlement : { how: 'threw', value: failure.error });
    if (this.hasEndedItself || !this.current?.flow.defersEnd(settlement, proceed)) proceed();
  }

  private endHandler(settlement: Settlement): void {
    this.settlement = settlement;
    if (this.current === undefined || this.hasEndedItself) this.conclude(settlement);
    else this.current.turns.onHandlerEnd(settlement.how);
  }

  private conclude({ how, value }: Settlement): void {
    const execution = this.dispatch.isEnded ? undefined : this.current;
    const mismatch = execution?.check.omittedCall();
    if (mismatch !== undefined) {
      if (how === 'returned') return this.postpone(mismatch);
      return this.postpone(
        withCause(new KvdError(mismatch.code, `${mismatch.message} (${errorMessage(value)})`), value),
      );
    }
    // Rule R2: a cancellation has replaced a failure, and the handler has not come to the steps that may have compensated for that.
    if (how === 'returned' && execution?.turns.feed.request !== undefined && execution.hasPassedOverOutcomes)
      return this.conclude({ how: 'threw', value: cancelRequestError(this.dispatch.reference.id) });
    if (how === 'returned') {
      const { context, reference, isCancelRequested } = this.dispatch;
      if (isCancelRequested && !this.current?.isCanceled)
        context.warnOnce(
          'cancellation',
          `job '${reference.id}' of queue '${reference.queue}' completes, although it was asked to cancel`,
          'it has made no further call that can be canceled',
        );
      return this.giveUp({ type: 'returned', value });
    }
    const permanent = this.options.isWorkflow || this.isPermanentFailure(value);
    const record = execution?.endAttempt(value, permanent || this.dispatch.isLastAttempt) ?? NO_RECORD;
    // In work(), a step rejects with the very error that it has thrown, whose other fields are not to be stored.
    const isOfStep =
      !this.options.isWorkflow && execution?.calls.calls.some(({ failure }) => failure?.error === value);
    const storedError = isOfStep ? this.options.decoder.decode(encodeError(value)) : undefined;
    this.giveUp({ type: 'failed', error: value, isPermanent: permanent, record, storedError });
  }

  onEnd(how: 'drained' | 'suspended' | 'handed-over' | 'replay'): void {
    if (how === 'drained') return this.conclude(this.settlement as Settlement);
    if (how !== 'suspended') return this.giveUp({ type: how });
    this.endDispatch?.({ type: how });
  }

  private get isLive(): boolean {
    return this.settlement === undefined && this.abandonment === undefined && !this.hasEndedItself;
  }

  /** Runs a function of the handler under the runner's name, whatever awaits it. */
  runNamed(task: () => unknown): Promise<unknown> {
    return this.runner?.run(task) ?? new Promise((resolve) => resolve(task()));
  }

  runNonCancelable(parent: JobScope | undefined, task: ScopeTask): Promise<unknown> {
    this.hasScopes = true;
    return this.isLive
      ? this.execution.useFlow().runNonCancelable(parent, task)
      : task({ parent, isNonCancelable: true });
  }

  /** Rule H14: a job that other code has taken past this point must not fail, or compensate, because this code is refused. */
  postponeIfPassed(refusal: KvdError): void {
    if (this.isLive && this.current?.patches.hasEarlierRunGoneOn) this.postpone(replayError(refusal.message));
  }

  /** @throws KvdError KVD_JOB_CANCELED: the scope is a canceled branch */
  checkMayEnd(scope: JobScope | undefined): void {
    if (scope !== undefined && this.isLive) this.current?.flow.checkMayEnd(scope);
  }

  /** Rule R1: after a cancellation, `job.finish()` commits nothing outside of `job.nonCancelable()`. */
  private checkMayFinish(scope: JobScope | undefined): void {
    if (!this.isLive) return;
    if (this.current !== undefined) this.current.flow.checkMayEnd(scope);
    else if (this.dispatch.isCancelRequested) throw cancelRequestError(this.dispatch.reference.id);
  }

  /** Calls `finish` once no other branch is compensating (rule H9). */
  afterCompensations<T>(scope: JobScope | undefined, finish: () => Promise<T>): Promise<T> {
    this.checkMayFinish(scope);
    let proceed!: (failure?: Failure) => void;
    if (
      !this.isLive ||
      !this.current?.flow.defersEnd({ how: 'finish', scope }, (failure) => proceed(failure))
    )
      return finish();
    return new Promise<void>((resolve, reject) => {
      proceed = (failure) => (failure === undefined ? resolve() : reject(failure.error));
    }).then(() => {
      this.checkMayFinish(scope);
      return finish();
    });
  }

  /** Ends the job from within the handler, which may go on afterward. `end` receives what a release must commit with it. */
  async endItself<T>(
    how: 'finish' | 'complete' | 'leave',
    end: (dispatch: Dispatch, reopen: readonly TxnOperation[]) => Promise<T>,
    scope?: JobScope,
  ): Promise<T> {
    const execution = this.current;
    const caller = execution?.scope.current();
    const isCompletion = how !== 'leave';
    const action = async (): Promise<T> => {
      // The handler may have received a request to cancel while its writes were stored.
      if (how === 'finish') this.checkMayFinish(scope);
      const mismatch =
        isCompletion && this.abandonment === undefined ? execution?.check.omittedCall() : undefined;
      if (mismatch !== undefined) this.postpone(mismatch);
      // If a step or a wait could not be stored, the job must not complete without it.
      if (isCompletion && this.abandonment !== undefined && execution !== undefined)
        throw this.abandonment.reason;
      const result = await end(
        this.dispatch,
        isCompletion
          ? []
          : [
              ...(execution?.steps.releaseOperations(caller) ?? []),
              ...(execution?.endAttempt(undefined, false, scope).operations ?? []),
            ],
      );
      // The handler's pending waits will never end, so it must not keep its place.
      if (execution?.isWaiting || execution?.flow.hasDeferredEnd)
        this.endDispatch?.({ type: 'returned', value: undefined });
      execution?.close(jobLostError(this.dispatch.reference.id));
      return result;
    };
    return execution === undefined ? action() : execution.turns.whileIdle(isCompletion, action);
  }

  /** What has to be committed with a release of the job. */
  releaseOperations(): TxnOperation[] {
    return this.current?.steps.releaseOperations() ?? [];
  }

  /** Rule J12. Any other handler receives the cancellation from its calls, and may need `job.signal` for its compensation. */
  private interruptIfCanceled(): void {
    const { isCancelFinal, notes, reference } = this.dispatch;
    if (!isCancelFinal || this.options.isWorkflow || notes.hasHistory || this.current?.calls.calls.length)
      return;
    this.cancellation ??= cancelRequestError(reference.id);
    this.controller?.abort(this.cancellation);
  }

  /** Rule J12: a canceled job of work() starts no new attempt. */
  private isPermanentFailure(error: unknown): boolean {
    return (this.dispatch.isCancelRequested && !this.options.mayWait) || isPermanent(error);
  }

  onWaitsEnded(): void {
    this.interruptIfCanceled();
    this.current?.schedule();
  }

  onLost(reason: KvdError): void {
    this.failAttempt(reason);
  }

  requestResume(): void {
    const { dispatch } = this;
    if (!dispatch.isSuspended || this.hasRequestedResume) return;
    this.hasRequestedResume = true;
    // This fails only with the worker's session or its token.
    dispatch.requestResume().catch(() => undefined);
  }

  /** An evicted handler that goes on was not waiting for the cluster, unless its signal has woken it. */
  onLateActivity(): void {
    if (this.controller === undefined) this.requestResume();
  }

  failJob(error: KvdError): void {
    this.giveUp({ type: 'failed', error, isPermanent: true, record: NO_RECORD }, error);
  }

  postpone(reason: KvdError): void {
    if (!this.current?.check.hasJustThrown) return this.giveUp({ type: 'postponed', reason }, reason);
    // Rule R3: no retry would reach a postponed job, and the corrected code may never fit what the job did after its error.
    const advice =
      "If the job has compensated for its earlier error, retry it with 'from' set to the earliest step that it has undone";
    this.failJob(new KvdError(reason.code, `${reason.message}. ${advice}`));
  }

  failAttempt(error: unknown): void {
    this.giveUp(
      { type: 'failed', error, isPermanent: this.isPermanentFailure(error), record: NO_RECORD },
      error,
    );
  }

  /** Drops the run from memory. The job is suspended, or is another worker's by now. */
  evict(): void {
    this.giveUp({ type: 'suspended' });
  }

  /** `stopReason` is set if the handler is interrupted. */
  private giveUp(end: RunEnd, stopReason?: unknown): void {
    if (this.abandonment?.isStopped === true || (this.abandonment !== undefined && stopReason === undefined))
      return;
    if (stopReason !== undefined || this.current !== undefined) {
      const reason = stopReason ?? (this.settlement === undefined ? this.evictionError() : HANDLER_ENDED);
      this.abandonment = { reason, isStopped: stopReason !== undefined };
      // Such a call rejects now, or such a cleanup begins. What the handler does then is no reason to resume the job.
      const { steps, flow } = this.current ?? {};
      if (steps?.isBackingOff || flow?.hasDeferredEnd || flow?.hasDelayedCleanups)
        this.hasRequestedResume = true;
      this.current?.close(reason);
      if (this.controller !== undefined) void this.signal;
    }
    this.endDispatch?.(end);
  }

  private evictionError(): KvdError {
    const message = `the handler of job '${this.dispatch.reference.id}' was evicted from memory; the job continues by replay`;
    return new KvdError('KVD_CLOSED', message, 'not-done');
  }

  /** Resolves when the outcomes of the steps that have ended are stored. */
  async flush(): Promise<void> {
    await this.current?.turns.idle();
  }

  /** What a call gets when `acceptsCalls` is false. */
  refuseCall(isWait: boolean, error?: KvdError): Promise<never> {
    this.onLateActivity();
    const hasEnded = this.settlement !== undefined || this.hasEndedItself;
    if (hasEnded && (this.hasScopes || this.current?.isCanceled))
      this.current?.warnOnce(
        'call after the end',
        'a branch has made a call after the job had ended, so that call has not run',
        'if that branch compensates, await it before the handler ends',
      );
    this.rejections += 1;
    const { reason = error ?? jobLostError(this.dispatch.reference.id), isStopped = false } =
      this.abandonment ?? {};
    const rejection = new Promise<never>((_, reject) => {
      if (this.rejections > JOB_STEPS_MAX || (isWait && !isStopped)) return;
      setTimeout(
        () => reject(ignoreIfUnhandled(reason)),
        Math.floor(this.rejections / REJECTIONS_PER_MS),
      ).unref();
    });
    rejection.catch(() => undefined);
    return rejection;
  }
}
