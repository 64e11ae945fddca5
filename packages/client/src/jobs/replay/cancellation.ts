/**
 * Decides when a request to cancel a job reaches its handler. The request is an outcome in the history, and everything
 * here follows from the order of outcomes, so a replay is canceled at the same place.
 *
 * Rule H4: the handler receives KVD_JOB_CANCELED once, and not before the steps that were running have ended.
 * Why: it has to know their outcomes in order to compensate.
 */
import { KvdError } from '@kvd/protocol';
import { markPermanent } from '../permanent-error.js';
import { type Call, quoted } from './call.js';
import { StepCall, type Steps } from './steps.js';
import { ignoreIfUnhandled } from './unhandled.js';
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

  constructor(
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

  /** True if this call receives the error, instead of beginning or going on waiting. */
  rejects(call: Call): boolean {
    if (!this.isPending || (call instanceof StepCall && !call.isCancelable)) return false;
    return !this.isHandlingFailure || call.type === 'sleep' || call.type === 'signal';
  }

  /** True if the handler is only waiting, so that its waits receive the error now. */
  get isDue(): boolean {
    return (
      this.isPending &&
      this.steps.outstanding.size === 0 &&
      this.waits.awaited.some((wait) => this.rejects(wait))
    );
  }

  /** Must be called for every call that settles. */
  onSettled(call: Call, now: number): void {
    if (
      call instanceof StepCall &&
      call.cancellation !== undefined &&
      call.failure !== undefined &&
      this.isPending
    ) {
      const { code } = (call.failure.error ?? {}) as { readonly code?: unknown };
      if (code === 'KVD_JOB_CANCELED') this.raise(now);
    }
    if (call.failure !== undefined) this.isHandlingFailure = true;
    else if (call.type === 'sleep' || call.type === 'signal') this.isHandlingFailure = false;
  }

  /** Rejects the waits that the handler awaits. `skipped` is a new call that receives the error instead of beginning. */
  raise(now: number, skipped?: Call): void {
    const waits = this.waits.awaited.filter((wait) => this.rejects(wait));
    // It may have been meant to clean up.
    if (skipped?.type === 'step')
      this.error = canceledError(`${this.error?.message}, so step ${quoted(skipped.id)} has not run`);
    this.raisedAt = now;
    ignoreIfUnhandled(this.error);
    for (const wait of waits) {
      this.waits.cancel(wait, this.error as KvdError);
      if (wait.type === 'child' && wait.end === undefined) this.children.push(wait.storedId);
    }
  }
}

function canceledError(message: string): KvdError {
  return markPermanent(new KvdError('KVD_JOB_CANCELED', message));
}
