/**
 * One run of a handler that has steps, waits or progress, from its beginning until it ends or is evicted. It may span many
 * dispatches of the job (docs/internals/WORKFLOWS.md, "Replay").
 *
 * An execution advances in turns. A turn does one thing: it gives the handler the next outcome, or else starts its new steps
 * and writes what is pending, or else suspends the job.
 *
 * Rule H2: the handler has reacted to an outcome before it receives the next, and receives none while a write is in flight.
 * Why: the order in which it receives outcomes is then the order in which they are stored, which a replay follows.
 */
import {
  type CachedHandler,
  hasLostWorker,
  type JobRecord,
  type KvdError,
  type RetryEvent,
  type StoredHistory,
  type StoredWait,
  type TxnOperation,
  type WaitTarget,
} from '@kvd/protocol';
import { nextTick, queueMicrotask } from '@kvd/socket';
import type { Dispatch } from '../dispatch.js';
import { unwindEvicted } from '../evicted-handlers.js';
import { type Call, type CallIdentity, quoted } from './call.js';
import { CallLog } from './call-log.js';
import { cancelChildren } from './cancellation/propagate.js';
import { Cancellation } from './cancellation/cancellation.js';
import { type Combination, Combinations } from './combinations.js';
import type { CallContext, ReplayOptions, SkippedErrors } from './context.js';
import { DeferredEnds, type End } from './cancellation/deferred-ends.js';
import type { Failure, NonCancelableScope } from './cancellation/scopes.js';
import { HistoryFeed } from './history-feed.js';
import { HistoryStore } from './history-store.js';
import type { LockProbe } from './lock-probe.js';
import type { Observation } from './observation.js';
import { Progress } from './progress.js';
import { type InputObserver, type Loser, reacting, type ReactingHandler } from './reacting.js';
import { Rechecks, type Suspension } from './rechecks.js';
import { ReplayCheck } from './replay-check.js';
import { type Outcome, ReplayOrder } from './replay-order.js';
import { StepScope } from './step-scope.js';
import { StepCall, type StepRequest, Steps } from './steps.js';
import { StoppedLosers } from './stopped-losers.js';
import { TurnLoop } from './turn-loop.js';
import { TurnTimer } from './turn-timer.js';
import { WaitCall } from './wait-call.js';
import type { Reordering } from './wait-order.js';
import type { WaitCallType, WaitOperation } from './wait-requests.js';
import { Waits } from './waits.js';
import { type Batch, WriteQueue } from './write-queue.js';

/** What an execution needs from the run that it belongs to (handler-run.ts). */
export interface ExecutionHost {
  readonly options: ReplayOptions;
  readonly skipped: SkippedErrors;
  readonly observation: Observation;
  /** The latest dispatch of the job. It has ended while the job is suspended. */
  readonly dispatch: Dispatch;
  /** True if the worker is closing, so that no further step should start. */
  shouldHandOver(longestStepMs: number): boolean;
  /** The handler has continued by itself while the job is suspended. */
  requestResume(): void;
  onRetry(retry: RetryEvent): void;
  warnOfBlock(what: string, advice: string): void;
  /** Set while runProbe() runs. */
  readonly probe: LockProbe | undefined;
  runProbe(probe: LockProbe, conclude: () => KvdError | undefined): Promise<void>;
  /** `drained`: the handler has ended, and everything is stored. `replay`: the option `alwaysReplay` applies. */
  onEnd(how: 'drained' | 'suspended' | 'handed-over' | 'replay'): void;
  failJob(error: KvdError): void;
  failAttempt(error: unknown): void;
}

