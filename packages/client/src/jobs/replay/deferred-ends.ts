/**
 * The end of a workflow after a cancellation. `Promise.all()` and `race()` reject with the first branch, so the handler may end, or call
 * `job.finish()`, while other branches are compensating. No I/O.
 *
 * Rule H9: such an end waits for the steps and children of those branches. If one of them is at a sleep or a wait for a signal, the
 *   job fails instead.
 * Why: a compensation must not be cut short unnoticed. Waiting for that wait would hang the job if the branch has only ignored the
 *   error. A failed job keeps its history, so a retry can complete the compensation.
 */
import { errorMessage, KvdError, withCause } from '@kvd/protocol';
import { type Call, quoted } from './call.js';
import type { Cancellation } from './cancellation.js';
import type { CallContext } from './context.js';

/** For each branch, how many outcomes may follow the end of the handler. This ends a loop that catches every error. */
const OUTCOMES_MAX = 100;
const CALLS_SHOWN_MAX = 3;

export interface DeferredEnd {
  /** Set if the handler has thrown. */
  readonly failure?: { readonly error: unknown };
  proceed(): void;
}

export class DeferredEnds {
  /** In the order of their calls. A handler may return without awaiting `job.finish()`. */
  private readonly ends: (DeferredEnd & { readonly clock: number })[] = [];

  constructor(
    private readonly context: CallContext,
    private readonly cancellation: Cancellation,
  ) {}

  get isEmpty(): boolean {
    return this.ends.length === 0;
  }

  /** Returns false if the job may end at once. */
  defers(end: DeferredEnd): boolean {
    const { context } = this;
    if (!context.options.isWorkflow || !this.cancellation.isRaised || context.isClosed) return false;
    this.ends.push({ ...end, clock: context.clock });
    context.schedule();
    return true;
  }

  /** True if the first end proceeds now, or fails the job. */
  get isDue(): boolean {
    const [end] = this.ends;
    if (end === undefined || this.cancellation.isDue) return false;
    const { lateBranches } = this.cancellation;
    return (
      !lateBranches.unfinishedCalls.some((call) => !call.isSleepOrSignal) ||
      this.context.clock > end.clock + OUTCOMES_MAX * lateBranches.receivers
    );
  }

  /** Requires `isDue`. */
  takeNext(): void {
    const end = this.ends.shift() as DeferredEnd;
    const calls = this.cancellation.lateBranches.unfinishedCalls;
    if (calls.length === 0) end.proceed();
    else this.context.failJob(unfinishedError(calls, end));
  }
}

function unfinishedError(calls: readonly Call[], { failure }: DeferredEnd): KvdError {
  const names = calls.slice(0, CALLS_SHOWN_MAX).map(({ id }) => quoted(id));
  const thrown = failure === undefined ? '' : ` (${errorMessage(failure.error)})`;
  const error = new KvdError(
    'KVD_JOB_CANCELED',
    `the job was asked to cancel, and its handler has ended${thrown} while another branch was at ${names.join(' and ')}: ` +
      'await that branch if it compensates, or else let it throw the error, and then retry the job',
  );
  return failure === undefined ? error : withCause(error, failure.error);
}
