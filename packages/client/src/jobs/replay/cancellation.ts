/**
 * Decides when a request to cancel a job reaches its handler. The request is an outcome in the history, and everything
 * here follows from the order of outcomes, so a replay is canceled at the same place.
 *
 * Rule H4: the branches of a handler receive KVD_JOB_CANCELED together, after the steps that were running have ended.
 * Why: the handler has to know their outcomes in order to compensate, and its calls after that error must work.
 *
 * A running step may itself be waiting for another branch. So a branch that has a call held, or a step interrupted, waits only
 * for a while. That timeout is an outcome too. late-branches.ts covers the branches that the error has not reached.
 */
import { KvdError } from '@kvd/protocol';
import { markPermanent } from '../permanent-error.js';
import { type Call, quoted } from './call.js';
import { CanceledBranches } from './canceled-branches.js';
import type { Combinations } from './combinations.js';
import { Compensations } from './compensations.js';
import type { CallContext } from './context.js';
import { LateBranches } from './late-branches.js';
import { LostCancellation } from './lost-cancellation.js';
import type { Loser } from './reacting.js';
import { StepCall, type Steps } from './steps.js';
import { TurnTimer } from './turn-timer.js';
import { ignoreIfUnhandled } from './unhandled.js';
import { WaitCall } from './wait-call.js';
import type { Waits } from './waits.js';

/** The step that records the timeout. */
export const CANCEL_TIMEOUT_STEP = 'kvd:cancel-timeout';
const CANCEL_TIMEOUT_MS = 10_000;
const TIMEOUT_RECORD_BYTES = 1_024;

export class Cancellation {
  /** Set from the request on. */
  error: KvdError | undefined;
  /** The number of the outcome with which the handler received the error. */
  raisedAt = Number.POSITIVE_INFINITY;
  /** True from a failure until the next sleep or signal of any branch. */
  isHandlingFailure = false;
  /** The names of the waits whose children have yet to be asked to cancel themselves. */
  readonly children: string[] = [];
  readonly lateBranches: LateBranches;
  /** Set while the error is raised. */
  compensations: Compensations | undefined;
  private lost: LostCancellation | undefined;
  /** The new calls that receive the error instead of beginning. */
  private readonly held: Call[] = [];
  /** The steps and children that follow a failure, with no sleep or signal in between. They are not interrupted. */
  private readonly afterFailure = new WeakSet<Call>();
  /** Those among them that the failure has led to, as opposed to the calls of other branches. */
  private readonly reactions = new WeakSet<Call>();
  /** The call to whose outcome the handler is reacting. */
  private cause: Call | undefined;
  private timeout: 'none' | 'storing' | 'received' = 'none';
  private readonly timer = new TurnTimer(() => this.context.schedule());

  constructor(
    private readonly context: CallContext,
    private readonly steps: Steps,
    private readonly waits: Waits,
    private readonly combinations: Combinations,
  ) {
    this.lateBranches = new LateBranches(context, steps, waits);
  }

  get isPending(): boolean {
    return this.error !== undefined && !this.isRaised;
  }

  get isRaised(): boolean {
    return this.raisedAt !== Number.POSITIVE_INFINITY;
  }

  onRequest(id: string): void {
    this.error = canceledError(`job '${id}' was asked to cancel`);
    if (!this.isHandlingFailure) this.steps.cancel(this.error, (step) => this.rejects(step));
  }

  /** Must be called for every new call. Returns true if it does not begin, because it is to receive the error. */
  holds(call: Call): boolean {
    const { cause } = this;
    this.compensations?.onCall(call);
    if (!call.isSleepOrSignal) {
      if (cause !== undefined && (cause.failure !== undefined || this.reactions.has(cause)))
        this.reactions.add(call);
      if (this.isHandlingFailure || this.reactions.has(call)) this.afterFailure.add(call);
    }
    if (!(this.isRaised ? this.lateBranches.rejects(call, cause) : this.rejects(call))) return false;
    if (call instanceof StepCall) this.steps.outstanding.delete(call);
    this.held.push(call);
    return true;
  }

  private rejects(call: Call): boolean {
    return (
      this.isPending && (!(call instanceof StepCall) || call.isCancelable) && !this.afterFailure.has(call)
    );
  }

  /** True if calls receive the error now. */
  get isDue(): boolean {
    if (this.isRaised) return this.held.length > 0 || this.lateBranches.hasDueWaits;
    if (!this.isPending) return false;
    const isOnTime = this.steps.outstanding.size === 0 && !this.waits.awaitsOnlyLosers;
    return (isOnTime || this.isOverdue) && this.hasReceiver;
  }

  /** True if the error no longer waits for steps, nor for a handler that is blocked behind its losers. */
  get isOverdue(): boolean {
    return this.isPending && this.timeout === 'received';
  }

  private get hasReceiver(): boolean {
    const isReceiver = (wait: WaitCall): boolean =>
      wait.promise.takesRejection && this.waits.isWanted(wait) && this.rejects(wait);
    return this.held.length > 0 || [...this.waits.outstanding].some(isReceiver);
  }

