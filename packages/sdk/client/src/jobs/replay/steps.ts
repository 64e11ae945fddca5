/**
 * Durable steps and transactions. A call that the history has is replayed. Any other runs, and its result or its error is
 * stored before the handler receives it.
 */
import { createHash } from 'node:crypto';
import {
  APPLIED_RETRY,
  type CallEvent,
  callEventOf,
  currentInstrumentation,
  ERRORS_SUFFIX,
  KvdError,
  NESTED_STEP_SEPARATOR,
  REPETITIONS_STEP,
  repetitionsOf,
  repetitionsRecord,
  type StepRecord,
  type StoredStep,
  type TxnOperation,
  withCause,
  withJobIdentities,
  writeJson,
} from '@kvd/store-protocol';
import { performance } from '@kvd/socket';
import { badRequest } from '../../checks.js';
import { op } from '../../txn.js';
import { StepsWithoutEvents, resultRecords } from './steps-without-events.js';
import { idempotencyKeyOf } from '../idempotency-key.js';
import { isPermanent } from '../permanent-error.js';
import { canceledError, FINISH_STEP, isRefusal, quoted, refusalError, changedHandlerError } from './call.js';
import type { CallContext } from './context.js';
import { deferred } from './deferred.js';
import { encodeError } from './error-codec.js';
import { tooManySteps } from './history-store.js';
import type { Outcome } from './replay-order.js';
import { AttemptContext, backoffAfter, StepAttempt, type StepOptions } from './step-options.js';
import { StepCall, type StepRequest } from './step-call.js';
import type { StepScope } from './step-scope.js';
import { tracedWrite } from './traced-write.js';
import { ignoreIfUnhandled } from './unhandled.js';
import type { Write } from './write-queue.js';

/** An upper bound for an error, the event and the framing of a record. */
const RECORD_OVERHEAD_BYTES = 1_024;
const BACKOFF_NAME_MAX = 100;

export class Steps {
  /** The calls that have not settled. */
  readonly outstanding = new Set<StepCall>();
  /** The calls whose next attempt is due. */
  readonly due: StepCall[] = [];
  /** The longest time that a step has taken in this process. */
  longestMs = 0;
  /** The functions that are running, also those of nested steps. */
  private readonly running = new Map<StepAttempt, StepCall | undefined>();
  private readonly backingOff = new Map<string, StepCall>();
  /** The waits that delay an attempt, and have not ended. */
  readonly pendingBackoffs = new Set<string>();
  /** The calls that a cancellation has ended, with their errors, until those are stored. */
  readonly interrupted = new Map<StepCall, KvdError>();
  private readonly stored = new Map<string, { readonly step: StoredStep; readonly outcome: Outcome }>();
  private readonly lastAttempts = new Map<string, CallEvent>();
  private readonly released: StepsWithoutEvents;
  private readonly releasedOutcomes = new Map<string, Outcome>();
  private readonly nestedWaiters = new Set<(reason: unknown) => void>();
  /** In work(), the latest call with each name. */
  private readonly lastByName = new Map<string, StepCall>();
  /** How often a retry has given each call a new idempotency key. */
  repetitions: ReadonlyMap<string, number> = new Map();
  /** The calls that were running when the job was released. */
  cutOff: ReadonlySet<string> = new Set();
  /** True once the handler has got further than any interrupted attempt. */
  private isPastInterruption = false;
  private closeReason: unknown;
  private runningAtClose: ReadonlySet<StepCall | undefined> | undefined;

  constructor(private readonly context: CallContext) {
    this.released = new StepsWithoutEvents(context.options.decoder);
  }

  /** True if the history has an outcome whose call the handler has not made. */
  get hasUnclaimed(): boolean {
    return this.stored.size > 0;
  }

  get isRunning(): boolean {
    return this.running.size > 0;
  }

  /** True if the function of a step that is not nested is running. */
  get hasRunningCall(): boolean {
    return [...this.running.values()].some((call) => call !== undefined);
  }

  /** True if a step that is due races one that is running, and could interrupt it. */
  get hasDueRival(): boolean {
    for (const call of this.running.values())
      if (
        call?.isCancelable &&
        call.isInterruptible &&
        call.cancellation === undefined &&
        this.due.some(({ scope }) => call.scope?.canLoseTo?.(scope))
      )
        return true;
    return false;
  }

  get isBackingOff(): boolean {
    return this.backingOff.size > 0;
  }

