/**
 * Advances an execution (execution.ts). A turn does one thing: it gives the handler the next outcome, or else starts its new steps
 * and writes what is pending, or else suspends the job.
 *
 * Rule H2: the handler has reacted to an outcome before it receives the next, and receives none while a write is in flight.
 * Why: the order in which it receives outcomes is then the order in which they are stored, which a replay follows.
 */
import {
  COMPENSATION_RECORD,
  type KvdError,
  PATCH_STEP_PREFIX,
  type StoredHistory,
  type StoredWait,
  type TxnOperation,
} from '@kvd/store-protocol';
import type { Dispatch } from '../dispatch.js';
import { type Call, isRefusal, refusalError } from './call.js';
import type { ExecutionHost } from './context.js';
import { HistoryFeed } from './history-feed.js';
import type { ReplayContext, Patches } from './patches.js';
import type { Progress } from './progress.js';
import { recheckDelayMs } from './rechecks.js';
import type { ReplayCheck } from './replay-check.js';
import type { Outcome } from './replay-order.js';
import { StepCall } from './step-call.js';
import { TurnLoop } from './turn-loop.js';
import { TurnTimer } from './turn-timer.js';
import { WaitCall } from './wait-call.js';
import type { Reordering } from './wait-order.js';
import type { WriteBatch } from './write-queue.js';

/** The parts of the execution. */
export interface TurnContext extends ReplayContext {
  readonly patches: Patches;
  readonly progress: Progress;
  readonly check: ReplayCheck;
  readonly isWaiting: boolean;
  readonly isUsed: boolean;
  readonly forbiddenCall: KvdError | undefined;
  clock: number;
}

/** How long a replay waits for a call that its history has. The handler may be waiting for a limiter, or for its own I/O. */
const MISSING_CALL_WAIT_MS = 5_000;
/** How long a handler that has ended waits for the steps that it has left running, which may never end. */
const LEFTOVER_STEP_WAIT_MS = 10_000;
/** How long to wait for the end of a wait that the cluster has announced. */
const ANNOUNCED_END_WAIT_MS = 1_000;
/** How long to wait for the report of an end that is known to be stored, before it is read. */
const EXPECTED_END_WAIT_MS = 2_000;

export class Turns {
  phase: 'unloaded' | 'running' | 'closed' = 'unloaded';
  handlerEnd: 'returned' | 'threw' | undefined;
  readonly feed: HistoryFeed;
  readonly loop = new TurnLoop(
    () => this.takeTurn(),
    (error) => this.host.failAttempt(error),
  );
  readonly timer = new TurnTimer(() => this.loop.schedule());
  private readonly idleWaiters: (() => void)[] = [];
  /** How many callers of whileIdle() keep the job from being suspended. */
  private holds = 0;
  /** True if the handler has received the outcome of a child that has since been erased. */
  private hasErasedOutcome = false;
  /** When a wait last began or ended, on the cluster's clock. */
  private lastEventMs = 0;
  /** Settles the reports of progress that have just been stored. */
  private settleProgress: (() => void) | undefined;

  constructor(
    private readonly context: TurnContext,
    readonly host: ExecutionHost,
  ) {
    this.feed = new HistoryFeed(context, context.patches, context.check);
  }

  /** The handler receives no further outcome. `onEnd('drained')` follows when its running steps are stored. */
  onHandlerEnd(how: 'returned' | 'threw'): void {
    this.handlerEnd = how;
    if (how === 'returned') this.context.waits.returnSignals(true);
    this.loop.schedule();
  }

  close(): void {
    this.phase = 'closed';
    this.timer.clear();
  }

