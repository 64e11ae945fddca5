/**
 * Advances an execution (execution.ts). A turn does one thing: it gives the handler the next outcome, or else starts its new steps
 * and writes what is pending, or else suspends the job.
 *
 * Rule H2: the handler has reacted to an outcome before it receives the next, and receives none while a write is in flight.
 * Why: the order in which it receives outcomes is then the order in which they are stored, which a replay follows.
 */
import type { CachedHandler, StoredHistory, StoredWait } from '@kvd/protocol';
import type { Dispatch } from '../dispatch.js';
import { unwindEvicted } from '../evicted-handlers.js';
import type { Call } from './call.js';
import type { CallLog } from './call-log.js';
import type { Cancellation } from './cancellation/cancellation.js';
import type { DeferredEnds } from './cancellation/deferred-ends.js';
import { cancelChildren } from './cancellation/propagate.js';
import type { Combinations } from './combinations.js';
import type { CallContext, ExecutionHost } from './context.js';
import { HistoryFeed } from './history-feed.js';
import type { Progress } from './progress.js';
import { reacting } from './reacting.js';
import type { Rechecks, Suspension } from './rechecks.js';
import type { ReplayCheck } from './replay-check.js';
import type { Outcome } from './replay-order.js';
import { StepCall, type Steps } from './steps.js';
import { StoppedLosers } from './stopped-losers.js';
import { TurnLoop } from './turn-loop.js';
import { TurnTimer } from './turn-timer.js';
import { WaitCall } from './wait-call.js';
import type { Reordering } from './wait-order.js';
import type { Waits } from './waits.js';
import type { Batch } from './write-queue.js';

/** The parts of the execution. */
export interface TurnContext extends CallContext {
  readonly steps: Steps;
  readonly waits: Waits;
  readonly calls: CallLog;
  readonly combinations: Combinations;
  readonly cancellation: Cancellation;
  readonly ends: DeferredEnds;
  readonly progress: Progress;
  readonly check: ReplayCheck;
  readonly rechecks: Rechecks;
  readonly isWaiting: boolean;
  clock: number;
  react(action: () => void): void;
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

export class Turns {
  phase: 'unloaded' | 'running' | 'closed' = 'unloaded';
  private handlerEnd: 'returned' | 'threw' | undefined;
  private readonly feed: HistoryFeed;
  private readonly losers: StoppedLosers;
  private readonly loop = new TurnLoop(
    () => this.takeTurn(),
    (error) => this.context.failAttempt(error),
  );
  private readonly timer = new TurnTimer(() => this.schedule());
  private readonly idleWaiters: (() => void)[] = [];
  /** How many callers of whileIdle() keep the job from being suspended. */
  private holds = 0;
  /** True once a request to cancel no longer waits for the calls that precede it. */
  private hasAwaitedCalls = false;

  constructor(
    private readonly context: TurnContext,
    private readonly host: ExecutionHost,
  ) {
    const { steps, waits, combinations, cancellation, check } = context;
    this.feed = new HistoryFeed(context, steps, waits, cancellation, check);
    this.losers = new StoppedLosers(context, waits, combinations, () => steps.outstanding.size);
  }

  get isBusy(): boolean {
    return this.loop.isBusy;
  }

  schedule(): void {
    this.loop.schedule();
  }

  onHandlerEnd(how: 'returned' | 'threw'): void {
    this.handlerEnd = how;
    if (how === 'returned') this.context.waits.returnSignals(true);
    this.schedule();
  }

  close(): void {
    this.phase = 'closed';
    this.timer.clear();
  }

  async whileIdle<T>(returnsSignals: boolean, action: () => Promise<T>): Promise<T> {
    const { waits } = this.context;
    this.holds += 1;
    if (returnsSignals) waits.returnSignals(true);
    try {
      await this.idle();
      return await action();
    } finally {
      this.holds -= 1;
      if (returnsSignals && this.handlerEnd === undefined) waits.returnSignals(false);
      this.schedule();
    }
  }

  idle(): Promise<void> {
    this.schedule();
    return new Promise((resolve) => this.idleWaiters.push(resolve));
  }