  /** Adds a stored step to the replay. Returns true if it is an outcome or an attempt of a call that the handler made itself. */
  load(step: StoredStep, isRequired: boolean): boolean {
    const { order } = this.context;
    const event = callEventOf(step);
    if (step.event?.type === 'retry') return false;
    if (event?.backoff !== undefined) {
      this.lastAttempts.set(event.call, event);
      return true;
    }
    if (event !== undefined) {
      if (!this.stored.has(event.call))
        this.stored.set(event.call, { step, outcome: order.append(event.call, 'step', isRequired) });
      return true;
    }
    this.released.add(step, step.key === null);
    const isResult = !/#(errors|rethrown)$/.test(step.name);
    if (isResult) this.releasedOutcomes.set(step.name, order.append(step.name, 'step', false));
    return isResult && !step.name.includes(NESTED_STEP_SEPARATOR);
  }

  /**
   * Rule H15: in work(), a name is used once in an attempt, unless the code that catches a step's error calls it again at once.
   * Why: plain code can make the calls of the next attempt in another order, and each would receive the result of another.
   */
  begin(name: string, request: StepRequest): StepCall {
    const { context } = this;
    const call = new StepCall(context.identify(name), request);
    if (!context.options.mayWait && name !== FINISH_STEP) {
      const earlier = this.lastByName.get(name);
      const isRetry =
        earlier?.failure !== undefined && earlier.settledAt === context.clock && context.isReacting;
      if (earlier !== undefined && !isRetry) context.forbid(repeatedNameError(name));
      this.lastByName.set(name, call);
      if (this.closeReason !== undefined) call.reject(ignoreIfUnhandled(this.closeReason));
    }
    this.outstanding.add(call);
    return call;
  }

  /** Finds the call's outcome in the history, or else prepares it to run. */
  match(call: StepCall): void {
    const { compensations } = this.context;
    compensations.resolve(call);
    call.isReplayed = this.replay(call) || this.replayReleased(call);
    const { attempt = 0, backoff = '', isLast, error } = this.lastAttempts.get(call.id) ?? {};
    this.lastAttempts.delete(call.id);
    if (call.isReplayed) return;
    call.isReplayed = attempt > 0;
    call.attempt = attempt + 1;
    call.backoff = backoff;
    if (isLast) call.lastFailure = { error: this.context.options.decoder.decode(error) };
    call.mayHaveRun = !this.pendingBackoffs.has(backoff) && this.mayHaveRun(call);
    if (call.request.type === 'transaction') this.transact(call, call.request.operations);
    else if (this.pendingBackoffs.has(backoff)) this.backingOff.set(backoff, call);
    else compensations.beginAfter(call.mustWait.bind(call), () => this.due.push(call));
  }

  private mayHaveRun({ id, hasNewId }: StepCall): boolean {
    if (this.context.compensations.undone.has(id)) return false;
    return this.context.options.isWorkflow && (this.cutOff.has(id) || (this.mayFollowLostStep && !hasNewId));
  }

  /** True if an attempt of the job may have been cut off in a step that has left no record. */
  get mayFollowLostStep(): boolean {
    return this.context.wasInterrupted && !this.isPastInterruption;
  }

  /** The attempts that were interrupted are known to have left no step unfinished. */
  forgetInterruption(): void {
    this.isPastInterruption = true;
    for (const call of this.due) call.mayHaveRun &&= this.mayHaveRun(call);
  }

  private replay(call: StepCall): boolean {
    const { step, outcome } = this.stored.get(call.id) ?? {};
    if (step === undefined || outcome === undefined) return false;
    const { error, type } = step.event as CallEvent;
    if (type !== call.type && this.context.options.isWorkflow)
      this.context.host.postpone(
        changedHandlerError(`${quoted(call.id)} was a ${type}, and is now a ${call.type}`),
      );
    if (error !== undefined) call.failure = { error: this.context.options.decoder.decode(error) };
    call.recordId = call.id;
    this.stored.delete(call.id);
    this.offer(call, outcome, step.result);
    return true;
  }

  private replayReleased(call: StepCall): boolean {
    const { scope, order } = this.context;
    const { storedId } = call;
    const result = this.released.resultOf(storedId);
    call.failure = this.released.errorOf(storedId, scope.errorsOf(storedId).length);
    if (call.failure === undefined && result === undefined) return false;
    // Without its errors, a stored result would go to another call.
    call.recordId = result === undefined ? storedId + ERRORS_SUFFIX : undefined;
    const outcome = call.failure === undefined ? this.releasedOutcomes.get(storedId) : undefined;
    this.offer(call, outcome ?? order.unordered(call.id), result ?? 'null');
    return true;
  }

