/**
 * Decides when a request to cancel a job reaches its handler. The request is an outcome in the history, and everything
 * here follows from the order of outcomes, so a replay is canceled at the same place.
 *
 * Rule H4: every branch that the handler awaits receives KVD_JOB_CANCELED once, and not before the steps that were running have
 *   ended. A wait that nothing awaits then receives it when it is awaited.
 * Why: the handler has to know the outcomes of those steps in order to compensate, and cleanup code may await any branch.
 */
import { KvdError } from '@kvd/protocol';
import { markPermanent } from '../permanent-error.js';
import { type Call, quoted } from './call.js';
import type { CallContext } from './context.js';
import { StepCall, type Steps } from './steps.js';
import { ignoreIfUnhandled } from './unhandled.js';
import { WaitCall } from './wait-call.js';
import type { Waits } from './waits.js';

export class Cancellation {
  /** Set from the request on. */
  error: KvdError | undefined;
  /** The number of the outcome with which the handler received the error. */
  raisedAt = Number.POSITIVE_INFINITY;
  /**
   * True from a failure until the next sleep or signal. The handler may be compensating, and a cancellation must not
   * interrupt that, so only those two kinds of call receive it.
   */
  isHandlingFailure = false;
  /** The names of the waits whose children have yet to be asked to cancel themselves. */
  readonly children: string[] = [];
  /** The calls since the request, which receive the error instead of beginning. */
  private readonly held: Call[] = [];
  /** The waits that began before the error was raised, and that nothing awaited then. */
  private spared: WaitCall[] = [];

  constructor(
    private readonly context: CallContext,
    private readonly steps: Steps,
    private readonly waits: Waits,
  ) {}

  get isPending(): boolean {
    return this.error !== undefined && this.raisedAt === Number.POSITIVE_INFINITY;
  }

  onRequest(id: string): void {
    this.error = canceledError(`job '${id}' was asked to cancel`);
    if (!this.isHandlingFailure) this.steps.cancel(this.error);
  }

  /** Returns true if this new call does not begin, because it is to receive the error. */
  holds(call: Call): boolean {
    if (!this.rejects(call)) return false;
    if (call instanceof StepCall) this.steps.outstanding.delete(call);
    this.held.push(call);
    return true;
  }

  private rejects(call: Call): boolean {
    if (!this.isPending || (call instanceof StepCall && !call.isCancelable)) return false;
    return !this.isHandlingFailure || call.type === 'sleep' || call.type === 'signal';
  }

  /** True if calls receive the error now. */
  get isDue(): boolean {
    if (!this.isPending) return this.spared.some(isAwaited);
    for (const step of this.steps.outstanding) if (!step.hasLost) return false;
    return this.held.length > 0 || this.waits.awaited.some((wait) => this.rejects(wait));
  }

  /** True if a wait receives the error once it is awaited. */
  get hasSparedWaits(): boolean {
    return this.spared.length > 0;
  }

  /** Must be called for every call that settles. */
  onSettled(call: Call): void {
    if (
      call instanceof StepCall &&
      call.cancellation !== undefined &&
      call.failure !== undefined &&
      this.isPending
    ) {
      const { code } = (call.failure.error ?? {}) as { readonly code?: unknown };
      if (code === 'KVD_JOB_CANCELED') this.raise();
    }
    if (call.failure !== undefined) this.isHandlingFailure = true;
    else if (call.type === 'sleep' || call.type === 'signal') this.isHandlingFailure = false;
  }

  /** Rejects the waits that the handler awaits, and the calls that have been held. */
  raise(): void {
    const calls = this.isPending ? this.raiseFirst() : this.spared.filter(isAwaited);
    const error = ignoreIfUnhandled(this.error as KvdError);
    for (const call of calls) {
      call.failure = { error };
      if (call instanceof WaitCall) this.cancel(call);
      else this.context.settle(call);
    }
    this.spared = this.spared.filter(({ isSettled }) => !isSettled);
  }

  private raiseFirst(): Set<Call> {
    const held = this.held.splice(0);
    const skipped = held.find(({ type }) => type === 'step');
    // It may have been meant to clean up.
    if (skipped !== undefined)
      this.error = canceledError(`${this.error?.message}, so step ${quoted(skipped.id)} has not run`);
    const { unsettled } = this.waits;
    const rejected = unsettled.filter((wait) => isAwaited(wait) && this.rejects(wait));
    this.raisedAt = this.context.clock;
    this.spared = unsettled.filter(({ type }) => type !== 'child');
    return new Set([...rejected, ...held]);
  }

  private cancel(wait: WaitCall): void {
    this.waits.cancel(wait);
    const isAdded = wait.stored !== 'unknown';
    if (wait.type === 'child' && isAdded && wait.end === undefined) this.children.push(wait.storedId);
  }

  /** Rejects the steps that have been held, so that a limiter around them gets its slots back. */
  close(reason: unknown): void {
    for (const call of this.held) if (call instanceof StepCall) call.reject(ignoreIfUnhandled(reason));
  }
}

/** An async function that has lost a race goes on after a sleep, so it is canceled there like any other. */
function isAwaited({ isSettled, promise, type }: WaitCall): boolean {
  return !isSettled && (promise.demand === 'awaited' || (type === 'sleep' && promise.isInsideLoser));
}

function canceledError(message: string): KvdError {
  return markPermanent(new KvdError('KVD_JOB_CANCELED', message));
}
