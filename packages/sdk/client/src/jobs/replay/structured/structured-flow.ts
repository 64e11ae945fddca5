/**
 * The control flow of a handler. Every call names its scope through the job object on which it is made, so nothing is
 * inferred (docs/internals/WORKFLOWS.md, "Scopes"). This file runs the scopes, and connects their rules to the engine.
 */
import { AsyncResource } from 'node:async_hooks';
import { errorMessage, type KvdError } from '@kvd/store-protocol';
import { badRequest } from '../../../checks.js';
import {
  type BranchLoss,
  type Call,
  canceledError,
  cancelRequestError,
  type Failure,
  FINISH_STEP,
  type JobScope,
  type ScopeTask,
} from '../call.js';
import { compensationFlagOf, kindOf } from '../call-ids.js';
import { cancelChildren } from '../cancel-children.js';
import type { CancelRequest, ControlFlow } from '../context.js';
import { deferred } from '../deferred.js';
import { withCauses } from '../error-causes.js';
import { StepCall } from '../step-call.js';
import type { TurnContext, Turns } from '../turns.js';
import { ignoreIfUnhandled, isCancellation } from '../unhandled.js';
import { BranchGroup, type BranchRunner, type KeyedBranch, type Settlement } from './branch-group.js';
import { Cancellations } from './cancellations.js';
import { describeCall, type Fork, Scope, scopeOf } from './scope.js';
import { ScopeEnds } from './scope-ends.js';

/** The handler has ended, or has called `job.finish()`. */
interface End {
  readonly how: 'finish' | 'returned' | 'threw';
  /** What the handler has returned or thrown. */
  readonly value?: unknown;
  /** The scope on whose job `finish()` was called. */
  readonly scope?: JobScope | undefined;
}

export class StructuredFlow implements ControlFlow, BranchRunner {
  readonly cancelRequest: CancelRequest = { error: undefined, raisedAt: Number.POSITIVE_INFINITY };
  private readonly root = new Scope();
  readonly cancellations: Cancellations;
  private readonly ends = new ScopeEnds(this.root, () => this.hasDelayedCleanups);
  /** The inner scopes whose functions have not ended. */
  private readonly running = new Set<Scope>();
  /** What the functions of `job.nonCancelable()` and the steps with `cancelable: false` have thrown. */
  private readonly cleanupErrors = new Set<unknown>();
  /** The errors among those that an earlier error has hidden. */
  readonly hiddenErrors = new Set<unknown>();
  /** The error of the latest cancellation. */
  private lastError: KvdError | undefined;
  private hasForked = false;

  constructor(
    private readonly context: TurnContext,
    private readonly turns: Turns,
  ) {
    this.cancellations = new Cancellations(context);
  }

  /** True for a canceled sleep or wait for a signal, which receives no outcome (rule H3). */
  hasLost(call: Call): boolean {
    return call.isSleepOrSignal && this.cancellations.has(call);
  }

  /** Must be called for every new call. If it returns false, the call does not begin. */
  admits(call: Call): boolean {
    call.scope ??= this.root;
    const scope = scopeOf(call);
    if (!this.enter(scope, call)) return false;
    const numberInScope = scope.nextNumber(`${kindOf(call)} ${call.name}`);
    const isHeld = this.cancellations.holds(call);
    if (isHeld) this.context.compensations.held.add(call);
    else if (call.isCompensation && call.name !== FINISH_STEP)
      this.context.compensations.unfinished.add(call);
    if (call instanceof StepCall) call.isLate = isProtectedStep(call) && scope.hasPendingEffect;
    if (isHeld && scope === this.root) this.context.origin.onCanceled(call, true);
    if (!isHeld)
      this.context.ids.assign({
        call,
        scopeId: scope.id,
        numberInScope,
        needsEntry: this.hasForked,
        alias: scope.aliasOf(call),
      });
    const { request } = this.turns.feed;
    if (request !== undefined && !this.context.options.mayWait && isProtectedStep(call))
      this.context.ids.setFlag(compensationFlagOf(request));
    if (isHeld || isProtectedStep(call)) this.ends.addCleanup(call);
    return !isHeld;
  }

  /** Returns false if the job has ended instead (rule H7). */
  private enter(scope: Scope, call: Call | Fork): boolean {
    const other = scope.conflictOf(call);
    if (other === undefined) scope.add(call);
    else
      this.context.forbid(
        badRequest(
          `${describeCall(call)} was called while ${describeCall(other)} was pending, but a waitFor() must not overlap another call. ` +
            'Give each a branch of job.race() or job.all(), and make it on the job that the branch receives',
        ),
      );
    return other === undefined;
  }

