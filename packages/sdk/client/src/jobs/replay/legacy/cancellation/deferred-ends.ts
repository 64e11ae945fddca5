/**
 * The end of a handler that has unfinished branches. `Promise.all()` and `race()` reject with the first branch, so the handler may end,
 * or call `job.finish()`, while other branches are compensating. No I/O.
 *
 * Rule H9: such an end waits for the functions of `job.nonCancelable()`. After a cancellation, it also waits for the steps and
 *   children of other branches, and for a while for a branch that has no call. If one may still be compensating then, the job fails.
 * Why: a compensation must not be cut short unnoticed. Waiting longer would hang the job if the branch has only ignored the error. A
 *   failed job keeps its history, so a retry can complete the compensation.
 */
import { errorMessage, KvdError, withCause } from '@kvd/protocol';
import { type Call, quoted } from '../../call.js';
import type { TurnContext } from '../../turns.js';
import { isCallerHandler } from '../continuations.js';
import { withCauses } from '../../error-causes.js';
import type { StepScope } from '../../step-scope.js';
import type { StepCall } from '../../steps.js';
import { TurnTimer } from '../../turn-timer.js';
import { ignoreIfUnhandled, isCancellation } from '../../unhandled.js';
import { STRICT_ADVICE } from './advice.js';
import type { BranchState } from './canceled-branches.js';
import type { Cancellation } from './cancellation.js';
import { type Failure, NonCancelableScopes } from './scopes.js';
import type { End } from '../../control-flow.js';
import type { Losers } from '../losers.js';

/** How long to wait for a branch without a call. It may be a promise that never settles. */
const BLOCKED_MS_MAX = 10_000;
const CALLS_SHOWN_MAX = 3;

interface DeferredEnd extends End {
  /** `failure`: a scope has failed meanwhile, which the handler could not see. */
  readonly proceed: (failure?: Failure) => void;
  readonly clock: number;
  readonly stepScope: StepScope;
  /** True if a branch may be waiting in this call of `job.finish()`. */
  readonly isInBranch: boolean;
}

/** `blocked-scope`: a scope has no call, and may be waiting for the call of `job.finish()` that waits for it. */
type EndState = BranchState | { readonly type: 'blocked-scope' };

export class DeferredEnds {
  readonly scopes = new NonCancelableScopes((failure) => this.onScopeClosed(failure));
  /** The calls of `job.finish()` in their order, and then the end of the handler. */
  private ends: DeferredEnd[] = [];
  private scopeClosedAt = 0;
  /** The first failure of a scope while an end was waiting, which that end takes on. */
  private lateFailure: Failure | undefined;
  /** The first of the others, which the handler may or may not have seen. */
  private otherFailure: Failure | undefined;
  private readonly timer = new TurnTimer(() => this.context.schedule());

  constructor(
    private readonly context: TurnContext,
    private readonly losers: Losers,
    private readonly cancellation: Cancellation,
  ) {}

  get isEmpty(): boolean {
    return this.ends.length === 0;
  }

  /** In work(), the branches of a handler are observed only in part, which is not enough for inference. */
  private get awaitsBranches(): boolean {
    const { isWorkflow, strictCancellation } = this.context.options;
    return this.cancellation.isRaised && (isWorkflow || strictCancellation);
  }

  private onScopeClosed(failure?: Failure): void {
    this.scopeClosedAt = this.context.clock;
    if (!this.isEmpty) this.context.schedule();
    if (failure === undefined) return;
    ignoreIfUnhandled(failure.error);
    if (isCancellation(failure.error)) return;
    const [end] = this.ends;
    // The handler's own error may be permanent, and is the cause of the compensation.
    const hasOwnError = end?.how === 'threw' && !isCancellation(end.value);
    if (end === undefined || hasOwnError || failure.isNested) this.otherFailure ??= failure;
    else this.lateFailure ??= failure;
  }

  /** `Promise.all()` drops the errors of all branches but the first. */
  private warnOfHiddenFailure(value: unknown): void {
    const { otherFailure } = this;
    if (otherFailure === undefined || withCauses(value).has(otherFailure.error)) return;
    this.context.warnOnce(
      'failed scope',
      `a function of job.nonCancelable() has failed (${errorMessage(otherFailure.error)}), and the handler ends without that error`,
      'if that is intended, catch the error inside the function',
    );
  }

