/**
 * A cancellation without `strictCancellation`: the error is raised once, and the calls of an ordinary `catch` block work. So the
 * worker has to infer which calls compensate, and which belong to a branch that has missed the error. It refuses or reports what it
 * cannot tell. No I/O.
 */
import { KvdError } from '@kvd/protocol';
import { type Call, quoted } from '../../call.js';
import type { TurnContext } from '../../turns.js';
import type { Loser } from '../reacting.js';
import { StepCall } from '../../steps.js';
import type { WaitCall } from '../../wait-call.js';
import type { CanceledBranches } from './canceled-branches.js';
import { STRICT_ADVICE } from './advice.js';
import { Compensations } from './compensations.js';
import { LateBranches } from './late-branches.js';
import { LostCancellation } from './lost-cancellation.js';
import { noticesCancellation, promiseOf } from '../call-promise.js';
import type { Losers } from '../losers.js';

/** A job that waits longer than this after the error, or makes more calls, is reported. */
const QUIET_WAIT_MS_MAX = 60_000;
const QUIET_CALLS_MAX = 100;

/** What inference needs from cancellation.ts. */
interface CancellationState {
  readonly error: KvdError | undefined;
  readonly isPending: boolean;
  readonly isRaised: boolean;
  renew(): void;
}

export class Inference {
  /** Set while the error is raised. */
  compensations: Compensations | undefined;
  readonly lateBranches: LateBranches;
  private lost: LostCancellation | undefined;
  /** The steps and children that follow a failure, with no sleep or signal in between. They are not interrupted. */
  private readonly afterFailure = new WeakSet<Call>();
  /** Those among them that the failure has led to, as opposed to the calls of other branches. */
  private readonly reactions = new WeakSet<Call>();
  /** The call to whose outcome the handler is reacting. */
  private cause: Call | undefined;
  private callsAfterError = 0;

  constructor(
    private readonly context: TurnContext,
    private readonly losers: Losers,
    private readonly cancellation: CancellationState,
  ) {
    this.lateBranches = new LateBranches(context, losers);
  }

  /** True if the request stops this step, which has begun before it. */
  interrupts(step: StepCall): boolean {
    return !this.context.calls.isHandlingFailure && !this.afterFailure.has(step);
  }

  /** Must be called for every new call. Returns true if it receives the error instead of beginning. */
  rejectsNew(call: Call): boolean {
    const { cause, cancellation } = this;
    if (!call.isSleepOrSignal) {
      if (cause !== undefined && (cause.failure !== undefined || this.reactions.has(cause)))
        this.reactions.add(call);
      if (this.context.calls.isHandlingFailure || this.reactions.has(call)) this.afterFailure.add(call);
    }
    if (!cancellation.isRaised) return cancellation.isPending && this.isExposed(call);
    this.compensations?.onCall(call);
    if (!call.isProtected && ++this.callsAfterError === QUIET_CALLS_MAX)
      this.warnOfCaughtError(`has made ${QUIET_CALLS_MAX} further calls`);
    return this.lateBranches.rejects(call, cause);
  }

  private isExposed(call: Call): boolean {
    return (call instanceof StepCall ? call.isCancelable : !call.isProtected) && !this.afterFailure.has(call);
  }

  /** True if a wait would pass a pending request on to the handler. */
  get hasReceiver(): boolean {
    const { waits } = this.context;
    return [...waits.outstanding].some(
      (wait) => promiseOf(wait).takesRejection && waits.isWanted(wait) && this.isExposed(wait),
    );
  }

  /** True if the handler has no wait, and its stopped losers have been let go on. */
  get isHandlerBlocked(): boolean {
    return this.losers.awaitsOnlyLosers;
  }

  /** The waits that receive the error now. */
  takeDueWaits(): WaitCall[] {
    if (this.cancellation.isRaised) return this.lateBranches.takeDueWaits();
    return this.context.waits.unsettled.filter((wait) => noticesCancellation(wait) && this.isExposed(wait));
  }

  /** Must be called just before the first calls are rejected. */
  onRaised(branches: CanceledBranches): void {
    const { context, lateBranches } = this;
    lateBranches.onRaised(branches);
    this.compensations = new Compensations(context.waits, branches, lateBranches.queued);
    this.lost = new LostCancellation(context, branches, this.cancellation.error, this.isHandlerBlocked);
  }

  onSettled(call: Call): void {
    this.cause = call;
  }

  onLoserRejected(loser: Loser, error: unknown): void {
    if (this.lost?.onLoserRejected(loser, error) !== true) return;
    this.cancellation.renew();
    this.compensations = undefined;
    this.lost = undefined;
  }

  /** If the handler may never have seen the error, it must not go on to wait for a signal. Returns why the job fails. */
  refusal(): KvdError | undefined {
    const wait = this.lost?.isInDoubt
      ? this.awaitedWaits.find((each) => each.type === 'signal' && isLong(each))
      : undefined;
    if (wait === undefined) return undefined;
    const problem = `a loser of an earlier race may have used up the cancellation, and the handler waits at ${quoted(wait.id)}`;
    return new KvdError('KVD_JOB_CANCELED', `${problem}: ${STRICT_ADVICE}. Then retry the job`);
  }

  /** Must be called when the job has been suspended. */
  onSuspended(): void {
    const { cancellation } = this;
    if (cancellation.isPending && this.awaitedWaits.some((wait) => this.afterFailure.has(wait)))
      this.context.warnOnce(
        'delayed cancellation',
        'a cancellation waits for a child, which follows a failed call and so may be a compensation',
        `if it is not, ask the child to cancel. To avoid this, ${STRICT_ADVICE}`,
      );
    const wait = cancellation.isRaised ? this.awaitedWaits.find(isLong) : undefined;
    if (wait !== undefined) this.warnOfCaughtError(`waits at ${quoted(wait.id)}`);
  }

  /** Without the protected ones. */
  private get awaitedWaits(): WaitCall[] {
    return this.losers.awaited.filter(({ isProtected }) => !isProtected);
  }

  private warnOfCaughtError(what: string): void {
    this.context.warnOfBlock(
      `has caught its cancellation, and ${what}`,
      `unless it is compensating, end it with queue.cancel(). To avoid this, ${STRICT_ADVICE}`,
    );
  }
}

function isLong({ operation }: WaitCall): boolean {
  return operation.type === 'add-wait' && (operation.timeoutMs ?? Infinity) > QUIET_WAIT_MS_MAX;
}