  onSettled(call: Call): void {
    const { cancelRequest, cancellations } = this;
    if (call.failure !== undefined && isProtectedStep(call)) this.cleanupErrors.add(call.failure.error);
    if (call.failure !== undefined && call.loss === undefined && cancellations.has(call))
      cancelRequest.raisedAt = Math.min(cancelRequest.raisedAt, call.settledAt);
    // A function that nothing awaits may throw the error, at once or after its compensation.
    if (this.lastError !== undefined) ignoreIfUnhandled(this.lastError);
    scopeOf(call).remove(call);
    this.context.compensations.onSettled(call);
    cancellations.onSettled(call);
    this.ends.removeCleanup(call);
  }

  /** Runs the branches of `job.race()` or `job.all()`. */
  runBranches(
    parent: JobScope | undefined,
    type: 'race' | 'all',
    branches: readonly KeyedBranch[],
    concurrency = Infinity,
  ): Promise<unknown> {
    return this.runFork(parent, type, (outer, fork, settle) =>
      new BranchGroup(this, outer, fork, branches, concurrency, settle).advance(),
    );
  }

  runNonCancelable(parent: JobScope | undefined, task: ScopeTask): Promise<unknown> {
    return this.runFork(parent, 'nonCancelable', (outer, fork, settle) => {
      const scope = new Scope(outer, fork);
      const { compensations } = this.context;
      const onOver = (how: Settlement): void => {
        compensations.onOver(scope, how.failure);
        if (how.failure !== undefined && !isCancellation(how.failure.error)) {
          this.cleanupErrors.add(ignoreIfUnhandled(how.failure.error));
          this.ends.onCleanupFailed(outer, how.failure);
        }
        settle(how);
      };
      this.ends.addCleanup(scope);
      compensations.unfinished.add(scope);
      const begin = (): void => this.runScope(scope, task, () => undefined, onOver);
      // The function must see the AsyncLocalStorage values of its call.
      compensations.beginAfter(() => outer.hasPendingEffect, AsyncResource.bind(begin));
    });
  }

  private runFork(
    parent: JobScope | undefined,
    type: Fork['type'],
    run: (outer: Scope, fork: Fork, settle: (how: Settlement) => void) => void,
  ): Promise<unknown> {
    const outer = (parent ?? this.root) as Scope;
    const fork = { type, number: outer.nextNumber(type) };
    this.hasForked = true;
    const { promise, resolve, reject } = deferred();
    if (!this.enter(outer, fork)) return promise;
    run(outer, fork, (how) => {
      outer.remove(fork);
      if (how.failure === undefined) return resolve(how.value);
      if (isCancellation(how.failure.error)) ignoreIfUnhandled(how.failure.error);
      reject(how.failure.error);
    });
    return promise;
  }

  runScope(
    scope: Scope,
    task: ScopeTask,
    onEnded: (how: Settlement) => void,
    onOver: (how: Settlement) => void,
  ): void {
    const end = (how: Settlement): void => {
      const proceed = (failure?: Failure): void => {
        this.ends.removeCleanup(scope);
        onOver(this.combine(how, failure));
      };
      this.running.delete(scope);
      onEnded(how);
      if (this.mustWait(scope)) this.ends.deferEnd({ scope, proceed });
      else proceed();
      this.context.schedule();
    };
    this.running.add(scope);
    this.cancellations.onOpened(scope);
    task(scope).then(
      (value) => end({ value }),
      (error: unknown) => end({ failure: { error } }),
    );
  }

  /** In a canceled scope, other async functions may be on their way to a compensation. */
  mustWait(scope: Scope): boolean {
    return (
      !this.context.isClosed && (this.ends.hasCleanups(scope) || this.cancellations.of(scope) !== undefined)
    );
  }

  /** A failed compensation must not go unnoticed. It replaces a result or a cancellation, but not the error that has caused it. */
  combine(outcome: Settlement, later: Failure | undefined): Settlement {
    if (later === undefined || later.error === outcome.failure?.error || this.context.isClosed)
      return outcome;
    if (![...withCauses(later.error)].some((error) => this.cleanupErrors.has(error))) return outcome;
    if (outcome.failure === undefined || isCancellation(outcome.failure.error)) return { failure: later };
    for (const error of withCauses(later.error)) this.hiddenErrors.add(error);
    this.context.warnOnce(
      'failed scope',
      `a compensation has failed (${errorMessage(later.error)}), and an earlier error hides that`,
      'to handle it, catch the error inside job.nonCancelable()',
    );
    return outcome;
  }

