/**
 * Decides when a request to cancel a job reaches its handler. The request is an outcome in the history, so a replay is
 * canceled at the same place. Only a limiter that other jobs use can move a call of a replay to the other side of the request.
 *
 * Rule H4: the branches of a handler receive KVD_JOB_CANCELED together, after the steps that were running have ended.
 * Why: the handler has to know their outcomes in order to compensate.
 *
 * A running step may itself be waiting for another branch. So a branch that has a call held, or a step interrupted, waits only
 * for a while. That timeout is an outcome too.
 *
 * Rule H10: with `strictCancellation`, every call that the handler has not protected receives the error. Without it, calls work
 *   again after the error, and inference.ts decides which ones still receive it.
 * Why: the next task of a pool can run from a `catch` block, just like a compensation, so only the handler can tell them apart.
 */
import { type KvdError, withCause } from '@kvd/protocol';
import { type Call, CANCELED_CALLS_MAX, canceledError, cancelRequestError, quoted } from '../../call.js';
import type { Combinations } from '../combinations.js';
import type { TurnContext } from '../../turns.js';
import { StepCall } from '../../steps.js';
import { TurnTimer } from '../../turn-timer.js';
import { ignoreIfUnhandled } from '../../unhandled.js';
import { WaitCall } from '../../wait-call.js';
import { CanceledBranches } from './canceled-branches.js';
import { CanceledChildren } from './canceled-children.js';
import { Inference } from './inference.js';
import { promiseOf } from '../call-promise.js';
import type { Losers } from '../losers.js';

/** The step that records the timeout. */
export const CANCEL_TIMEOUT_STEP = 'kvd:cancel-timeout';
const CANCEL_TIMEOUT_MS = 10_000;
const TIMEOUT_RECORD_BYTES = 1_024;

export class Cancellation {
  /** Set from the request on. */
  error: KvdError | undefined;
  /** Set while the error is raised. */
  branches: CanceledBranches | undefined;
  readonly children = new CanceledChildren();
  /** Undefined with `strictCancellation`. */
  readonly inference: Inference | undefined;
  /** The new calls that receive the error instead of beginning, and those of canceled children that have failed. */
  private readonly held: Call[] = [];
  private heldCount = 0;
  /** With `strictCancellation`: the waits that the request has found unprotected, until the error is raised. */
  private readonly exposedWaits: WaitCall[] = [];
  private timeout: 'none' | 'storing' | 'received' = 'none';
  private hasTimeoutRecord = false;
  private readonly timer = new TurnTimer(() => this.context.schedule());

  constructor(
    private readonly context: TurnContext,
    losers: Losers,
    private readonly combinations: Combinations,
  ) {
    if (!context.options.strictCancellation) this.inference = new Inference(context, losers, this);
  }

  get isPending(): boolean {
    return this.error !== undefined && !this.isRaised;
  }

  get isRaised(): boolean {
    return this.branches !== undefined;
  }

  /** The number of the outcome with which the handler received the error. */
  get raisedAt(): number {
    return this.branches?.clock ?? Number.POSITIVE_INFINITY;
  }

  onRequest(): void {
    const { order, target, steps, waits } = this.context;
    this.error = cancelRequestError(target.id);
    // The handler may need the result of a child that has already ended in order to compensate.
    for (const wait of waits.unsettled)
      if (!(wait.type === 'child' && wait.place < order.received)) this.expose(wait);
    for (const step of steps.outstanding)
      if (step.isCancelable && (this.inference?.interrupts(step) ?? true)) steps.cancel(step, this.error);
  }

  private expose(wait: WaitCall): void {
    if (this.inference !== undefined || wait.isProtected) return;
    if (wait.type === 'child') this.children.add(wait);
    if (this.isPending) this.exposedWaits.push(wait);
  }

  /**
   * A replay may make a call before the request, which an earlier run has made after it. That run has held the call, and stored
   * nothing. Must be called before each outcome while the history has calls that the handler has not made.
   */
  holdEarlySteps(): void {
    // A step that a lost worker may have run has to run again, so that its outcome is known.
    const calls = this.earlySteps.filter(({ type, mayHaveRun }) => type === 'transaction' || !mayHaveRun);
    // Another step, or a wait that goes on, may lead to the missing calls. After a timeout, the error has not waited for these steps.
    const hasOtherCause =
      calls.length < this.context.steps.outstanding.size ||
      this.hasTimeoutRecord ||
      [...this.context.waits.outstanding].some((wait) => wait.isProtected || this.children.has(wait));
    if (!hasOtherCause) this.takeBack(calls);
  }