  private takeTurn(): void {
    const { waits, calls, order, writes, cancellation, ends, progress } = this.context;
    const { dispatch } = this.host;
    if (dispatch.isTransitioning) return this.loop.waitFor(dispatch.waitForTransition());
    if (this.phase === 'closed') return this.turnAfterClose(dispatch);
    if (dispatch.isEnded) return this.turnWhileSuspended();
    if (this.phase === 'unloaded' && !this.load()) return;
    if (!this.receiveEndedWaits(dispatch)) return;
    while (calls.hasUnmatched && this.phase === 'running') this.match(calls.takeUnmatched());
    if (this.phase !== 'running') return;
    const { children } = cancellation;
    if (children.hasUnasked) return this.loop.waitFor(cancelChildren(dispatch, children.takeUnasked()));
    if (waits.eventOrder.isExpectingEnds) return this.awaitExpectedEnds();
    const tracing = this.handlerEnd === undefined ? this.traceLosers() : undefined;
    if (tracing !== undefined) return this.loop.waitFor(tracing);
    if (this.holds === 0 && !progress.isOrdered && ends.isDue())
      return this.context.react(() => ends.takeNext());
    if (this.handlerEnd === undefined) waits.droppedSignals.check();
    if (this.phase !== 'running') return;
    if (this.handlerEnd === undefined && this.losers.revive()) return this.schedule();
    if (this.handleProgress()) return;
    const reordering = this.reordering();
    if (reordering !== undefined && reordering.type !== 'write') return this.loop.waitFor(reordering.run());
    if (reordering === undefined && this.handlerEnd === undefined && this.deliverNext()) return;
    const missing = this.missingBeforeNewCall();
    if (missing !== undefined) return this.awaitMissingCall(missing.outcome, missing.call.id);
    // No step starts meanwhile, because its outcome would precede the waits that are about to be moved.
    if (reordering !== undefined) return this.commit(dispatch, writes.takeBatch());
    if (this.isBlocked) {
      if (this.reviveLosers()) return this.schedule();
      // An earlier run may have gone on to await a loser again, and received its outcome. That must not be withdrawn.
      if (waits.hasEndedLoser(order.stored.outcomes) && writes.newCalls.length === 0) return;
    }
    this.advance(dispatch);
  }

  /** Rule H6. An earlier run has received every outcome that a stored step follows. */
  private reordering(): Reordering | undefined {
    const { waits, order, cancellation } = this.context;
    const { next, received } = order;
    if (next === undefined || this.handlerEnd !== undefined || cancellation.isDue) return undefined;
    return Math.max(next.index, received) >= order.stored.steps ? waits.reorderingBefore(next) : undefined;
  }

  /** The handler receives nothing until these ends have their places. If they are not reported, all ends are read. */
  private awaitExpectedEnds(): void {
    if (!this.timer.hasElapsed('expected ends', EXPECTED_END_WAIT_MS)) return;
    this.timer.clear();
    const onRead = (waits: readonly StoredWait[]): void => {
      this.onWaitsEnded(waits);
      this.context.waits.eventOrder.stopExpecting();
    };
    this.loop.waitFor(this.context.store.readEnded().then(onRead));
  }

  /** Every stopped loser is traced again before the job may be suspended, and whenever it could be canceled. */
  private traceLosers(): Promise<unknown> | undefined {
    const { steps, waits, order, cancellation } = this.context;
    const isIdle = order.next === undefined && !steps.isRunning && steps.startable.length === 0;
    const includesAllStopped =
      isIdle || cancellation.isDue || cancellation.inference?.hasUnawaitedWaits === true;
    return waits.traceLosers(order.throughNext(), includesAllStopped);
  }

  private turnAfterClose(dispatch: Dispatch): void {
    const { writes } = this.context;
    if (!dispatch.isEnded && !writes.isEmpty) return this.commit(dispatch, writes.takeBatch());
    for (const resolve of this.idleWaiters.splice(0)) resolve();
  }

  private turnWhileSuspended(): void {
    const { calls, order, writes, cancellation, ends, progress } = this.context;
    // A timer that keeps reporting progress is no reason to resume.
    progress.skip(false);
    const hasWork =
      this.handlerEnd !== undefined ||
      calls.hasUnmatched ||
      cancellation.isDue ||
      cancellation.isDelayed ||
      cancellation.children.hasUnasked ||
      ends.isDue() ||
      order.next !== undefined ||
      !writes.isEmpty ||
      this.idleWaiters.length > 0;
    if (hasWork) this.host.requestResume();
  }

  /** Returns false if the history is being read. */
  private load(): boolean {
    const history = this.context.store.load((retry) => this.host.onRetry(retry));
    if (history instanceof Promise) this.loop.waitFor(history.then((loaded) => this.onLoaded(loaded)));
    else this.onLoaded(history);
    return !(history instanceof Promise);
  }

  private onLoaded(history: StoredHistory): void {
    if (this.phase === 'closed') return;
    for (const { endMs, sinceMs } of history.waits) this.context.rechecks.onEvent(endMs ?? sinceMs ?? 0);
    this.feed.load(history);
    this.phase = 'running';
  }