  /** True if an earlier run has stored an outcome or an attempt for a call that has not been matched with the history yet. */
  isStored({ id }: StepCall): boolean {
    return this.stored.has(id) || this.lastAttempts.has(id);
  }

  /** True if an earlier run has stored a failed attempt of a call that has no outcome, and that the handler has not made yet. */
  get hasUnclaimedAttempt(): boolean {
    return [...this.lastAttempts.keys()].some((id) => !this.stored.has(id));
  }

  private offer(call: StepCall, outcome: Outcome, result: string): void {
    const receive = (): void => {
      this.outstanding.delete(call);
      if (call.failure !== undefined) {
        this.context.scope.recordError(call.name, call.storedId, call.failure.error);
      }
      this.context.settle(call, call.type === 'step' ? JSON.parse(result) : undefined);
    };
    this.context.order.offer(outcome, { call, isWanted: () => true, receive });
  }

  /** Returns false if the wait is not the backoff of a step. */
  onWaitEnded(name: string): boolean {
    const call = this.backingOff.get(name);
    if (call !== undefined) this.due.push(call);
    this.backingOff.delete(name);
    return this.pendingBackoffs.delete(name);
  }

  /** The outcome of a step that has begun counts even if it is interrupted, so that the handler knows what to compensate. */
  cancel(call: StepCall, error: KvdError): void {
    call.cancellation = error;
    call.withholdsId = !call.isReplayed && !call.mayHaveRun;
    if (!call.isInterruptible) return;
    call.running?.abort(error);
    if (this.backingOff.delete(call.backoff)) this.due.push(call);
  }

  /** The transactions that have not been sent. */
  get unsent(): StepCall[] {
    return this.context.writes.newCalls.filter((call) => call instanceof StepCall);
  }

  /** These errors start the compensation, so they are stored after the outcomes of the other canceled steps (rule H4). */
  recordInterrupted(calls: Iterable<StepCall>): void {
    for (const call of calls) {
      call.withholdsId = false;
      this.recordFailure(call, this.interrupted.get(call));
      this.interrupted.delete(call);
    }
  }

  startAll(): void {
    for (const call of this.due.splice(0)) {
      const { request, mayHaveRun, cancellation, lastFailure } = call;
      call.mayHaveRun = false;
      const goesOn = mayHaveRun || (call.attempt > 1 && !call.isInterruptible);
      if (cancellation !== undefined && lastFailure !== undefined)
        this.interrupted.set(call, canceledBy(cancellation, lastFailure.error));
      else if (cancellation !== undefined && !goesOn) this.interrupted.set(call, cancellation);
      else if (this.context.store.isFull) this.failAsUnstorable(call.id, tooManySteps());
      else if (request.type === 'step' && this.closeReason === undefined)
        void call.asyncContext.runInAsyncScope(() => this.run(call, request));
    }
  }

  private async run(call: StepCall, request: StepRequest & { type: 'step' }): Promise<void> {
    const { options, scope } = this.context;
    // In work(), the next call after an error counts as its retry, and continues with its nested steps.
    const scopeId = options.isWorkflow ? call.id : call.storedId;
    const startMs = performance.now();
    let returned: unknown;
    call.hasBegun = true;
    try {
      returned = await this.runFunction(scope, call, scopeId, request, call);
    } catch (error) {
      return this.onAttemptFailed(call, request.options, error);
    } finally {
      this.longestMs = Math.max(this.longestMs, performance.now() - startMs);
      if (this.closeReason !== undefined) call.reject(ignoreIfUnhandled(this.closeReason));
      this.context.schedule();
    }
    const result = this.resultJson(call.id, returned);
    if (result !== undefined) this.context.writes.add(this.successWrite(call, result));
  }