/** How long a replay waits for a call that its history has. The handler may be waiting for a limiter, or for its own I/O. */
const MISSING_CALL_WAIT_MS = 5_000;
/** How long a handler that has returned waits for the steps that it has left running, which may never end. */
const LEFTOVER_STEP_WAIT_MS = 10_000;
/** How long a replay that lacks a call keeps its job running, so that a deadlock is noticed (evicted-handlers.ts). */
const STALLED_REPLAY_MS = 120_000;
/** How long to wait for the end of a wait that the cluster has announced. */
const ANNOUNCED_END_WAIT_MS = 1_000;
/** How long to wait for the report of an end that is known to be stored, before it is read. */
const EXPECTED_END_WAIT_MS = 2_000;
/** How long a handler is blocked before the async functions that have lost a race go on. */
const BLOCKED_MS = 1_000;

export class Execution implements CallContext, ReactingHandler {
  readonly scope = new StepScope();
  readonly order = new ReplayOrder();
  readonly writes = new WriteQueue();
  readonly store = new HistoryStore(() => this.host.dispatch);
  readonly check: ReplayCheck;
  clock = 0;
  /** True once the handler has made a call or reported progress. */
  isUsed = false;
  private readonly steps: Steps;
  private readonly waits: Waits;
  private readonly losers: StoppedLosers;
  private readonly cancellation: Cancellation;
  private readonly ends: DeferredEnds;
  private readonly combinations = new Combinations();
  private readonly progress = new Progress();
  private readonly feed: HistoryFeed;
  private readonly calls = new CallLog(this);
  private phase: 'unloaded' | 'running' | 'closed' = 'unloaded';
  private handlerEnd: 'returned' | 'threw' | undefined;
  private readonly rechecks = new Rechecks();
  private readonly turns = new TurnLoop(
    () => this.takeTurn(),
    (error) => this.failAttempt(error),
  );
  private readonly timer = new TurnTimer(() => this.schedule());
  private idleWaiters: (() => void)[] = [];
  /** How many callers of whileIdle() keep the job from being suspended. */
  private holds = 0;
  /** True once a request to cancel no longer waits for the calls that precede it. */
  private hasAwaitedCalls = false;

  constructor(private readonly host: ExecutionHost) {
    this.steps = new Steps(this);
    this.waits = new Waits(this);
    this.losers = new StoppedLosers(this, this.waits, this.combinations, () => this.steps.outstanding.size);
    this.cancellation = new Cancellation(this, this.steps, this.waits, this.combinations);
    this.ends = new DeferredEnds(this, this.steps, this.waits, this.cancellation);
    this.check = new ReplayCheck(this);
    this.feed = new HistoryFeed(this, this.steps, this.waits, this.cancellation, this.check);
    // In work(), the handler is making its first call, which may be a wait.
    this.waits.hidden.bypasses.beforeCall('wait');
    this.react(() => undefined);
  }

  get options(): ReplayOptions {
    return this.host.options;
  }

  get skipped(): SkippedErrors {
    return this.host.skipped;
  }

  get observation(): Observation {
    return this.host.observation;
  }

  get record(): JobRecord {
    return this.host.dispatch.record;
  }

  get target(): Omit<WaitTarget, 'name'> {
    const { queue, id, claim } = this.host.dispatch.reference;
    return { queue, id, claim };
  }

  get attempt(): number {
    return this.host.dispatch.assigned.attempt;
  }

  get wasInterrupted(): boolean {
    return this.attempt > 1 || hasLostWorker(this.host.dispatch.assigned);
  }

  get hasEventHistory(): boolean {
    return this.host.dispatch.context.session.isCurrent;
  }

  get isPastHistory(): boolean {
    return this.phase !== 'unloaded' && !this.order.isReplaying;
  }

  get isClosed(): boolean {
    return this.phase === 'closed';
  }

  get isReacting(): boolean {
    return reacting.has(this);
  }

  get isInsideStep(): boolean {
    return this.scope.current() !== this.scope;
  }

  /** True if the handler is waiting for something that only the cluster can end. */
  get isWaiting(): boolean {
    return this.steps.isBackingOff || this.waits.isAnyPending;
  }

  get isBackingOff(): boolean {
    return this.steps.isBackingOff;
  }

