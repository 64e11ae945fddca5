/** The control flow of a handler that is not structured. It infers the handler's branches from what that does with its promises. */
import { type Call, type Demand, type Failure, type JobScope, quoted } from '../call.js';
import { cancelChildren } from '../cancel-children.js';
import type { ReplayOptions } from '../context.js';
import type { CancelRequest, ControlFlow, End, ScopeTask, TurnStage } from '../control-flow.js';
import type { Deferred } from '../deferred.js';
import type { Outcome } from '../replay-order.js';
import type { TurnContext, Turns } from '../turns.js';
import { WaitCall } from '../wait-call.js';
import { BlockedBranches } from './blocked-branches.js';
import { CallPromise, promiseOf } from './call-promise.js';
import { CANCEL_TIMEOUT_STEP, Cancellation } from './cancellation/cancellation.js';
import { DeferredEnds } from './cancellation/deferred-ends.js';
import { type Combination, Combinations } from './combinations.js';
import { findMarkOfCaller } from './continuations.js';
import { Losers } from './losers.js';
import { type Loser, reacting, type ReactingHandler } from './reacting.js';

export class LegacyFlow implements ControlFlow, ReactingHandler {
  readonly options: ReplayOptions;
  private readonly combinations = new Combinations();
  private readonly losers: Losers;
  private readonly cancellation: Cancellation;
  private readonly ends: DeferredEnds;
  private readonly blocked: BlockedBranches;
  /** True once the handler's combinators are observed. */
  private isActive = false;
  /** The wait that has activated it. */
  private firstWait: WaitCall | undefined;
  private hasNewConcurrentCall = false;

  constructor(
    private readonly context: TurnContext,
    private readonly turns: Turns,
    private readonly worker: { readonly isActive: boolean; activate(): void },
  ) {
    this.options = context.options;
    this.losers = new Losers(context);
    this.cancellation = new Cancellation(context, this.losers, this.combinations);
    this.ends = new DeferredEnds(context, this.losers, this.cancellation);
    this.blocked = new BlockedBranches(context, turns, this.losers, this.combinations, this.cancellation);
    if (worker.isActive) this.activate();
  }

  private activate(): void {
    this.worker.activate();
    this.isActive = true;
    this.turns.loop.isIsolated = true;
    this.onReacting(this.context.isReacting);
  }

  /** A combinator around that wait is missed too, because JavaScript looks a function up before it evaluates the arguments. */
  private activateAtFirstWait(call: Call): void {
    const { steps, waits } = this.context;
    if (!this.isActive && call instanceof WaitCall) {
      this.firstWait = call;
      this.activate();
    }
    const isUnobserved = !this.isActive || this.firstWait?.isSettled === false;
    const isConcurrent = isUnobserved && steps.outstanding.size + waits.outstanding.size > 1;
    this.hasNewConcurrentCall ||= isConcurrent;
    // The rival of a wait for a signal need not be a call.
    const mayLoseSignal = this.firstWait !== undefined && call.type === 'signal';
    this.losers.mayHaveMissedRace ||= mayLoseSignal || isConcurrent;
  }

  /** The inputs of one combinator are like a single call: no function is waiting for any one of them. */
  private countBranches(): void {
    const { steps, waits } = this.context;
    if (!this.hasNewConcurrentCall || this.losers.hadConcurrentBranches) return;
    this.hasNewConcurrentCall = false;
    const promises = [...steps.outstanding, ...waits.outstanding].map(promiseOf);
    const branches = promises
      .filter(({ hasLostItself }) => !hasLostItself)
      .map((each) => each.combinator ?? each);
    this.losers.hadConcurrentBranches = new Set(branches).size > 1;
  }

  /** A replay repeats the code outside of steps, so it happens only if a wait may have lost such a race. */
  private get needsReplay(): boolean {
    const { losers, turns, firstWait } = this;
    const { steps, waits } = this.context;
    if (!losers.mayHaveMissedRace || steps.isRunning || turns.isEndingItself) return false;
    // The history will not say that an ordinary promise has won, so that race has to be observed from its start.
    const isOnlyCall =
      firstWait?.isSettled === false && steps.outstanding.size + waits.outstanding.size === 1;
    return (
      losers.hasPossibleLoser || (isOnlyCall && firstWait.type === 'signal' && this.mayHaveLost(firstWait))
    );
  }