  /** `scopeId` is the prefix of the ids of nested steps. */
  private async runFunction(
    scope: StepScope,
    { name, id }: Pick<StepCall, 'name' | 'id'>,
    scopeId: string,
    { task, options }: StepRequest & { type: 'step' },
    call?: StepCall,
  ): Promise<unknown> {
    const { compensations, host } = this.context;
    const number = call && host.options.isWorkflow ? call.attempt : host.dispatch.assigned.attempt;
    const attempt = new StepAttempt();
    const argument = new AttemptContext(number, attempt, () => this.idempotencyKeyOf(id));
    this.running.set(attempt, call);
    if (scope.attempt !== undefined && options.cancelable !== false)
      (scope.attempt.nested ??= new Set()).add(attempt);
    if (call !== undefined) call.running = attempt;
    const run = (): Promise<unknown> => {
      const running = scope.runInside(scopeId, attempt, () => task(argument));
      if (options.timeoutMs !== undefined || call === undefined) compensations.track(id, running);
      return attempt.within(id, options.timeoutMs, running);
    };
    try {
      if (call?.undoes !== undefined) {
        call.statement = await compensations.statementOf(call);
        if (this.closeReason !== undefined) throw this.closeReason as Error;
      }
      const result = currentInstrumentation()?.traceStep(name, number, run) ?? run();
      // An interrupted step runs again after the loss of a worker, and may end only when its signal fires.
      if (call?.interruption !== undefined) attempt.abort(call.interruption);
      return await result;
    } finally {
      this.running.delete(attempt);
      scope.attempt?.nested?.delete(attempt);
      if (call !== undefined) call.running = undefined;
    }
  }

  private idempotencyKeyOf(id: string): string {
    const repetitions = repetitionsOf(this.repetitions, id);
    return idempotencyKeyOf(this.context.target, this.context.host.dispatch.record, id, repetitions);
  }

  private identified(id: string, operations: readonly TxnOperation[]): readonly TxnOperation[] {
    return withJobIdentities(operations, () => this.idempotencyKeyOf(id));
  }

  /** Returns undefined if the job has ended, or fails because the result is not JSON. */
  private resultJson(id: string, returned: unknown): string | undefined {
    try {
      return this.closeReason === undefined ? writeJson(returned ?? null, 'result') : undefined;
    } catch (error) {
      return this.failAsUnstorable(id, error);
    }
  }

  private eventOf({ type, id, attempt, statement }: StepCall): CallEvent {
    const { store, origin, compensations } = this.context;
    const structured = origin.mayBeUnstructured ? undefined : true;
    return {
      type,
      call: id,
      after: store.seenSequence,
      attempt: attempt > 1 ? attempt : undefined,
      structured,
      isRunning: (attempt > 1 && compensations.mayBeRunning(id)) || undefined,
      ...statement,
    };
  }

  private failureEventOf(call: StepCall, error: unknown): CallEvent {
    const isRunning = this.context.compensations.mayBeRunning(call.id) || undefined;
    return { ...this.eventOf(call), error, isRunning, hadNoEffect: call.hadNoEffect || undefined };
  }

  /** A workflow that makes progress has recovered from the loss of its earlier workers. */
  private operationsFor(records: readonly StepRecord[]): TxnOperation[] {
    const { store, options, wasInterrupted } = this.context;
    this.isPastInterruption = true;
    return store.operationsFor(records, options.isWorkflow && wasInterrupted);
  }

  private successWrite(call: StepCall, result: string, operations: readonly TxnOperation[] = []): Write {
    const { order } = this.context;
    return {
      bytes: result.length + call.storedId.length + RECORD_OVERHEAD_BYTES,
      operations: () => {
        const records = [{ name: call.storedId, result, event: this.eventOf(call) }];
        return [...this.operationsFor(records), ...operations];
      },
      onCommitted: () => {
        call.recordId = call.id;
        this.offer(call, order.append(call.id, 'step', true), result);
      },
      onFailed: (error) =>
        isRefusal(error) ? this.failAsUnstorable(call.id, error) : this.context.host.failAttempt(error),
    };
  }

  private transact(call: StepCall, operations: readonly TxnOperation[]): void {
    const write: Write = {
      ...this.successWrite(call, 'null', this.identified(call.id, operations)),
      ...this.asTransaction(call.id, (error) => this.recordFailure(call, error)),
      isEffect: true,
      newCall: () => call,
    };
    this.context.writes.add(tracedWrite(write, call.asyncContext));
  }

  /** `onError` receives the errors that the stored data has caused. */
  private asTransaction(
    id: string,
    onError: (error: unknown) => void,
  ): Pick<Write, 'isolation' | 'onFailed'> {
    const { context } = this;
    const onFailed = (error: unknown): void => {
      if (isRefusal(error))
        context.host.failJob(
          refusalError(`transaction ${quoted(id)} was refused, so the job is not retried`, error),
        );
      // Only the next attempt can tell whether the step is stored.
      else if (error instanceof KvdError && error.outcome === 'unknown') context.host.failAttempt(error);
      else onError(error);
    };
    return { isolation: 'once', onFailed };
  }