  get hasOutstandingWaits(): boolean {
    return this.waits.isAnyOutstanding;
  }

  /** `blocked`: the handler waits for something other than its calls, such as a limiter. */
  get activity(): 'step' | 'busy' | 'blocked' {
    if (this.steps.isRunning) return 'step';
    return this.turns.isBusy ? 'busy' : 'blocked';
  }

  step(name: string, request: StepRequest, isInScope: boolean): Promise<unknown> {
    const scope = this.scope.current();
    if (scope === this.scope) this.waits.hidden.bypasses.beforeCall('step');
    this.onFirstUse();
    if (scope === this.scope) return this.register(this.steps.begin(name, request), isInScope);
    const result = this.steps.runNested(scope, name, request);
    result.catch(() => undefined);
    return result;
  }

  wait(
    type: WaitCallType,
    name: string,
    build: (target: WaitTarget) => WaitOperation,
    isInScope: boolean,
  ): Promise<unknown> {
    this.waits.hidden.bypasses.beforeCall('wait');
    this.onFirstUse();
    return this.register(this.waits.begin(type, name, build), isInScope);
  }

  /** The job does not end before `run` has (rule H9). */
  runScope<T>(scope: NonCancelableScope, run: () => Promise<T>): Promise<T> {
    this.onFirstUse();
    return this.ends.scopes.run(scope, run);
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
    const hasSiblings = this.calls.onBegun(name);
    return { name, ...this.scope.allocate(name), begunAt: this.clock, hasSiblings };
  }

  private register(call: Call, isInScope: boolean): Promise<unknown> {
    call.isInScope = isInScope;
    this.waits.hidden.bypasses.afterCall(call);
    this.waits.onUnblocked();
    this.waits.droppedSignals.onCall(call);
    // Handlers that start together react in the same microtasks. A combinator belongs to the one that made the last call.
    if (reacting.delete(this)) reacting.add(this);
    if (!this.cancellation.holds(call)) this.calls.add(call);
    else if (this.ends.scopes.containsCaller())
      this.warnOnce(
        'outer job',
        `the call ${quoted(call.id)} is canceled inside job.nonCancelable(), because it was made on the outer job`,
        'make it on the job that the function receives',
      );
    this.schedule();
    return call.promise;
  }

  settle(call: Call, value?: unknown): void {
    if (this.cancellation.holdsFailure(call)) return;
    const { failure } = call;
    call.settledAt = this.clock;
    this.calls.onSettled(call);
    this.waits.onSettled(call);
    this.cancellation.onSettled(call);
    if (failure === undefined) return call.resolve(value);
    this.check.onRejected(call, failure.error);
    call.reject(failure.error);
  }

  onCombinator(combination: Combination): void {
    this.rechecks.onCombinator(this.clock, combination);
    this.combinations.add({ ...combination, isInScope: this.ends.scopes.containsCaller() });
    this.cancellation.inference?.compensations?.onCombinator(this.clock, combination);
    this.waits.droppedSignals.onCombinator(combination);
  }

  onBranchSettled(): void {
    this.host.probe?.onActivity();
  }

  onLoserRejected(loser: Loser, error: unknown): void {
    this.cancellation.inference?.onLoserRejected(loser, error);
  }

  runProbe(probe: LockProbe, conclude: () => KvdError | undefined): Promise<void> {
    return this.host.runProbe(probe, conclude);
  }

  get inputObserver(): InputObserver {
    return this.waits.droppedSignals;
  }

  warnOnce(subject: string, what: string, advice: string): void {
    const { context, reference } = this.host.dispatch;
    context.warnOnce(subject, `in job '${reference.id}' of queue '${reference.queue}', ${what}`, advice);
  }

  warnOfBlock(what: string, advice: string): void {
    this.host.warnOfBlock(what, advice);
  }

  failJob(error: KvdError): void {
    this.host.failJob(error);
  }