  /** Runs `action` when everything that the handler has asked for is stored. The job is not suspended meanwhile. */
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
      this.loop.schedule();
    }
  }

  idle(): Promise<void> {
    this.loop.schedule();
    return new Promise((resolve) => this.idleWaiters.push(resolve));
  }

  private takeTurn(): void {
    const { waits, calls, flow, patches } = this.context;
    const { dispatch } = this.host;
    const { settleProgress } = this;
    this.settleProgress = undefined;
    if (settleProgress !== undefined) return this.context.react(settleProgress);
    if (dispatch.isTransitioning) return this.loop.waitFor(dispatch.waitForTransition());
    if (this.phase === 'closed') return this.turnAfterClose(dispatch);
    if (dispatch.isEnded) return this.turnWhileSuspended();
    if (this.phase === 'unloaded' && !this.load()) return;
    if (!this.receiveEndedWaits(dispatch)) return;
    while (calls.hasUnmatched && this.phase === 'running') this.match(calls.takeUnmatched());
    if (this.phase !== 'running') return;
    if (waits.eventOrder.isExpectingEnds) return this.awaitExpectedEnds();
    if (flow.takeTurn()) return;
    if (patches.takeTurn()) return;
    if (this.handleProgress()) return;
    if (this.context.store.isRetryDeferred) return this.replayFailure(dispatch);
    const reordering = this.reordering();
    if (reordering !== undefined && reordering.type !== 'write') return this.loop.waitFor(reordering.run());
    if (reordering === undefined && this.handlerEnd === undefined && this.deliverNext()) return;
    const missing = this.missingBeforeNewCall();
    if (missing !== undefined) return this.awaitMissingCall(missing.outcome, missing.call.id);
    // No step starts meanwhile, because its outcome would precede the waits that are about to be moved.
    if (reordering !== undefined) return this.commitWaits(dispatch);
    this.advance(dispatch);
  }

  /** Rule H13. This run receives what is stored and starts nothing. It stores the ids of its calls, for the run that carries out the retry. */
  private replayFailure(dispatch: Dispatch): void {
    const { writes, isUsed } = this.context;
    if (this.handlerEnd === undefined && (!isUsed || this.deliverNext() || this.mayMakeMissingCall())) return;
    this.saveCallRecords(dispatch, () => {
      writes.drop(() => true);
      dispatch.hasReplayedFailure = true;
      this.host.onEnd('replay');
    });
  }

  /**
   * The handler may be awaiting something of its own before its next call. One that has gone on to another call has changed, and would
   * wait for ever. The run that carries out the retry decides whether that code fits.
   */
  private mayMakeMissingCall(): boolean {
    const { check, calls } = this.context;
    const missing = check.firstMissing;
    if (missing === undefined) return false;
    if (this.beginDelayed()) return true;
    const hasGoneOn = calls.calls.some((call) => !call.isSettled);
    return !hasGoneOn || !this.timer.hasElapsed(`missing ${missing.index}`, MISSING_CALL_WAIT_MS);
  }

  /** Rule H6. An earlier run has received every outcome that a stored step follows. */
  private reordering(): Reordering | undefined {
    const { waits, order } = this.context;
    const { next, received } = order;
    if (next === undefined || this.handlerEnd !== undefined) return undefined;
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

  private turnAfterClose(dispatch: Dispatch): void {
    const { writes } = this.context;
    if (!dispatch.isEnded && !writes.isEmpty) return this.commit(dispatch, writes.takeBatch());
    for (const resolve of this.idleWaiters.splice(0)) resolve();
  }

  private turnWhileSuspended(): void {
    const { calls, order, writes, flow, patches, progress } = this.context;
    // A timer that keeps reporting progress is no reason to resume.
    progress.skip(false);
    const hasWork =
      this.handlerEnd !== undefined ||
      calls.hasUnmatched ||
      flow.hasWork ||
      patches.hasUndecided ||
      order.next !== undefined ||
      !writes.isEmpty ||
      this.idleWaiters.length > 0;
    if (hasWork) this.host.requestResume();
  }

  /** Returns false if the history is being read. */
  private load(): boolean {
    const history = this.context.store.load(this.context.options.isWorkflow);
    if ('then' in history) this.loop.waitFor(history.then((loaded) => this.onLoaded(loaded)));
    else this.onLoaded(history);
    return !('then' in history);
  }

  private onLoaded(history: StoredHistory): void {
    if (this.phase === 'closed') return;
    for (const { endMs, sinceMs } of history.waits)
      this.lastEventMs = Math.max(this.lastEventMs, endMs ?? sinceMs ?? 0);
    this.context.origin.onLoaded(history);
    this.context.ids.onLoaded(history);
    const { record, notes } = this.host.dispatch;
    // Rule J12: after a timeout in its first step, the parent would take a job without a history for one with nothing to undo.
    if (
      this.context.options.isWorkflow &&
      record.attemptTimeoutMs !== undefined &&
      notes.hasParent &&
      !notes.hasHistory
    )
      this.context.ids.touch();
    this.feed.load(history);
    this.phase = 'running';
    if (this.context.forbiddenCall !== undefined) this.context.forbid(this.context.forbiddenCall);
  }

  /** Returns false if the turn is over. */
  private receiveEndedWaits({ endedWaits }: Dispatch): boolean {
    for (let json = endedWaits.shift(); json !== undefined; json = endedWaits.shift()) {
      if (this.timer.purpose === 'announced end' || this.timer.purpose === 'expected ends')
        this.timer.clear();
      const ended = this.context.store.newlyEnded(json);
      if ('then' in ended) {
        this.loop.waitFor(ended.then((waits) => this.onWaitsEnded(waits)));
        return false;
      }
      this.onWaitsEnded(ended);
    }
    return this.phase === 'running';
  }

  private onWaitsEnded(ended: readonly StoredWait[]): void {
    const { steps, waits, writes, options } = this.context;
    for (const { endMs = 0 } of ended) this.lastEventMs = Math.max(this.lastEventMs, endMs);
    const hasOutcome = this.feed.onWaitsEnded(ended);
    const isIdle =
      steps.outstanding.size === 0 && writes.isEmpty && this.handlerEnd === undefined && this.holds === 0;
    // A handler must not go on with an erased value just because it was cached.
    this.hasErasedOutcome ||= ended.some((wait) => waits.isErased(wait));
    const mustReplay = (hasOutcome && options.alwaysReplay) || this.hasErasedOutcome;
    if (mustReplay && isIdle) this.host.onEnd('replay');
  }

  private match(call: Call): void {
    const { steps, waits, check, origin } = this.context;
    if (call instanceof StepCall) steps.match(call);
    else if (call instanceof WaitCall) waits.match(call);
    origin.onMatched(call);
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
    this.loop.waitFor(
      saved.then((settle) => {
        if (isOrdered) this.settleProgress = settle;
        else settle();
      }),
    );
  }

  /** Returns true if the turn is over. */
  private deliverNext(): boolean {
    const { order, check } = this.context;
    const outcome = order.next;
    if (outcome === undefined) return false;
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

  private missingBeforeNewCall(): { readonly outcome: Outcome; readonly call: Call } | undefined {
    const { steps, order, writes, check } = this.context;
    if (!check.isStrict && (this.handlerEnd !== undefined || !order.isReplaying)) return undefined;
    return check.missingBeforeNewCall(() => [...steps.due, ...writes.newCalls]);
  }

  /** Releases up to 0.10.0 did not delay a compensation, so their histories may have that first. Returns false if none is delayed. */
  private beginDelayed(): boolean {
    const { compensations } = this.context;
    if (compensations.delayed.size === 0) return false;
    this.context.react(() => compensations.begin('all'));
    return true;
  }

  private awaitMissingCall(outcome: Outcome, instead: string): void {
    if (!this.beginDelayed() && !this.waitsForCall(outcome))
      this.host.postpone(this.context.check.missingCallError(outcome, instead));
  }

  /** Rule H14. A handler without an open call may be awaiting something of its own, so nothing shows yet that it has changed. */
  private waitsForCall({ index, name }: Outcome): boolean {
    if (this.handlerEnd !== undefined) return false;
    const { missingCalls } = this.host.dispatch.context;
    const isUnlikely = name.startsWith(PATCH_STEP_PREFIX) || !missingCalls.mayWaitFor(name);
    if (isUnlikely && this.context.calls.calls.some((call) => !call.isSettled)) return false;
    if (!this.timer.hasElapsed(`missing ${index}`, MISSING_CALL_WAIT_MS)) return true;
    missingCalls.onWaitedInVain(name);
    return false;
  }

  /** The handler has received all that it can. Starts its new steps, writes, and ends or suspends the job. */
  private advance(dispatch: Dispatch): void {
    const { steps, order, writes, flow, progress, ids, compensations } = this.context;
    const { handlerEnd } = this;
    // Rule J22: the replicas refuse to delete a job that has this record.
    if (compensations.unfinished.size > 0) ids.setFlag(COMPENSATION_RECORD);
    else ids.clearFlag(COMPENSATION_RECORD);
    if (this.looksForEarlierEvents(dispatch)) return;
    const isHandingOver =
      steps.due.length > 0 &&
      handlerEnd === undefined &&
      this.holds === 0 &&
      this.host.shouldHandOver(steps.longestMs) &&
      // A running step may end only when another branch cancels it, so that branch has to go on.
      !steps.hasDueRival;
    if (steps.due.length > 0 && !isHandingOver) {
      if (this.mustSaveIdsFirst()) return this.saveCallRecords(dispatch);
      Object.assign(order.stored, { outcomes: 0, steps: 0 });
      steps.startAll();
      // A function runs at once, and may have made further calls.
      return this.loop.schedule();
    }
    if (handlerEnd === undefined) flow.cancellations.recordInterrupted();
    const maySuspend = (): boolean =>
      handlerEnd === undefined &&
      !isHandingOver &&
      !steps.isRunning &&
      this.holds === 0 &&
      writes.isEmpty &&
      order.next === undefined &&
      this.context.isWaiting;
    const isLive = !order.isReplaying || handlerEnd !== undefined || this.holds > 0;
    if (writes.isEmpty && progress.isUnsaved && (isLive || maySuspend())) return this.saveProgress();
    const batch = writes.takeBatch();
    const allowsSuspension = batch.writes.every((write) => write.allowsSuspension?.()) && !progress.isUnsaved;
    const isEndAnnounced = this.timer.isRunningFor('announced end');
    if (this.phase === 'running' && allowsSuspension && !isEndAnnounced && maySuspend())
      return this.suspend(dispatch, batch);
    if (batch.writes.length > 0) return this.commit(dispatch, batch);
    if (this.phase !== 'running' || !writes.isEmpty) return this.loop.schedule();
    // Rule H13: a replay of a released worker's history may have had nothing else to store, and a retry is about to change that history.
    if (handlerEnd === 'threw' && this.context.ids.updateRecords() > 0) return this.saveCallRecords(dispatch);

    for (const resolve of this.idleWaiters.splice(0)) resolve();
    if (isHandingOver && !steps.isRunning) this.host.onEnd('handed-over');
    if (handlerEnd === undefined || this.awaitsLeftoverSteps()) return;
    // The handler's error may quote the erased one.
    this.host.onEnd(handlerEnd === 'threw' && this.hasErasedOutcome ? 'replay' : 'drained');
  }

  /** Rule R2: no effect begins while a wait may be ended by an event that has already happened. Returns true if the turn is over. */
  private looksForEarlierEvents(dispatch: Dispatch): boolean {
    const { steps, waits, writes } = this.context;
    if (!waits.eventOrder.hasUnread || this.handlerEnd !== undefined) return false;
    const hasEffect = steps.due.length > 0 || writes.hasEffect;
    const check = hasEffect ? waits.checkBeforeEffect() : undefined;
    if (check === undefined) return false;
    for (const call of steps.unsent) call.wasHeldBack = true;
    if (check.type === 'write') this.commitWaits(dispatch);
    else this.loop.waitFor(check.run());
    return true;
  }

  private commitWaits(dispatch: Dispatch): void {
    this.commit(dispatch, this.context.writes.takeBatchWithoutEffects());
  }

  /** Rule H13: a step that starts shows its idempotency key to other systems. */
  mustSaveIdsFirst(): boolean {
    return this.context.ids.updateRecords() > 0;
  }

  /** After an error there is no limit, because the next attempt would repeat a step that is still running. */
  private awaitsLeftoverSteps(): boolean {
    if (!this.context.steps.hasRunningCall) return false;
    if (this.handlerEnd === 'threw') return true;
    // The other half is for storing the end of the attempt.
    return !this.timer.hasElapsed(
      'leftover steps',
      Math.min(LEFTOVER_STEP_WAIT_MS, this.host.timeLeftMs / 2),
    );
  }

  private commit(dispatch: Dispatch, batch: WriteBatch): void {
    const { writes, store } = this.context;
    const commit = (operations: readonly TxnOperation[]): Promise<number> =>
      commitBatch(dispatch, { ...batch, operations });
    this.loop.waitFor(writes.settle(batch, store.withCallRecords(batch.operations, commit)));
  }

  private saveCallRecords(dispatch: Dispatch, onSaved?: () => void): void {
    const commit = (operations: readonly TxnOperation[]): Promise<number> =>
      commitBatch(dispatch, { operations, writes: [] });
    const onError = (error: unknown): void => {
      if (!isRefusal(error)) throw error;
      this.host.failJob(refusalError('the calls of the job cannot be stored, so it is not retried', error));
    };
    this.loop.waitFor(this.context.store.withCallRecords([], commit).then(onSaved, onError));
  }

  private suspend(dispatch: Dispatch, batch: WriteBatch): void {
    const { writes, store, flow } = this.context;
    const { startMs } = dispatch.assigned;
    this.timer.clear();
    this.lastEventMs ||= startMs;
    const recheckMs = flow.needsRecheck() ? recheckDelayMs(startMs - this.lastEventMs) : 0;
    const cached = { seenSequence: store.seenSequence, recheckMs };
    const suspended = store.withCallRecords(batch.operations, (operations) =>
      dispatch.suspend(operations, cached),
    );
    this.loop.waitFor(
      writes.settle(batch, suspended).then(() => {
        if (this.phase !== 'running') return;
        if (!dispatch.isEnded) {
          if (dispatch.endedWaits.length === 0 && writes.isEmpty)
            this.timer.hasElapsed('announced end', ANNOUNCED_END_WAIT_MS);
          return;
        }
        this.host.onEnd('suspended');
      }),
    );
  }
}

/** Returns the revision, which only the write of a wait needs. It is 0 for a single step. */
function commitBatch(dispatch: Dispatch, { operations, writes }: WriteBatch): Promise<number> {
  const [first] = operations;
  if (first === undefined) return Promise.resolve(0);
  if (writes[0]?.isolation === 'once') return dispatch.commitOnce(operations);
  if (operations.length === 1 && first.type === 'record-step')
    return dispatch.recordStep(first).then(() => 0);
  return dispatch.commit(operations);
}