  private onAttemptFailed(call: StepCall, options: StepOptions, error: unknown): void {
    const { context } = this;
    const mayRetry = context.options.isWorkflow && !isPermanent(error);
    const delayMs = mayRetry ? backoffAfter(call.attempt, options, context.host.dispatch.record) : null;
    const { cancellation } = call;
    if (delayMs !== null && call.interruption === undefined) this.recordAttempt(call, error, delayMs);
    else if (cancellation === undefined) this.recordFailure(call, error);
    // The job may be suspended for the backoff of another step before this error is stored (rule H4).
    else if (context.options.isWorkflow && !call.isInterruptible && this.outstanding.size > 1)
      this.recordAttempt(call, error, null);
    else this.interrupted.set(call, canceledBy(cancellation, error));
  }

  private recordFailure(call: StepCall, thrown: unknown): void {
    const { options, order, writes } = this.context;
    if (this.closeReason !== undefined) return;
    const error = encodeError(thrown);
    writes.add({
      bytes: JSON.stringify(error).length + RECORD_OVERHEAD_BYTES,
      operations: () => {
        const event = { ...this.failureEventOf(call, error), lost: call.loss && (true as const) };
        const record = { name: call.storedId + ERRORS_SUFFIX, result: 'null', event };
        return [...this.operationsFor([record]), ...this.backoffWithdrawal(call)];
      },
      onCommitted: () => {
        // A workflow sees at once what a replay will see.
        call.failure = { error: options.isWorkflow ? options.decoder.decode(error) : thrown };
        call.recordId = call.id;
        this.offer(call, order.append(call.id, 'step', true), 'null');
      },
      onFailed: () => this.context.host.failAttempt(thrown),
    });
  }

  /** The job outlives a canceled branch, whose backoff would resume it for nothing, and use up a `queue.runNow()`. */
  private backoffWithdrawal({ loss, backoff }: StepCall): TxnOperation[] {
    if (loss === undefined || !this.pendingBackoffs.has(backoff)) return [];
    return [
      {
        type: 'withdraw-wait',
        wait: { ...this.context.target, name: backoff },
        signal: null,
        reopens: false,
      },
    ];
  }

  /** Stores that an attempt has failed, together with the wait that delays the next one. Without `delayMs`, there is no next one. */
  private recordAttempt(call: StepCall, thrown: unknown, delayMs: number | null): void {
    if (this.closeReason !== undefined) return;
    const { context } = this;
    const error = encodeError(thrown);
    const backoff = delayMs ? backoffName(call) : '';
    const isLast = delayMs === null || undefined;
    const event = (): CallEvent => ({
      ...this.failureEventOf(call, error),
      attempt: call.attempt,
      backoff,
      isLast,
    });
    context.writes.add({
      bytes: JSON.stringify(error).length + RECORD_OVERHEAD_BYTES,
      operations: () => [
        ...this.operationsFor([{ name: `${call.id}#attempt`, result: 'null', event: event() }]),
        ...(delayMs ? [op.wait({ ...context.target, name: backoff }, { timeoutMs: delayMs })] : []),
      ],
      onCommitted: () => {
        if (isLast) call.lastFailure = { error: thrown };
        else call.attempt += 1;
        call.backoff = backoff;
        if (backoff !== '') this.pendingBackoffs.add(backoff);
        if (backoff === '' || call.interruption !== undefined) this.due.push(call);
        else this.backingOff.set(backoff, call);
      },
      onFailed: (refusal) =>
        isRefusal(refusal) ? this.failAsUnstorable(call.id, refusal) : context.host.failAttempt(refusal),
    });
  }

  /** A step inside another. A replay skips the outer function, so its outcome needs no place in the history. */
  async runNested(scope: StepScope, name: string, request: StepRequest): Promise<unknown> {
    const { id, storedId } = scope.allocate(name);
    const { context, released } = this;
    try {
      // A call that has thrown has freed its `storedId`.
      if (!context.options.mayWait && !scope.isFirstWithName(name, storedId)) {
        context.forbid(repeatedNameError(name));
        throw this.closeReason;
      }
      const failure = released.errorOf(storedId, scope.errorsOf(storedId).length);
      if (failure !== undefined) throw failure.error;
      let result = released.resultOf(storedId) ?? released.resultOfNested(name, context.scope.hasCall(name));
      if (result === undefined) {
        if (scope.attempt?.reason !== undefined) throw scope.attempt.reason as Error;
        result = this.resultJson(
          id,
          request.type === 'step'
            ? await this.runFunction(scope, { name, id }, storedId, request).catch((error: unknown) =>
                this.onNestedFailure(id, error),
              )
            : null,
        );
        if (result === undefined) throw this.closeReason;
        await this.storeNested(id, resultRecords(storedId, result, scope.errorsOf(storedId)), request);
      }
      return request.type === 'step' ? JSON.parse(result) : undefined;
    } catch (error) {
      scope.recordError(name, storedId, error);
      throw error;
    }
  }