  /** True while the timeout runs. The job must not be suspended then. */
  get isDelayed(): boolean {
    if (this.held.length > 0 || this.steps.hasInterrupted) return true;
    // A loser may never end.
    return this.isPending && [...this.steps.outstanding].every(({ hasLost }) => hasLost) && this.hasReceiver;
  }

  /** Must be called when the handler has received every outcome. Queues the writes that raise the error. */
  advance(): void {
    const { steps, context } = this;
    if (this.error === undefined) return;
    const mayRaise = steps.areAllInterrupted || this.isRaised || this.timeout === 'received';
    if (mayRaise) steps.recordInterrupted();
    if (this.timeout !== 'none' || !this.isDelayed) return;
    // A replay cannot tell since when a step has been on hold, or the handler blocked, so that needs the record too.
    const isOnHold = [...steps.outstanding].every((step) => step.isOnHold);
    if (!isOnHold && !this.timer.hasElapsed('cancel', CANCEL_TIMEOUT_MS)) return;
    this.timeout = 'storing';
    const { store } = context;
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

  /** Must be called when the job has been suspended. */
  onSuspended(): void {
    if (this.isPending && this.waits.awaited.some((wait) => this.afterFailure.has(wait)))
      this.context.warnOnce(
        'delayed cancellation',
        'a cancellation waits for a child, which follows a failed call and so may be a compensation',
        'if it is not, ask the child to cancel, and call job.sleep(name, 0) after handling such an error',
      );
  }

  /** Gives the timeout its place in the history. It has no effect if a retry has forgotten the request. */
  offerTimeout(): void {
    const { order } = this.context;
    const receive = (): void => {
      if (this.isPending) this.timeout = 'received';
    };
    order.offer(order.append(CANCEL_TIMEOUT_STEP, 'step', true), { isWanted: () => true, receive });
  }

  /** Must be called for every call that settles. */
  onSettled(call: Call): void {
    if (call instanceof StepCall && call.isInterrupted) {
      ignoreIfUnhandled(call.failure?.error);
      if (this.isPending) this.raise(call);
    }
    this.cause = call;
    if (call.failure !== undefined) this.isHandlingFailure = true;
    else if (call.isSleepOrSignal) this.isHandlingFailure = false;
  }

  /** If only losers have received the error, the next wait of the handler receives it (rule H8). */
  onLoserRejected(loser: Loser, error: unknown): void {
    if (this.lost?.onLoserRejected(loser, error) !== true) return;
    this.raisedAt = Number.POSITIVE_INFINITY;
    this.compensations = undefined;
    this.lost = undefined;
  }

  /** Rejects the waits that the handler awaits, and the held calls. `interrupted` is a step that rejects along with them. */
  raise(interrupted?: StepCall): void {
    const held = this.held.splice(0);
    const isFirst = this.isPending;
    const waits = isFirst
      ? this.waits.unsettled.filter((wait) => wait.isCancelable && this.rejects(wait))
      : this.lateBranches.takeDueWaits();
    const skipped = held.find(({ type }) => type === 'step');
    // It may have been meant to clean up.
    if (skipped !== undefined)
      this.error = canceledError(`${this.error?.message}, so step ${quoted(skipped.id)} has not run`);
    const error = ignoreIfUnhandled(this.error);
    const calls = new Set([...waits, ...held]);
    if (isFirst) this.onRaised(new Set(interrupted ? [interrupted, ...calls] : calls));
    for (const call of calls) {
      call.failure = { error };
      if (call instanceof WaitCall) this.cancel(call);
      else this.context.settle(call);
    }
  }

  private onRaised(rejected: ReadonlySet<Call>): void {
    const { context, steps, waits, lateBranches } = this;
    const children = waits.unsettled.filter(
      (wait) => wait.type === 'child' && wait.isCancelable && !rejected.has(wait),
    );
    const outstanding = [...steps.outstanding, ...children];
    const branches = new CanceledBranches(
      context.clock,
      this.combinations.pending(),
      [...rejected],
      outstanding,
    );
    this.raisedAt = context.clock;
    lateBranches.onRaised(branches);
    this.compensations = new Compensations(steps, waits, branches, lateBranches.queued);
    this.lost = new LostCancellation(context, branches, this.error, waits.awaitsOnlyLosers);
  }

  private cancel(wait: WaitCall): void {
    this.waits.cancel(wait);
    const isAdded = wait.stored !== 'unknown';
    if (wait.type === 'child' && isAdded && wait.end === undefined) this.children.push(wait.storedId);
  }

  /** Rejects the steps that have been held, so that a limiter around them gets its slots back. */
  close(reason: unknown): void {
    this.timer.clear();
    for (const call of this.held) if (call instanceof StepCall) call.reject(ignoreIfUnhandled(reason));
  }
}

function canceledError(message: string): KvdError {
  return markPermanent(new KvdError('KVD_JOB_CANCELED', message));
}