  newPromise(call: Call): Deferred<unknown> {
    let resolve!: (value: unknown) => void;
    let reject!: (error: unknown) => void;
    const promise = new CallPromise<unknown>(
      (onValue, onError) => {
        resolve = onValue;
        reject = (error) => {
          void promise.ignoreRejection();
          onError(error);
        };
      },
      new Set([(isUse) => this.onDemandChange(call, isUse)]),
    );
    return { promise, resolve, reject };
  }

  private onDemandChange(call: Call, isUse: boolean): void {
    if (!(call instanceof WaitCall)) return this.context.schedule();
    if (isUse && !call.isSettled) this.losers.onUse(call);
    this.context.waits.onDemandChange(call, isUse);
  }

  demandOf(call: Call): Demand {
    const promise = promiseOf(call);
    const { demand } = promise;
    if (demand === 'caught') return 'incidental';
    if (demand === 'listened') return 'awaited';
    if (!(call instanceof WaitCall) || demand === 'none') return demand;
    if (demand === 'awaited') return this.losers.isInDoubt(call) ? 'lost' : demand;
    // An async function that has lost a race goes on sleeping, as it would anywhere in JavaScript, but takes no signal.
    return call.type !== 'signal' && promise.isInsideLoser ? 'incidental' : demand;
  }

  mayHaveLost(call: Call): boolean {
    return promiseOf(call).mayLoseUnnoticed;
  }

  admits(call: Call): boolean {
    const { context, losers } = this;
    this.activateAtFirstWait(call);
    losers.onUnblocked();
    // If several handlers react in the same microtasks, a combinator belongs to the one that made the last call.
    if (reacting.delete(this)) reacting.add(this);
    if (!this.cancellation.holds(call)) return true;
    if (this.ends.scopes.containsCaller())
      context.warnOnce(
        'outer job',
        `the call ${quoted(call.id)} is canceled inside job.nonCancelable(), because it was made on the outer job`,
        'make it on the job that the function receives',
      );
    return false;
  }

  maySettle(call: Call): boolean {
    const isSignal = call instanceof WaitCall && !call.isCanceled && call.end?.record.outcome === 'signal';
    return isSignal ? this.losers.admitsSignal(call) : !this.cancellation.holdsFailure(call);
  }

  onSettled(call: Call): void {
    this.losers.onUnblocked();
    this.cancellation.onSettled(call);
  }

  onWaitChanged(wait: WaitCall, change: 'outstanding' | 'ended' | 'forgotten'): void {
    this.losers.onWaitChanged(wait, change);
  }

  onReacting(isReacting: boolean): void {
    if (isReacting && this.isActive) reacting.add(this);
    else reacting.delete(this);
  }

  onCombinator(combination: Combination): void {
    const { reachesHandler, isInBranch } = findMarkOfCaller();
    const isInScope = this.ends.scopes.containsCaller();
    this.blocked.onCombinator(combination);
    this.combinations.add({ ...combination, isInScope, isOwn: reachesHandler || isInBranch });
    this.cancellation.inference?.compensations?.onCombinator(this.context.clock, combination);
  }

  onLoserRejected(loser: Loser, error: unknown): void {
    this.cancellation.inference?.onLoserRejected(loser, error);
  }

  get cancelRequest(): CancelRequest {
    return this.cancellation;
  }

  onCancelRequest(): void {
    this.cancellation.onRequest();
  }

  loadOwnStep(name: string): boolean {
    if (name === CANCEL_TIMEOUT_STEP) this.cancellation.offerTimeout();
    return name === CANCEL_TIMEOUT_STEP;
  }

  runNonCancelable(parent: JobScope | undefined, task: ScopeTask): Promise<unknown> {
    const scope = { parent, isNonCancelable: true };
    return this.ends.scopes.run(scope, () => task(scope));
  }

  defersEnd(end: End, proceed: (failure?: Failure) => void): boolean {
    return this.ends.defers(end, proceed);
  }

