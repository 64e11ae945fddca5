/**
 * One run of a handler that has steps, waits or progress, from its beginning until it ends or is evicted. It may span many
 * dispatches of the job (docs/internals/WORKFLOWS.md, "Replay").
 *
 * This file takes the handler's calls, and connects the parts that deal with them. What happens next is decided in turns (turns.ts).
 */
import {
  hasLostWorker,
  type JobRecord,
  type KvdError,
  type TxnOperation,
  type WaitTarget,
} from '@kvd/protocol';
import { nextTick, queueMicrotask } from '@kvd/socket';
import { type Call, type CallIdentity, quoted } from './call.js';
import { CallLog } from './call-log.js';
import { Cancellation } from './cancellation/cancellation.js';
import { type Combination, Combinations } from './combinations.js';
import type { ExecutionHost, ReplayOptions, SkippedErrors } from './context.js';
import { DeferredEnds, type End } from './cancellation/deferred-ends.js';
import type { Failure, NonCancelableScope } from './cancellation/scopes.js';
import { HistoryStore } from './history-store.js';
import type { LockProbe } from './lock-probe.js';
import type { Observation } from './observation.js';
import { Progress } from './progress.js';
import { type InputObserver, type Loser, reacting, type ReactingHandler } from './reacting.js';
import { Rechecks } from './rechecks.js';
import { ReplayCheck } from './replay-check.js';
import { ReplayOrder } from './replay-order.js';
import { StepScope } from './step-scope.js';
import { StepCall, type StepRequest, Steps } from './steps.js';
import { type TurnContext, Turns } from './turns.js';
import type { WaitCallType, WaitOperation } from './wait-requests.js';
import { Waits } from './waits.js';
import { WriteQueue } from './write-queue.js';

export class Execution implements TurnContext, ReactingHandler {
  readonly scope = new StepScope();
  readonly order = new ReplayOrder();
  readonly writes = new WriteQueue();
  readonly store = new HistoryStore(() => this.host.dispatch);
  readonly check: ReplayCheck;
  clock = 0;
  /** True once the handler has made a call or reported progress. */
  isUsed = false;
  readonly steps: Steps;
  readonly waits: Waits;
  readonly cancellation: Cancellation;
  readonly ends: DeferredEnds;
  readonly combinations = new Combinations();
  readonly progress = new Progress();
  readonly calls = new CallLog(this);
  readonly rechecks = new Rechecks();
  private readonly turns: Turns;

  constructor(private readonly host: ExecutionHost) {
    this.steps = new Steps(this);
    this.waits = new Waits(this);
    this.cancellation = new Cancellation(this, this.steps, this.waits, this.combinations);
    this.ends = new DeferredEnds(this, this.steps, this.waits, this.cancellation);
    this.check = new ReplayCheck(this);
    this.turns = new Turns(this, host);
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
    return this.turns.phase !== 'unloaded' && !this.order.isReplaying;
  }

  get isClosed(): boolean {
    return this.turns.phase === 'closed';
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
    if (scope === this.scope) this.waits.hidden.bypasses.beforeCall();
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
    this.waits.hidden.bypasses.beforeCall();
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
    this.turns.onHandlerEnd(how);
  }

  onCompleted(): void {
    this.waits.hidden.onCompleted(this.steps.outstanding, this.waits.outstanding);
  }

  /** Runs `action` when everything that the handler has asked for is stored. The job is not suspended meanwhile. */
  whileIdle<T>(returnsSignals: boolean, action: () => Promise<T>): Promise<T> {
    return this.turns.whileIdle(returnsSignals, action);
  }

  idle(): Promise<void> {
    return this.turns.idle();
  }

  /** The handler receives nothing more. The outcomes of the steps that have ended are still stored, if the job is held. */
  close(reason: unknown): void {
    if (this.isClosed) return;
    this.turns.close();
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
  react(action: () => void): void {
    reacting.add(this);
    queueMicrotask(() => nextTick(() => reacting.delete(this)));
    this.waits.hidden.bypasses.beforeRunning();
    this.schedule();
    action();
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