  failAttempt(error: unknown): void {
    this.host.failAttempt(error);
  }

  /** Returns true if other branches may be compensating. The end then proceeds when they have finished. */
  defersEnd(end: End, proceed: (failure?: Failure) => void): boolean {
    return this.ends.defers(end, proceed);
  }

  get hasDeferredEnd(): boolean {
    return !this.ends.isEmpty;
  }

  /** The handler receives no further outcome. `onEnd('drained')` follows when its running steps are stored. */
  onHandlerEnd(how: 'returned' | 'threw'): void {
    this.handlerEnd = how;
    if (how === 'returned') this.waits.returnSignals(true);
    this.schedule();
  }

  onCompleted(): void {
    this.waits.hidden.onCompleted(this.steps.outstanding, this.waits.outstanding);
  }

  /** Runs `action` when everything that the handler has asked for is stored. The job is not suspended meanwhile. */
  async whileIdle<T>(returnsSignals: boolean, action: () => Promise<T>): Promise<T> {
    this.holds += 1;
    if (returnsSignals) this.waits.returnSignals(true);
    try {
      await this.idle();
      return await action();
    } finally {
      this.holds -= 1;
      if (returnsSignals && this.handlerEnd === undefined) this.waits.returnSignals(false);
      this.schedule();
    }
  }

  idle(): Promise<void> {
    this.schedule();
    return new Promise((resolve) => this.idleWaiters.push(resolve));
  }

  /** The handler receives nothing more. The outcomes of the steps that have ended are still stored, if the job is held. */
  close(reason: unknown): void {
    if (this.phase === 'closed') return;
    this.phase = 'closed';
    this.timer.clear();
    this.steps.close(reason);
    this.cancellation.close(reason);
    this.ends.close();
    this.writes.dropNewCalls();
    this.progress.skip(false);
    this.schedule();
  }

  /** Lets the `finally` blocks of a closed execution run. */
  unwind(reason: unknown): void {
    this.waits.unwind(reason);
  }

  schedule(): void {
    this.turns.schedule();
  }

  /** Lets the handler run. It has reacted when the microtasks are done, which is before the next tick. */
  private react(action: () => void): void {
    reacting.add(this);
    queueMicrotask(() => nextTick(() => reacting.delete(this)));
    this.waits.hidden.bypasses.beforeRunning();
    this.schedule();
    action();
  }

  private takeTurn(): void {
    const { dispatch } = this.host;
    if (dispatch.isTransitioning) return this.turns.waitFor(dispatch.waitForTransition());
    if (this.phase === 'closed') return this.turnAfterClose(dispatch);
    if (dispatch.isEnded) return this.turnWhileSuspended();
    if (this.phase === 'unloaded' && !this.load()) return;
    if (!this.receiveEndedWaits(dispatch)) return;
    while (this.calls.hasUnmatched && this.phase === 'running') this.match(this.calls.takeUnmatched());
    if (this.phase !== 'running') return;
    const { children } = this.cancellation;
    if (children.hasUnasked) return this.turns.waitFor(cancelChildren(dispatch, children.takeUnasked()));
    if (this.waits.eventOrder.isExpectingEnds) return this.awaitExpectedEnds();
    const tracing = this.handlerEnd === undefined ? this.traceLosers() : undefined;
    if (tracing !== undefined) return this.turns.waitFor(tracing);
    if (this.holds === 0 && !this.progress.isOrdered && this.ends.isDue())
      return this.react(() => this.ends.takeNext());
    if (this.handlerEnd === undefined) this.waits.droppedSignals.check();
    if (this.phase !== 'running') return;
    if (this.handlerEnd === undefined && this.losers.revive()) return this.schedule();
    if (this.handleProgress()) return;
    const reordering = this.reordering();
    if (reordering !== undefined && reordering.type !== 'write') return this.turns.waitFor(reordering.run());
    if (reordering === undefined && this.handlerEnd === undefined && this.deliverNext()) return;
    const missing = this.missingBeforeNewCall();
    if (missing !== undefined) return this.awaitMissingCall(missing.outcome, missing.call.id);
    // No step starts meanwhile, because its outcome would precede the waits that are about to be moved.
    if (reordering !== undefined) return this.commit(dispatch, this.writes.takeBatch());
    if (this.isBlocked) {
      if (this.reviveLosers()) return this.schedule();
      // An earlier run may have gone on to await a loser again, and received its outcome. That must not be withdrawn.
      if (this.waits.hasEndedLoser(this.order.stored.outcomes) && this.writes.newCalls.length === 0) return;
    }
    this.advance(dispatch);
  }