  /** Its only scopes are those of `job.nonCancelable()`. */
  checkMayEnd(): void {}

  get hasDeferredEnd(): boolean {
    return !this.ends.isEmpty;
  }

  get hasDueErrors(): boolean {
    return this.cancellation.isDue;
  }

  get hasWork(): boolean {
    const { isDue, isDelayed, children } = this.cancellation;
    return isDue || isDelayed || children.hasUnasked || this.ends.isDue();
  }

  takeTurn(stage: TurnStage): boolean {
    switch (stage) {
      case 'matched':
        return this.afterMatching();
      case 'delivering':
        return this.beforeDelivery();
      case 'delivered':
        return this.blocked.isHandlerBlocked && this.whileBlocked();
      case 'writing':
        return this.beforeWrites();
      case 'stalled':
        return this.cancellation.onReplayStalled();
    }
  }

  private afterMatching(): boolean {
    const { context, turns, ends } = this;
    const { children } = this.cancellation;
    const isRunning = turns.handlerEnd === undefined;
    this.countBranches();
    const operation = children.hasUnasked
      ? cancelChildren(turns.host.dispatch, children.takeUnasked())
      : this.traceLosers();
    if (operation !== undefined) turns.loop.waitFor(operation);
    else if (isRunning && this.needsReplay) turns.host.onEnd('replay');
    else if (!turns.isEndingItself && !context.progress.isOrdered && ends.isDue())
      context.react(() => ends.takeNext());
    else if (isRunning && this.blocked.reviveForBranch()) context.schedule();
    else return false;
    return true;
  }

  /** Every stopped loser is traced again before the job may be suspended, and whenever it could be canceled. */
  private traceLosers(): Promise<void> | undefined {
    if (!this.isActive || this.turns.handlerEnd !== undefined) return undefined;
    const { steps, order } = this.context;
    const { isDue, inference } = this.cancellation;
    const isIdle = order.next === undefined && !steps.isRunning && steps.startable.length === 0;
    return this.losers.trace(isIdle || isDue || inference?.lateBranches.hasUnawaitedWaits === true);
  }

  private beforeDelivery(): boolean {
    const { context, cancellation } = this;
    const { waits, order, check } = context;
    if (cancellation.isPending && (check.firstMissing !== undefined || waits.hasUnclaimed()))
      cancellation.holdEarlySteps();
    if (!cancellation.isDue)
      return order.next !== undefined && this.withholds(order.next) && !this.blocked.isHandlerBlocked;
    context.clock += 1;
    context.react(() => cancellation.raise());
    return true;
  }

  withholds(outcome: Outcome): boolean {
    return this.blocked.delaysRequest(outcome);
  }

  private whileBlocked(): boolean {
    const { waits, order, writes } = this.context;
    if (this.blocked.reviveForHandler()) {
      this.context.schedule();
      return true;
    }
    // An earlier run may have gone on to await a loser again, and received its outcome. That must not be withdrawn.
    const hasEndedLoser = [...waits.queued].some(
      (wait) => wait.place < order.stored.outcomes && wait.hasLost,
    );
    return hasEndedLoser && writes.newCalls.length === 0;
  }

  private beforeWrites(): boolean {
    const refusal = this.cancellation.inference?.refusal();
    if (refusal === undefined) this.cancellation.advance();
    else this.context.failJob(refusal);
    return refusal !== undefined;
  }

  /** With only revived losers, the handler may be waiting for a timer of its own, which every eviction would restart. */
  get preventsSuspension(): boolean {
    return this.losers.awaitsOnlyLosers || this.cancellation.isDelayed || this.blocked.isReplayStalled;
  }

  needsRecheck(): boolean {
    // The other inputs of a missed combinator are unknown.
    const { firstWait } = this;
    return (
      this.blocked.needsRecheck() || (firstWait?.isSettled === false && promiseOf(firstWait).hasCallbacks)
    );
  }

  onSuspended(): void {
    this.blocked.suspendedAt = this.context.clock;
    this.cancellation.inference?.onSuspended();
  }

  close(reason: unknown): void {
    this.cancellation.close(reason);
    this.ends.close();
  }
}