  /** The replay has waited in vain for a call of its history, so the error waits for no step. Returns false if that changes nothing. */
  onReplayStalled(): boolean {
    if (this.error === undefined) return false;
    const { earlySteps } = this;
    const wasWaiting = this.isPending && !this.isOverdue;
    if (wasWaiting) this.timeout = 'received';
    this.takeBack(earlySteps);
    return wasWaiting || earlySteps.length > 0;
  }

  private get earlySteps(): StepCall[] {
    return this.context.steps.unstarted.filter((call) =>
      this.inference ? call.cancellation !== undefined : !call.isProtected,
    );
  }

  private takeBack(calls: readonly StepCall[]): void {
    this.context.steps.takeBack(new Set(calls));
    for (const call of calls) this.held.push(call);
  }

  /** Must be called for every new call. Returns true if it does not begin, because it is to receive the error. */
  holds(call: Call): boolean {
    const isRejected = this.inference?.rejectsNew(call) ?? (this.error !== undefined && !call.isProtected);
    if (this.admitsLateCall(call) || !isRejected) return false;
    if (call instanceof StepCall) this.context.steps.outstanding.delete(call);
    this.held.push(call);
    this.heldCount += 1;
    return true;
  }

  /** A replay may make a call after the request, which an earlier run has made before it. It is then treated as that run has treated it. */
  private admitsLateCall(call: Call): boolean {
    if (call instanceof WaitCall) {
      const outlivesError = this.isRaised && call.type === 'child' && this.inference === undefined;
      if (!(this.isPending || outlivesError) || !this.context.waits.isStored(call)) return false;
      this.expose(call);
      return true;
    }
    if (this.error === undefined || !(call instanceof StepCall) || !this.context.steps.hasStoredOutcome(call))
      return false;
    if (call.isCancelable) call.cancellation = this.error;
    return true;
  }

  /** Must be called before a call settles. Returns true if it is to receive the error instead of its child's failure (rule H11). */
  holdsFailure(call: Call): boolean {
    const hasFailed = call instanceof WaitCall && call.failure !== undefined && !call.isCanceled;
    if (!hasFailed || !this.children.has(call)) return false;
    this.context.waits.eventOrder.forget(call);
    this.held.push(call);
    return true;
  }

  /** True if calls receive the error now. */
  get isDue(): boolean {
    if (this.isRaised) return this.held.length > 0 || this.inference?.lateBranches.hasDueWaits === true;
    if (!this.isPending) return false;
    const isOnTime = this.context.steps.outstanding.size === 0 && this.inference?.isHandlerBlocked !== true;
    return (isOnTime || this.isOverdue) && this.hasReceiver;
  }

  /** True if the error no longer waits for steps, nor for a handler that is blocked behind its losers. */
  get isOverdue(): boolean {
    return this.isPending && this.timeout === 'received';
  }

  private get hasReceiver(): boolean {
    if (this.held.length > 0) return true;
    return this.inference?.hasReceiver ?? this.exposedWaits.some(isInterruptible);
  }

  /** True while the timeout runs. The job must not be suspended then. */
  get isDelayed(): boolean {
    if (this.held.length > 0 || this.context.steps.interrupted.size > 0) return true;
    // A loser may never end, and a scope may make one step after the other.
    const mayGoOn = ({ hasLost, isInScope }: StepCall): boolean => hasLost || isInScope;
    return this.isPending && [...this.context.steps.outstanding].every(mayGoOn) && this.hasReceiver;
  }

  /** Must be called when the handler has received every outcome. Queues the writes that raise the error. */
  advance(): void {
    const { context } = this;
    const { steps, store } = context;
    if (this.error === undefined) return;
    const mayRaise =
      steps.interrupted.size === steps.outstanding.size || this.isRaised || this.timeout === 'received';
    if (mayRaise) steps.recordInterrupted(steps.interrupted.keys());
    if (this.timeout !== 'none' || !this.isDelayed) return;
    // A replay cannot tell since when a step has been on hold, or the handler blocked, so that needs the record too.
    const areAllIdle = [...steps.outstanding].every((call) => call.isOnHold || steps.interrupted.has(call));
    if (!areAllIdle && !this.timer.hasElapsed('cancel', CANCEL_TIMEOUT_MS)) return;
    this.timeout = 'storing';
    const name = CANCEL_TIMEOUT_STEP;
    context.writes.add({
      bytes: TIMEOUT_RECORD_BYTES,
      allowsSuspension: () => false,
      operations: () =>
        store.operationsFor([
          { name, result: 'null', event: { type: 'transaction', call: name, after: store.seenSequence } },
        ]),
      onCommitted: () => this.offerTimeout(),
      onFailed: (error) => context.failAttempt(error),
    });
  }