  cancelBranches(scopes: readonly Scope[], reason: string, cause: Omit<BranchLoss, 'clock'>): void {
    if (scopes.length === 0 || this.context.isClosed) return;
    const error = canceledError(`the branch was canceled, because ${reason}`);
    const loss = { ...cause, clock: this.context.clock };
    for (const scope of scopes) this.cancel(scope, error, loss);
    if (this.isFirstSinceFailure) this.context.steps.forgetInterruption();
  }

  /** Must be called at the request's place in the history. */
  onCancelRequest(): void {
    this.cancelRequest.error = cancelRequestError(this.context.target.id);
    this.cancel(this.root, this.cancelRequest.error);
    this.cancellations.preventUnbegun(this.isFirstSinceFailure || this.turns.feed.request?.idle === true);
  }

  /** Rule H4. Only a handler that has ended records its compensations. If that record was still pending, no handler has run since. */
  private get isFirstSinceFailure(): boolean {
    return this.context.store.appliedRetry?.compensations !== undefined;
  }

  private cancel(scope: Scope, error: KvdError, loss?: BranchLoss): void {
    this.lastError = error;
    for (const call of this.cancellations.cancel(scope, error, loss)) {
      this.ends.addCleanup(call);
      if (call.scope === this.root) this.context.origin.onCanceled(call, false);
    }
  }

  /** Rule H10: a canceled branch or handler does not decide the outcome of the job. */
  checkMayEnd(scope: JobScope = this.root): void {
    const { cancelRequest, context } = this;
    const { error, loss } = this.cancellations.of(scope as Scope) ?? {};
    if (error === undefined) return;
    if (scope === this.root && Number.isFinite(cancelRequest.raisedAt)) context.origin.onFinishCanceled();
    if (loss === undefined) cancelRequest.raisedAt = Math.min(cancelRequest.raisedAt, context.clock);
    throw ignoreIfUnhandled(error);
  }

  /** Returns false if the job may end at once. Otherwise it calls `proceed` later, with any failure of a compensation (rule H9). */
  defersEnd({ how, value, scope = this.root }: End, proceed: (failure?: Failure) => void): boolean {
    const { context, ends } = this;
    if (!this.mustWait(this.root)) return false;
    const outcome: Settlement = how === 'threw' ? { failure: { error: value } } : { value };
    const end = {
      scope: scope as Scope,
      proceed: (failure?: Failure): void => proceed(this.combine(outcome, failure).failure),
    };
    if (how === 'finish') ends.deferFinish({ ...end, caller: context.scope.current() });
    else ends.deferEnd(end);
    context.schedule();
    return true;
  }

  get hasDeferredEnd(): boolean {
    return this.ends.isJobEnding;
  }

  /** They begin when the run is closed. */
  get hasDelayedCleanups(): boolean {
    return this.context.compensations.delayed.size > 0;
  }

  get hasWork(): boolean {
    return this.cancellations.hasWork || this.context.compensations.hasDue || this.ends.hasWork;
  }

  /**
   * Returns true if it has used up the turn. Everything that follows from an outcome happens before the next one, and so at the same
   * place in a replay.
   */
  takeTurn(): boolean {
    const { context, turns, cancellations, ends } = this;
    if (turns.handlerEnd !== undefined || !this.hasWork) return false;
    const children = cancellations.interrupt();
    if (children.size > 0) turns.loop.waitFor(cancelChildren(turns.host.dispatch, children));
    else if (cancellations.hasWork) {
      context.clock += 1;
      context.react(() => cancellations.rejectDue());
    } else if (context.progress.isOrdered) return false;
    else if (context.compensations.hasDue) context.react(() => context.compensations.begin('due'));
    else if (ends.hasWork) context.react(() => ends.proceed());
    else return false;
    return true;
  }

  /** A function that has no call is waiting for something that the cluster does not know. */
  needsRecheck(): boolean {
    for (const scope of this.running) if (scope.own.size === 0) return true;
    return this.root.own.size === 0;
  }

  close(reason: unknown): void {
    this.cancellations.close(reason);
    this.ends.close();
    this.context.compensations.begin('all');
  }
}

function isProtectedStep(call: Call): boolean {
  return call.type === 'step' && call.isProtected && call.name !== FINISH_STEP;
}