  /** Rule H6. An earlier run has received every outcome that a stored step follows. */
  private reordering(): Reordering | undefined {
    const { next, received } = this.order;
    if (next === undefined || this.handlerEnd !== undefined || this.cancellation.isDue) return undefined;
    return Math.max(next.index, received) >= this.order.stored.steps
      ? this.waits.reorderingBefore(next)
      : undefined;
  }

  /** The handler receives nothing until these ends have their places. If they are not reported, all ends are read. */
  private awaitExpectedEnds(): void {
    if (!this.timer.hasElapsed('expected ends', EXPECTED_END_WAIT_MS)) return;
    this.timer.clear();
    const onRead = (waits: readonly StoredWait[]): void => {
      this.onWaitsEnded(waits);
      this.waits.eventOrder.stopExpecting();
    };
    this.turns.waitFor(this.store.readEnded().then(onRead));
  }

  /** Every stopped loser is traced again before the job may be suspended, and whenever it could be canceled. */
  private traceLosers(): Promise<unknown> | undefined {
    const { steps, waits, order, cancellation } = this;
    const isIdle = order.next === undefined && !steps.isRunning && steps.startable.length === 0;
    const includesAllStopped =
      isIdle || cancellation.isDue || cancellation.inference?.hasUnawaitedWaits === true;
    return (
      waits.traceLosers(order.throughNext(), includesAllStopped) ??
      waits.hidden.compareTraces(order.next?.receiver?.call, steps.outstanding, waits.outstanding)
    );
  }

  private turnAfterClose(dispatch: Dispatch): void {
    if (!dispatch.isEnded && !this.writes.isEmpty) return this.commit(dispatch, this.writes.takeBatch());
    for (const resolve of this.idleWaiters.splice(0)) resolve();
  }

  private turnWhileSuspended(): void {
    // A timer that keeps reporting progress is no reason to resume.
    this.progress.skip(false);
    const hasWork =
      this.handlerEnd !== undefined ||
      this.calls.hasUnmatched ||
      this.cancellation.isDue ||
      this.cancellation.isDelayed ||
      this.cancellation.children.hasUnasked ||
      this.ends.isDue() ||
      this.order.next !== undefined ||
      !this.writes.isEmpty ||
      this.idleWaiters.length > 0;
    if (hasWork) this.host.requestResume();
  }

  /** Returns false if the history is being read. */
  private load(): boolean {
    const history = this.store.load((retry) => this.host.onRetry(retry));
    if (history instanceof Promise) this.turns.waitFor(history.then((loaded) => this.onLoaded(loaded)));
    else this.onLoaded(history);
    return !(history instanceof Promise);
  }

  private onLoaded(history: StoredHistory): void {
    if (this.phase === 'closed') return;
    for (const { endMs, sinceMs } of history.waits) this.rechecks.onEvent(endMs ?? sinceMs ?? 0);
    this.feed.load(history);
    this.phase = 'running';
  }