  /** Rule J21. A nested step has no record of its error, but its effect may stand. */
  private onNestedFailure(id: string, error: unknown): never {
    const { compensations, store, writes } = this.context;
    if (this.closeReason === undefined && !compensations.standing.has(id) && !store.isFull)
      writes.add({
        bytes: [...compensations.standing.add(id)].join().length + RECORD_OVERHEAD_BYTES,
        operations: () => store.operationsFor([repetitionsRecord(compensations.standing)]),
        onCommitted: () => undefined,
        onFailed: (refusal) => this.context.host.failAttempt(refusal),
      });
    this.context.schedule();
    throw error;
  }

  private storeNested(id: string, records: readonly StepRecord[], request: StepRequest): Promise<void> {
    const { context } = this;
    const { promise, resolve, reject } = deferred<void>();
    this.nestedWaiters.add(reject);
    context.writes.add({
      bytes: records.reduce((sum, { result }) => sum + result.length, RECORD_OVERHEAD_BYTES),
      operations: () => [
        ...this.operationsFor(records),
        ...(request.type === 'step' ? [] : this.identified(id, request.operations)),
      ],
      onCommitted: () => {
        for (const record of records) this.released.add(record);
        resolve();
      },
      onFailed: (error) =>
        isRefusal(error) ? this.failAsUnstorable(id, error) : context.host.failAttempt(error),
      ...(request.type === 'transaction' && this.asTransaction(id, reject)),
    });
    context.schedule();
    return promise.finally(() => this.nestedWaiters.delete(reject));
  }

  /**
   * Rule H4. A release counts no attempt, so it has to record which steps it cuts off. An entry among the repetitions says that a
   * step may have run, and the count 0 keeps its idempotency key. A step that postpones itself, from `caller`, is not cut off.
   */
  releaseOperations(caller?: StepScope): TxnOperation[] {
    const { store, options } = this.context;
    const running = [...(this.runningAtClose ?? this.running.values())];
    const ids = running.flatMap((call) => call?.id ?? []).filter((id) => !caller?.isInside(id));
    if (!options.isWorkflow || store.isFull || ids.every((id) => this.cutOff.has(id))) return [];
    const result = JSON.stringify(Object.fromEntries(ids.map((id) => [id, 0])));
    return store.operationsFor([{ name: REPETITIONS_STEP, result, event: APPLIED_RETRY }]);
  }

  /** Another attempt would only repeat the side effects of the step, and fail in the same way. */
  private failAsUnstorable(id: string, cause: unknown): undefined {
    this.context.host.failJob(
      refusalError(`the result of step ${quoted(id)} cannot be stored, so the job is not retried`, cause),
    );
    return undefined;
  }

  /**
   * No further outcome is stored. Each call rejects, so that a limiter around it gets its slot back, but not before its
   * function has ended.
   */
  close(reason: unknown): void {
    this.closeReason = reason;
    for (const reject of this.nestedWaiters) reject(reason);
    const stillRunning = new Set(this.running.values());
    this.runningAtClose = stillRunning;
    for (const call of this.outstanding) if (!stillRunning.has(call)) call.reject(ignoreIfUnhandled(reason));
    for (const attempt of this.running.keys()) attempt.abort(reason);
  }
}

function repeatedNameError(name: string): KvdError {
  return badRequest(
    `the step ${quoted(name)} was called twice in one attempt of queue.work(), so a retry could give each call the result of the other. ` +
      'Give each call a name of its own, such as one with the id of its item, or use queue.workflow()',
  );
}

function canceledBy(cancellation: KvdError, error: unknown): KvdError {
  if (error === cancellation) return cancellation;
  return withCause(canceledError(cancellation.message), error);
}

/** The name of a step can be any text, unlike that of a wait. */
function backoffName({ id, attempt }: StepCall): string {
  const isUsable = id.length <= BACKOFF_NAME_MAX && id.isWellFormed() && !/\p{Cc}/u.test(id);
  return `${isUsable ? id : createHash('sha256').update(id).digest('hex')}#backoff${attempt}`;
}