  /** Gives the timeout its place in the history. It has no effect if a retry has forgotten the request. */
  offerTimeout(): void {
    const { order } = this.context;
    this.hasTimeoutRecord = true;
    const receive = (): void => {
      if (this.isPending) this.timeout = 'received';
    };
    order.offer(order.append(CANCEL_TIMEOUT_STEP, 'step', true), { isWanted: () => true, receive });
  }

  /** Must be called for every call that settles. */
  onSettled(call: Call): void {
    if (call instanceof StepCall && call.isInterrupted && this.isPending) this.raise(call);
    // A function that nothing awaits may throw the error again after its compensation.
    if (this.isRaised) ignoreIfUnhandled(this.error);
    this.inference?.onSettled(call);
  }

  /** Only losers have received the error, so the next wait of the handler receives it (rule H12). */
  renew(): void {
    this.branches = undefined;
  }

  /** Rejects the waits that are due, and the held calls. `interrupted` is a step that rejects along with them. */
  raise(interrupted?: StepCall): void {
    const held = this.held.splice(0);
    const [first] = held;
    if (first !== undefined && this.heldCount > CANCELED_CALLS_MAX)
      return this.context.failJob(
        this.errorWith(`and keeps calling ${quoted(first.name)}: let the loop around it throw the error`),
      );
    const waits = this.inference?.takeDueWaits() ?? this.exposedWaits.splice(0).filter(isInterruptible);
    const error = ignoreIfUnhandled(this.errorFor(held));
    const calls = new Set([...waits, ...held]);
    if (this.isPending) this.onRaised(error, new Set(interrupted ? [interrupted, ...calls] : calls));
    for (const call of calls) {
      call.failure = { error: this.withFailureOfChild(call, error) };
      if (this.inference === undefined && !(call instanceof WaitCall && call.isAddedChild))
        this.context.skippedCalls.add(call);
      if (call instanceof WaitCall) this.cancel(call);
      else this.context.settle(call);
    }
  }

  /** Names a step that does not run, because it may have been meant to clean up. */
  private errorFor(held: readonly Call[]): KvdError {
    const skipped = held.find((call) => call instanceof StepCall);
    if (skipped === undefined) return this.error as KvdError;
    const problem = `so ${skipped.type} ${quoted(skipped.id)} has not run`;
    if (this.isPending) return this.errorWith(problem);
    return withCause(
      this.errorWith(`${problem}, because job.nonCancelable() does not protect it`),
      this.error,
    );
  }

  /** The child may have failed in its compensation, so what it has thrown is the cause. */
  private withFailureOfChild(call: Call, error: KvdError): KvdError {
    if (!(call instanceof WaitCall && this.children.has(call)) || call.failure === undefined) return error;
    const { message, cause } = call.failure.error as KvdError;
    return withCause(this.errorWith(`and so was its ${message}`), cause ?? error);
  }

  private errorWith(detail: string): KvdError {
    return canceledError(`job '${this.context.target.id}' was asked to cancel, ${detail}`);
  }

  private onRaised(error: KvdError, rejected: ReadonlySet<Call>): void {
    const goesOn = (wait: WaitCall): boolean =>
      (wait.type === 'child' || wait.isProtected) && promiseOf(wait).takesRejection && !rejected.has(wait);
    const waits = this.context.waits.unsettled.filter(goesOn);
    const outstanding = [...this.context.steps.outstanding, ...waits];
    for (const wait of waits) if (this.children.has(wait)) this.children.keepAwaited(wait);
    const { clock } = this.context;
    this.error = error;
    this.branches = new CanceledBranches(clock, this.combinations.pending(), [...rejected], outstanding);
    this.inference?.onRaised(this.branches);
  }

  private cancel(wait: WaitCall): void {
    this.context.waits.cancel(wait);
    if (wait.isAddedChild && wait.end === undefined) this.children.add(wait);
  }

  /** Rejects the steps that have been held, so that a limiter around them gets its slots back. */
  close(reason: unknown): void {
    this.timer.clear();
    for (const call of this.held) if (call instanceof StepCall) call.reject(ignoreIfUnhandled(reason));
  }
}

function isInterruptible(wait: WaitCall): boolean {
  return !wait.isSettled && !wait.isAddedChild;
}
