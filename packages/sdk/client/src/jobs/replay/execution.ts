/**
 * One run of a handler that has steps, waits or progress, from its beginning until it ends or is evicted. It may span many
 * dispatches of the job (docs/internals/WORKFLOWS.md, "Replay").
 *
 * This file takes the handler's calls, and connects the parts that deal with them. What happens next is decided in turns (turns.ts).
 */
import {
  APPLIED_RETRY,
  hasLostWorker,
  type KvdError,
  NO_CALLS,
  RETRY_STEP,
  type RetryEvent,
  type TxnOperation,
  type WaitTarget,
} from '@kvd/store-protocol';
import { nextTick, queueMicrotask } from '@kvd/socket';
import { Call, type CallIdentity, type JobScope, replayError, SKIPPED_STEP, THREW_STEP } from './call.js';
import { CallIds } from './call-ids.js';
import { CallLog } from './call-log.js';
import { Compensations } from './compensations.js';
import type { ExecutionHost, ReplayOptions } from './context.js';
import { withCauses } from './error-causes.js';
import { retryEventOf } from './failed-attempt.js';
import { HistoryOrigin } from './history-origin.js';
import { HistoryStore } from './history-store.js';
import { Patches } from './patches.js';
import { Progress } from './progress.js';
import { ReplayCheck } from './replay-check.js';
import { ReplayOrder } from './replay-order.js';
import { StepScope } from './step-scope.js';
import type { StepRequest } from './step-call.js';
import { Steps } from './steps.js';
import { StructuredFlow } from './structured/structured-flow.js';
import { type TurnContext, Turns } from './turns.js';
import { isCancellation } from './unhandled.js';
import { WaitCall } from './wait-call.js';
import type { WaitCallType, WaitOperation } from './wait-requests.js';
import { Waits } from './waits.js';
import { WriteQueue } from './write-queue.js';

const SKIPPED_NAMES_MAX = 500;

/** What is stored with the end of an attempt. */
export interface AttemptRecord {
  readonly operations: readonly TxnOperation[];
  /** True for a cancellation that is clean, provided that every call which has failed is undone (rule J21). */
  readonly isCanceled: boolean;
}

export const NO_RECORD: AttemptRecord = { operations: [], isCanceled: false };

export class Execution implements TurnContext {
  readonly scope = new StepScope();
  readonly order = new ReplayOrder();
  readonly writes = new WriteQueue();
  readonly ids = new CallIds();
  readonly store = new HistoryStore(() => this.host.dispatch, this.ids);
  readonly check: ReplayCheck;
  clock = 0;
  isReacting = false;
  /** True once the handler has made a call or reported progress. */
  isUsed = false;
  readonly steps: Steps;
  readonly waits: Waits;
  readonly flow: StructuredFlow;
  readonly progress = new Progress();
  readonly calls = new CallLog();
  readonly compensations: Compensations = new Compensations(this);
  readonly origin = new HistoryOrigin(this);
  readonly patches = new Patches(this);
  readonly turns: Turns;
  /** The error of a forbidden call that was made before the history was loaded. */
  forbiddenCall: KvdError | undefined;

  constructor(readonly host: ExecutionHost) {
    this.steps = new Steps(this);
    this.waits = new Waits(this);
    this.check = new ReplayCheck(this);
    this.turns = new Turns(this, host);
    this.flow = new StructuredFlow(this, this.turns);
  }

  get options(): ReplayOptions {
    return this.host.options;
  }

  get target(): Omit<WaitTarget, 'name'> {
    const { queue, id, claim } = this.host.dispatch.reference;
    return { queue, id, claim };
  }

  get wasInterrupted(): boolean {
    const { assigned } = this.host.dispatch;
    return assigned.attempt > 1 || hasLostWorker(assigned);
  }

  get isClosed(): boolean {
    return this.turns.phase === 'closed';
  }

  get isInsideStep(): boolean {
    return this.scope.current() !== this.scope;
  }

  /** True if the handler is waiting for something that only the cluster can end. */
  get isWaiting(): boolean {
    return this.steps.isBackingOff || this.waits.isAnyPending;
  }

  step(name: string, request: StepRequest, jobScope: JobScope | undefined): Promise<unknown> {
    const scope = this.scope.current();
    this.onFirstUse();
    if (scope === this.scope) return this.register(this.steps.begin(name, request), jobScope);
    const result = this.steps.runNested(scope, name, request);
    result.catch(() => undefined);
    return result;
  }

  wait(
    type: WaitCallType,
    name: string,
    build: (target: WaitTarget) => WaitOperation,
    jobScope: JobScope | undefined,
  ): Promise<unknown> {
    this.onFirstUse();
    return this.register(this.waits.begin(type, name, build), jobScope);
  }

  /** The control flow, for a call that opens a scope. */
  useFlow(): StructuredFlow {
    this.onFirstUse();
    return this.flow;
  }

  patched(name: string): Promise<boolean> {
    this.onFirstUse();
    this.schedule();
    return this.patches.begin(name);
  }

  setProgress(json: string): Promise<void> {
    this.onFirstUse();
    this.schedule();
    return this.progress.report(json, this.isReacting && !this.isInsideStep);
  }

  /** The handler may have awaited I/O, such as that of a schema, since this execution was created. */
  private onFirstUse(): void {
    if (!this.isUsed && !this.isReacting) this.react(() => undefined);
    this.isUsed = true;
  }