  /** Returns false if the job may end at once. Otherwise `proceed` is called when it may. */
  defers(end: End, proceed: DeferredEnd['proceed']): boolean {
    const { context } = this;
    if (context.isClosed) return false;
    if (!this.awaitsBranches && !this.scopes.isAnyOpen([end.scope])) {
      this.warnOfHiddenFailure(end.value);
      return false;
    }
    const isInBranch = isFinish(end) && (end.scope !== undefined || !isCallerHandler());
    const ends = [
      ...this.ends,
      { ...end, proceed, clock: context.clock, stepScope: context.scope.current(), isInBranch },
    ];
    this.ends = [...ends.filter(isFinish), ...ends.filter((each) => !isFinish(each))];
    context.schedule();
    return true;
  }

  /** True if the first end proceeds now, or fails the job. */
  isDue(): boolean {
    const [end] = this.ends;
    if (end === undefined || this.cancellation.isDue) return false;
    const { type } = this.stateFor(end);
    if (type !== 'blocked' && type !== 'blocked-scope') return type !== 'running';
    return this.timer.hasElapsed(`${type} ${this.context.clock}`, BLOCKED_MS_MAX);
  }

  /** Requires `isDue()`. */
  takeNext(): void {
    const end = this.ends[0] as DeferredEnd;
    const error = this.refusalOf(this.stateFor(end), end);
    if (error !== undefined) return this.context.failJob(error);
    const { lateFailure } = this;
    this.lateFailure = undefined;
    this.warnOfHiddenFailure(lateFailure?.error ?? end.value);
    this.context.skippedCalls.save();
    this.ends.shift();
    end.proceed(lateFailure);
  }

  /** The calls of `job.finish()` go on to be refused, so that a limiter around them gets its slots back. */
  close(): void {
    this.timer.clear();
    for (const end of this.ends.splice(0)) if (isFinish(end)) end.proceed();
  }

  private stateFor(end: DeferredEnd): EndState {
    const { inference, branches, children } = this.cancellation;
    // A step that has lost a race may never end, and one that has called job.finish() is itself waiting here.
    const steps = [...this.context.steps.outstanding].filter(
      ({ id, hasLost }) => !hasLost && !this.ends.some(({ stepScope }) => stepScope.isInside(id)),
    );
    if (this.scopes.isAnyOpen(this.ends.map(({ scope }) => scope)))
      return { type: isFinish(end) && !this.hasCallInScope(steps) ? 'blocked-scope' : 'running' };
    if (branches === undefined || !this.awaitsBranches) return { type: 'done' };
    if (children.isAnyAwaited) return { type: 'running' };
    const outcomes = this.context.clock - Math.max(end.clock, this.scopeClosedAt);
    const state = inference?.compensations?.state(steps, outcomes) ?? branches.state(steps);
    return state.type === 'blocked' && end.isInBranch ? { type: 'done' } : state;
  }

  private hasCallInScope(steps: readonly StepCall[]): boolean {
    return [...steps, ...this.context.waits.outstanding].some(
      ({ isInScope, hasLost }) => isInScope && !hasLost,
    );
  }

  private refusalOf(state: EndState, end: End): KvdError | undefined {
    switch (state.type) {
      case 'done':
      case 'running':
        return undefined;
      case 'blocked-scope':
        return new KvdError(
          'KVD_BAD_REQUEST',
          'job.finish() waits for a function of job.nonCancelable() that makes no call: await that function first, or call ' +
            'finish() on the job that the function receives. Then retry the job',
        );
      case 'blocked':
        // A stopped loser never settles.
        if (this.losers.hasStopped) return undefined;
        if (!this.cancellation.branches?.abandoning.some(({ isOwn }) => isOwn)) return undefined;
        return unfinishedError(
          end,
          'waiting for something other than a call: await that branch if it is queued in a limiter, and do not clear the ' +
            'limiter. Reject any promise of your own that it waits for',
        );
      case 'unfinished':
        return unfinishedError(
          end,
          `at ${namesOf(state.calls)}: await that branch after the last call of the handler, or ${STRICT_ADVICE}`,
        );
    }
  }
}

function isFinish({ how }: End): boolean {
  return how === 'finish';
}

function namesOf(calls: readonly Call[]): string {
  return calls
    .slice(0, CALLS_SHOWN_MAX)
    .map(({ id }) => quoted(id))
    .join(' and ');
}

function unfinishedError({ how, value }: End, where: string): KvdError {
  const thrown = how === 'threw' ? ` (${errorMessage(value)})` : '';
  const error = new KvdError(
    'KVD_JOB_CANCELED',
    `the job was asked to cancel, and its handler has ended${thrown} while another branch was ${where}. Then retry the job`,
  );
  return how === 'threw' ? withCause(error, value) : error;
}