  /** Returns false if the turn is over. */
  private receiveEndedWaits({ endedWaits }: Dispatch): boolean {
    for (let json = endedWaits.shift(); json !== undefined; json = endedWaits.shift()) {
      if (this.timer.purpose === 'announced end' || this.timer.purpose === 'expected ends')
        this.timer.clear();
      const ended = this.context.store.newlyEnded(json);
      if (ended instanceof Promise) {
        this.loop.waitFor(ended.then((waits) => this.onWaitsEnded(waits)));
        return false;
      }
      this.onWaitsEnded(ended);
    }
    return this.phase === 'running';
  }

  private onWaitsEnded(ended: readonly StoredWait[]): void {
    const { steps, waits, writes, rechecks, options } = this.context;
    for (const { endMs = 0 } of ended) rechecks.onEvent(endMs);
    const hasOutcome = this.feed.onWaitsEnded(ended);
    const isIdle =
      steps.outstanding.size === 0 && writes.isEmpty && this.handlerEnd === undefined && this.holds === 0;
    // A handler must not go on with an erased value just because it was cached.
    const mustReplay = (hasOutcome && options.alwaysReplay) || ended.some((wait) => waits.isErased(wait));
    if (mustReplay && isIdle) this.host.onEnd('replay');
  }

  private match(call: Call): void {
    const { steps, waits, check } = this.context;
    if (call instanceof StepCall) steps.match(call);
    else if (call instanceof WaitCall) waits.match(call);
    check.onMatched(call);
  }

  /** A replay stores no progress. Returns true if the turn is over. */
  private handleProgress(): boolean {
    const { progress, order } = this.context;
    if (!progress.hasWaiters) return false;
    const { isOrdered } = progress;
    if (!order.isReplaying) {
      if (isOrdered) this.saveProgress();
    } else if (isOrdered) this.context.react(() => progress.skip(order.isReplayingSteps));
    else progress.skip(order.isReplayingSteps);
    return isOrdered;
  }

  private saveProgress(): void {
    const { store, progress } = this.context;
    const { isOrdered } = progress;
    const saved = progress.save((json) => store.saveProgress(json));
    this.loop.waitFor(saved.then((settle) => (isOrdered ? this.context.react(settle) : settle())));
  }

  /** Returns true if the turn is over. */
  private deliverNext(): boolean {
    const { waits, order, check, cancellation } = this.context;
    if (cancellation.isPending && (check.firstMissing !== undefined || waits.hasUnclaimed()))
      cancellation.holdEarlySteps();
    // Promises that settle in a reaction are attributed to its handler, so two must not share their microtasks.
    if (reacting.size > 0 && (cancellation.isDue || order.next !== undefined)) {
      this.schedule();
      return true;
    }
    if (cancellation.isDue) {
      this.context.clock += 1;
      this.context.react(() => cancellation.raise());
      return true;
    }
    const outcome = order.next;
    if (outcome === undefined) return false;
    if (this.feed.isRequestAheadOfCalls(outcome) && this.awaitsCallsBeforeRequest()) return !this.isBlocked;
    const missing = check.missingBefore(outcome);
    if (missing !== undefined) {
      this.awaitMissingCall(missing, outcome.name);
      return true;
    }
    if (this.timer.purpose !== 'announced end') this.timer.clear();
    this.context.clock += 1;
    this.context.react(() => order.deliver(outcome));
    return true;
  }

  /** A limiter may delay these calls for any time. The wait is short only if the handler may have been changed. */
  private awaitsCallsBeforeRequest(): boolean {
    if (this.isBlocked) return true;
    const { check } = this.context;
    const isUnchanged = check.isStrict && !check.hasRetried && this.missingBeforeNewCall() === undefined;
    const waitMs = isUnchanged ? STALLED_REPLAY_MS : MISSING_CALL_WAIT_MS;
    this.hasAwaitedCalls ||= this.timer.hasElapsed(`request ${waitMs}`, waitMs);
    return !this.hasAwaitedCalls;
  }

  /** True if the handler waits for something other than its calls. */
  private get isBlocked(): boolean {
    const { steps, waits } = this.context;
    const isRunning = this.handlerEnd === undefined && this.idleWaiters.length + this.holds === 0;
    return isRunning && steps.outstanding.size === 0 && !this.context.isWaiting && waits.awaited.length === 0;
  }

  /**
   * A blocked handler may need what a loser holds, such as a lock. So the losers go on after a while, and at once if the
   * history shows that an earlier run has let them. Returns true if they do.
   */
  private reviveLosers(): boolean {
    const { waits, calls, order, check, cancellation } = this.context;
    if (!waits.hasStoppedLosers) return false;
    // A loser that has received a cancellation has left no outcome of its own in the history.
    if (cancellation.isOverdue) return waits.reviveLosers();
    if (check.firstMissing !== undefined && !cancellation.inference?.hasUnawaitedWaits)
      return order.following !== undefined && waits.reviveLosers(order.following);
    return this.timer.hasElapsed(`blocked ${calls.length}`, BLOCKED_MS) && waits.reviveLosers();
  }