  /** Returns false if the turn is over. */
  private receiveEndedWaits({ endedWaits }: Dispatch): boolean {
    for (let json = endedWaits.shift(); json !== undefined; json = endedWaits.shift()) {
      if (this.timer.purpose === 'announced end' || this.timer.purpose === 'expected ends')
        this.timer.clear();
      const ended = this.store.newlyEnded(json);
      if (ended instanceof Promise) {
        this.turns.waitFor(ended.then((waits) => this.onWaitsEnded(waits)));
        return false;
      }
      this.onWaitsEnded(ended);
    }
    return this.phase === 'running';
  }

  private onWaitsEnded(waits: readonly StoredWait[]): void {
    for (const { endMs = 0 } of waits) this.rechecks.onEvent(endMs);
    const hasOutcome = this.feed.onWaitsEnded(waits);
    const isIdle =
      this.steps.outstanding.size === 0 &&
      this.writes.isEmpty &&
      this.handlerEnd === undefined &&
      this.holds === 0;
    // A handler must not go on with an erased value just because it was cached.
    const mustReplay =
      (hasOutcome && this.options.alwaysReplay) || waits.some((wait) => this.waits.isErased(wait));
    if (mustReplay && isIdle) this.host.onEnd('replay');
  }

  private match(call: Call): void {
    if (call instanceof StepCall) this.steps.match(call);
    else if (call instanceof WaitCall) this.waits.match(call);
    this.check.onMatched(call);
  }

  /** A replay stores no progress. Returns true if the turn is over. */
  private handleProgress(): boolean {
    const { progress, order } = this;
    if (!progress.hasWaiters) return false;
    const { isOrdered } = progress;
    if (!order.isReplaying) {
      if (isOrdered) this.saveProgress();
    } else if (isOrdered) this.react(() => progress.skip(order.isReplayingSteps));
    else progress.skip(order.isReplayingSteps);
    return isOrdered;
  }

  private saveProgress(): void {
    const { isOrdered } = this.progress;
    const saved = this.progress.save((json) => this.store.saveProgress(json));
    this.turns.waitFor(saved.then((settle) => (isOrdered ? this.react(settle) : settle())));
  }

  /** Returns true if the turn is over. */
  private deliverNext(): boolean {
    const { order, cancellation } = this;
    if (cancellation.isPending && (this.check.firstMissing !== undefined || this.waits.hasUnclaimed()))
      cancellation.holdEarlySteps();
    // Promises that settle in a reaction are attributed to its handler, so two must not share their microtasks.
    if (reacting.size > 0 && (cancellation.isDue || order.next !== undefined)) {
      this.schedule();
      return true;
    }
    if (cancellation.isDue) {
      this.clock += 1;
      this.react(() => cancellation.raise());
      return true;
    }
    const outcome = order.next;
    if (outcome === undefined) return false;
    if (this.feed.isRequestAheadOfCalls(outcome) && this.awaitsCallsBeforeRequest()) return !this.isBlocked;
    const missing = this.check.missingBefore(outcome);
    if (missing !== undefined) {
      this.awaitMissingCall(missing, outcome.name);
      return true;
    }
    if (this.timer.purpose !== 'announced end') this.timer.clear();
    this.clock += 1;
    this.react(() => order.deliver(outcome));
    return true;
  }

  /** A limiter may delay these calls for any time. The wait is short only if the handler may have been changed. */
  private awaitsCallsBeforeRequest(): boolean {
    if (this.isBlocked) return true;
    const { check } = this;
    const isUnchanged = check.isStrict && !check.hasRetried && this.missingBeforeNewCall() === undefined;
    const waitMs = isUnchanged ? STALLED_REPLAY_MS : MISSING_CALL_WAIT_MS;
    this.hasAwaitedCalls ||= this.timer.hasElapsed(`request ${waitMs}`, waitMs);
    return !this.hasAwaitedCalls;
  }

  /** True if the handler waits for something other than its calls. */
  private get isBlocked(): boolean {
    const isRunning = this.handlerEnd === undefined && this.idleWaiters.length + this.holds === 0;
    return (
      isRunning && this.steps.outstanding.size === 0 && !this.isWaiting && this.waits.awaited.length === 0
    );
  }