  identify(name: string): CallIdentity {
    this.calls.onBegun(name);
    const { id, storedId } = this.scope.allocate(name);
    return { name, id, storedId, begunAt: this.clock };
  }

  private register(call: Call, jobScope: JobScope | undefined): Promise<unknown> {
    call.scope = jobScope;
    if (this.flow.admits(call)) this.calls.calls.push(call);
    this.schedule();
    return call.promise;
  }

  settle(call: Call, value?: unknown): void {
    if (this.flow.cancellations.holdsFailure(call)) return;
    const { failure } = call;
    call.settledAt = this.clock;
    if (call instanceof WaitCall) this.waits.forget(call);
    this.flow.onSettled(call);
    this.calls.onSettled(call);
    if (failure === undefined) return call.resolve(value);
    this.check.onRejected(call, failure.error);
    call.reject(failure.error);
  }

  warnOnce(subject: string, what: string, advice: string): void {
    const { context, reference } = this.host.dispatch;
    context.warnOnce(subject, `in job '${reference.id}' of queue '${reference.queue}', ${what}`, advice);
  }

  forbid(error: KvdError): void {
    if (this.turns.phase === 'unloaded') {
      if (this.host.dispatch.notes.hasHistory) this.forbiddenCall ??= error;
      else this.host.failJob(error);
    } else if (
      this.origin.mayBeUnstructured ||
      (this.options.isWorkflow && this.check.firstMissing !== undefined)
    )
      this.host.postpone(replayError(error.message));
    else this.host.failJob(error);
  }

  /** The handler receives nothing more. The outcomes of the steps that have ended are still stored, if the job is held. */
  close(reason: unknown): void {
    if (this.isClosed) return;
    this.turns.close();
    this.steps.close(reason);
    this.flow.close(reason);
    // The outcomes that are waiting to be stored stay.
    this.writes.drop(({ newCall }) => newCall !== undefined);
    this.progress.skip(false);
    this.schedule();
  }

  schedule(): void {
    this.turns.loop.schedule();
  }

  /** Lets the handler run. It has reacted when the microtasks are done, which is before the next tick. */
  react(action: () => void): void {
    this.isReacting = true;
    queueMicrotask(() => nextTick(this.onReacted));
    this.schedule();
    action();
  }

  private readonly onReacted = (): void => {
    this.isReacting = false;
  };

  /** True if the handler has received KVD_JOB_CANCELED. */
  get isCanceled(): boolean {
    return Number.isFinite(this.flow.cancelRequest.raisedAt);
  }

  /** True if a retry has led the handler past outcomes of its history. */
  get hasPassedOverOutcomes(): boolean {
    return this.check.hasRetried && (this.steps.hasUnclaimed || this.waits.hasUnclaimed);
  }

  /** `operations` tell the next attempt what to reopen. They belong in the transaction that ends this one. */
  endAttempt(thrown: unknown, isFinal: boolean, scope?: JobScope): AttemptRecord {
    const { store, options, calls: log, hasPassedOverOutcomes, flow } = this;
    const { cancelRequest, hiddenErrors } = flow;
    const skipped = [...flow.cancellations.skipped].slice(0, SKIPPED_NAMES_MAX);
    const isRequested = this.turns.feed.request !== undefined;
    try {
      const event = retryEventOf({
        log,
        thrown,
        isFinal,
        scope,
        options,
        cancelRequest,
        isRequested,
        isRetriedSinceRequest: this.turns.feed.isRetriedSinceRequest,
        hiddenErrors,
        hasPassedOverOutcomes,
      });
      if (event === undefined) {
        const record = { name: THREW_STEP, result: 'null', event: APPLIED_RETRY };
        const hasThrown = isFinal && options.isWorkflow && log.calls.length > 0 && !this.check.hasJustThrown;
        return { ...NO_RECORD, operations: hasThrown ? store.operationsFor([record]) : [] };
      }
      const { steps: failedSteps, waits: failedWaits } = event.compensations ?? NO_CALLS;
      const hasCompensated = event.isCanceled === true && failedSteps.length + failedWaits.length === 0;
      const { unfinished } = this.compensations;
      const hasFailedFunction = unfinished.values().some((each) => !(each instanceof Call));
      const isIncomplete = hasCompensated && (hasFailedFunction || skipped.length > 0);
      // A handler of work() may have effects outside of its steps. That of kvctl has none.
      const isCanceled =
        options.mayWait &&
        hasCompensated &&
        !isIncomplete &&
        unfinished.size === 0 &&
        withCauses(thrown).values().some(isCancellation);
      const stored: RetryEvent = {
        ...event,
        steps: skipped.length === 0 ? event.steps : [...event.steps, SKIPPED_STEP],
        ...(isIncomplete && { isIncomplete }),
        ...(isCanceled && { mayBeClean: true }),
      };
      const listing = { type: 'step', call: SKIPPED_STEP, after: store.seenSequence } as const;
      const records = [
        ...(skipped.length > 0
          ? [{ name: SKIPPED_STEP, result: JSON.stringify(skipped), event: listing }]
          : []),
        { name: RETRY_STEP, result: 'null', event: stored },
      ];
      return { operations: store.operationsFor(records), isCanceled };
    } catch {
      // There is no room for the record, or a getter of the error has thrown. The next attempt replays the failure.
      return NO_RECORD;
    }
  }
}