  private missingBeforeNewCall(): { readonly outcome: Outcome; readonly call: Call } | undefined {
    const { steps, order, writes, check } = this.context;
    if (!check.isStrict && (this.handlerEnd !== undefined || !order.isReplaying)) return undefined;
    return check.missingBeforeNewCall(() => [...steps.startable, ...writes.newCalls]);
  }

  private awaitMissingCall(outcome: Outcome, instead: string): void {
    const { check, cancellation } = this.context;
    if (this.handlerEnd === undefined) {
      if (!this.timer.hasElapsed(`missing ${outcome.index}`, MISSING_CALL_WAIT_MS)) return;
      this.timer.clear();
      if (cancellation.onReplayStalled()) return this.schedule();
    }
    this.context.failJob(check.missingCallError(outcome, instead));
  }

  /** The handler has received all that it can. Starts its new steps, writes, and ends or suspends the job. */
  private advance(dispatch: Dispatch): void {
    const { steps, waits, order, writes, cancellation, progress } = this.context;
    const { handlerEnd } = this;
    const isHandingOver =
      steps.startable.length > 0 &&
      handlerEnd === undefined &&
      this.holds === 0 &&
      this.host.shouldHandOver(steps.longestMs);
    if (steps.startable.length > 0 && !isHandingOver) {
      Object.assign(order.stored, { outcomes: 0, steps: 0 });
      steps.startAll();
      // A function runs at once, and may have made further calls.
      return this.schedule();
    }
    const refusal = handlerEnd === undefined ? cancellation.inference?.refusal() : undefined;
    if (refusal !== undefined) return this.context.failJob(refusal);
    if (handlerEnd === undefined) cancellation.advance();
    const versionCheck = writes.checkVersion(dispatch);
    if (versionCheck !== undefined) return this.loop.waitFor(versionCheck);
    const isIdle = handlerEnd === undefined && !steps.isRunning && this.context.isWaiting;
    const loserCheck = isIdle ? this.losers.check(dispatch) : undefined;
    if (loserCheck !== undefined) return this.loop.waitFor(loserCheck);
    const maySuspend = (): boolean =>
      handlerEnd === undefined &&
      !isHandingOver &&
      !steps.isRunning &&
      this.holds === 0 &&
      writes.isEmpty &&
      order.next === undefined &&
      // The handler may be waiting for a timer of its own, which every eviction would restart.
      !waits.awaitsOnlyLosers &&
      this.context.isWaiting &&
      !cancellation.isDelayed &&
      !this.isReplayStalled;
    const isLive = !order.isReplaying || handlerEnd !== undefined || this.holds > 0;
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
    this.loop.waitFor(this.context.writes.settle(batch, committed));
  }

  private suspend(dispatch: Dispatch, batch: Batch): void {
    const { writes, cancellation, rechecks } = this.context;
    this.timer.clear();
    const suspended = dispatch.suspend(
      batch.operations,
      this.context.hasEventHistory ? this.cachedHandler(dispatch) : null,
    );
    this.loop.waitFor(
      writes.settle(batch, suspended).then(() => {
        if (this.phase !== 'running') return;
        if (!dispatch.isEnded) {
          if (dispatch.endedWaits.length === 0 && writes.isEmpty)
            this.timer.hasElapsed('announced end', ANNOUNCED_END_WAIT_MS);
          return;
        }
        rechecks.onSuspended(this.context.clock, dispatch.assigned.startMs);
        cancellation.inference?.onSuspended();
        this.host.onEnd('suspended');
      }),
    );
  }

  private get suspension(): Suspension {
    const { steps, waits, calls, clock } = this.context;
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
    const { order, check, rechecks } = this.context;
    const { suspension } = this;
    return (
      order.isReplaying &&
      (rechecks.hasBlockedBranch(suspension) || (check.isStrict && !suspension.hasBegunWait)) &&
      check.firstMissing !== undefined &&
      !this.timer.hasElapsed(`stalled ${this.context.clock}`, STALLED_REPLAY_MS)
    );
  }

  private cachedHandler({ assigned }: Dispatch): CachedHandler {
    const { store, rechecks, options } = this.context;
    const { suspension } = this;
    if (options.isWorkflow && rechecks.isStalled(suspension, assigned.startMs)) unwindEvicted();
    return {
      seenSequence: store.seenSequence,
      recheckMs: rechecks.delayMs(suspension, assigned.startMs),
    };
  }
}