  /**
   * A blocked handler may need what a loser holds, such as a lock. So the losers go on after a while, and at once if the
   * history shows that an earlier run has let them. Returns true if they do.
   */
  private reviveLosers(): boolean {
    const { waits, order } = this;
    if (!waits.hasStoppedLosers) return false;
    // A loser that has received a cancellation has left no outcome of its own in the history.
    if (this.cancellation.isOverdue) return waits.reviveLosers();
    if (this.check.firstMissing !== undefined && !this.cancellation.inference?.hasUnawaitedWaits)
      return order.following !== undefined && waits.reviveLosers(order.following);
    return this.timer.hasElapsed(`blocked ${this.calls.length}`, BLOCKED_MS) && waits.reviveLosers();
  }

  private missingBeforeNewCall(): { readonly outcome: Outcome; readonly call: Call } | undefined {
    if (!this.check.isStrict && (this.handlerEnd !== undefined || !this.order.isReplaying)) return undefined;
    return this.check.missingBeforeNewCall(() => [...this.steps.startable, ...this.writes.newCalls]);
  }

  private awaitMissingCall(outcome: Outcome, instead: string): void {
    if (this.handlerEnd === undefined) {
      if (!this.timer.hasElapsed(`missing ${outcome.index}`, MISSING_CALL_WAIT_MS)) return;
      this.timer.clear();
      if (this.cancellation.onReplayStalled()) return this.schedule();
    }
    this.failJob(this.check.missingCallError(outcome, instead));
  }

  /** The handler has received all that it can. Starts its new steps, writes, and ends or suspends the job. */
  private advance(dispatch: Dispatch): void {
    const { steps, writes, progress, handlerEnd } = this;
    const isHandingOver =
      steps.startable.length > 0 &&
      handlerEnd === undefined &&
      this.holds === 0 &&
      this.host.shouldHandOver(steps.longestMs);
    if (steps.startable.length > 0 && !isHandingOver) {
      Object.assign(this.order.stored, { outcomes: 0, steps: 0 });
      steps.startAll();
      // A function runs at once, and may have made further calls.
      return this.schedule();
    }
    const refusal = handlerEnd === undefined ? this.cancellation.inference?.refusal() : undefined;
    if (refusal !== undefined) return this.failJob(refusal);
    if (handlerEnd === undefined) this.cancellation.advance();
    const versionCheck = writes.checkVersion(dispatch);
    if (versionCheck !== undefined) return this.turns.waitFor(versionCheck);
    const isIdle = handlerEnd === undefined && !steps.isRunning && this.isWaiting;
    const loserCheck = isIdle ? this.losers.check(dispatch) : undefined;
    if (loserCheck !== undefined) return this.turns.waitFor(loserCheck);
    const maySuspend = (): boolean =>
      handlerEnd === undefined &&
      !isHandingOver &&
      !steps.isRunning &&
      this.holds === 0 &&
      writes.isEmpty &&
      this.order.next === undefined &&
      // The handler may be waiting for a timer of its own, which every eviction would restart.
      !this.waits.awaitsOnlyLosers &&
      this.isWaiting &&
      !this.cancellation.isDelayed &&
      !this.isReplayStalled;
    const isLive = !this.order.isReplaying || handlerEnd !== undefined || this.holds > 0;
    if (writes.isEmpty && progress.isUnsaved && (isLive || maySuspend())) return this.saveProgress();
    const batch = writes.takeBatch();
    const allowsSuspension = batch.writes.every((write) => write.allowsSuspension?.()) && !progress.isUnsaved;
    const isEndAnnounced = this.timer.isRunningFor('announced end');
    if (this.phase === 'running' && allowsSuspension && !isEndAnnounced && maySuspend())
      return this.suspend(dispatch, batch);
    if (batch.writes.length > 0) return this.commit(dispatch, batch);
    if (this.phase !== 'running' || !writes.isEmpty) return this.schedule();

    for (const resolve of this.idleWaiters.splice(0)) resolve();
    if (isHandingOver && !steps.isRunning) this.host.onEnd('handed-over');
    if (handlerEnd === undefined) return;
    const mustWait =
      steps.isRunningForHandler &&
      (handlerEnd === 'threw' || !this.timer.hasElapsed('leftover steps', LEFTOVER_STEP_WAIT_MS));
    if (!mustWait) this.host.onEnd('drained');
  }

  private commit(dispatch: Dispatch, batch: Batch): void {
    const { operations, writes } = batch;
    const isOnce = writes[0]?.isolation === 'once';
    const committed =
      operations.length === 0
        ? Promise.resolve(0)
        : isOnce
          ? dispatch.commitOnce(operations)
          : dispatch.commit(operations);
    this.turns.waitFor(this.writes.settle(batch, committed));
  }

  private suspend(dispatch: Dispatch, batch: Batch): void {
    this.timer.clear();
    const suspended = dispatch.suspend(
      batch.operations,
      this.hasEventHistory ? this.cachedHandler(dispatch) : null,
    );
    this.turns.waitFor(
      this.writes.settle(batch, suspended).then(() => {
        if (this.phase !== 'running') return;
        if (!dispatch.isEnded) {
          if (dispatch.endedWaits.length === 0 && this.writes.isEmpty)
            this.timer.hasElapsed('announced end', ANNOUNCED_END_WAIT_MS);
          return;
        }
        this.rechecks.onSuspended(this.clock, dispatch.assigned.startMs);
        this.cancellation.inference?.onSuspended();
        this.host.onEnd('suspended');
      }),
    );
  }

  private get suspension(): Suspension {
    const { steps, waits, calls, clock } = this;
    const hasBegunWait =
      steps.isBackingOff || calls.hasJustBegun((call) => call instanceof WaitCall && waits.isPending(call));
    return {
      clock,
      hasBegunWait,
      mayBeBehindLoser: this.losers.needsRecheck,
      countPending: () => steps.outstanding.size + waits.awaited.length,
    };
  }

  /** True for a while if a branch of a replay has not reached its next call, although the history has its outcome. */
  private get isReplayStalled(): boolean {
    const { check, suspension } = this;
    return (
      this.order.isReplaying &&
      (this.rechecks.hasBlockedBranch(suspension) || (check.isStrict && !suspension.hasBegunWait)) &&
      check.firstMissing !== undefined &&
      !this.timer.hasElapsed(`stalled ${this.clock}`, STALLED_REPLAY_MS)
    );
  }

  private cachedHandler({ assigned }: Dispatch): CachedHandler {
    const { rechecks, suspension } = this;
    if (this.options.isWorkflow && rechecks.isStalled(suspension, assigned.startMs)) unwindEvicted();
    return {
      seenSequence: this.store.seenSequence,
      recheckMs: rechecks.delayMs(suspension, assigned.startMs),
    };
  }

  /** If the handler has thrown the error of a step at once: how to replay without it, or why that is impossible. */
  afterUnrecognizedError(thrown: unknown): SkippedErrors | KvdError | undefined {
    const call = this.calls.justRejectedWith(thrown);
    return call instanceof StepCall
      ? this.check.afterEscapedError(call, this.steps.hasLaterResult(call))
      : undefined;
  }

  /** True if the handler has received KVD_JOB_CANCELED. */
  get isCanceled(): boolean {
    return this.cancellation.isRaised;
  }

  /** True if the job was asked to cancel, and no call could receive that. */
  get hasIgnoredCancellation(): boolean {
    return this.cancellation.isPending;
  }

  /** The operations that tell the next attempt what to reopen. They belong in the transaction that ends this one. */
  retryOperations(thrown: unknown, isFinal: boolean): TxnOperation[] {
    return this.calls.retryOperations(thrown, isFinal, this.cancellation);
  }
}
