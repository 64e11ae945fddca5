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
import { quoted } from './call.js';
import type { Cancellation } from './cancellation.js';
import type { CompensationState } from './compensations.js';
import type { CallContext } from './context.js';
import { isCallerHandler } from './continuations.js';
import type { StepScope } from './step-scope.js';
import { TurnTimer } from './turn-timer.js';

/** For each branch, how many outcomes may follow the end of the handler. This ends a loop that catches every error. */
const OUTCOMES_MAX = 100;
/** How long to wait for a branch without a call. It may be a promise that never settles, so the job does not fail then. */
const BLOCKED_MS_MAX = 10_000;
const CALLS_SHOWN_MAX = 3;

export interface End {
  readonly how: 'finish' | 'returned' | 'threw';
  /** What the handler has returned or thrown. */
  readonly value?: unknown;
}

interface DeferredEnd extends End {
  readonly proceed: () => void;
  readonly clock: number;
  readonly scope: StepScope;
  /** True if a branch may be waiting in this call of `job.finish()`. */
  readonly isInBranch: boolean;
}

export class DeferredEnds {
  /** The calls of `job.finish()` in their order, and then the end of the handler. */
  private ends: DeferredEnd[] = [];
  private readonly timer = new TurnTimer(() => this.context.schedule());

  constructor(
    private readonly context: CallContext,
    private readonly cancellation: Cancellation,
  ) {}

  get isEmpty(): boolean {
    return this.ends.length === 0;
  }

  /** Returns false if the job may end at once. */
  defers(end: End, proceed: () => void): boolean {
    const { context } = this;
    if (!context.options.isWorkflow || !this.cancellation.isRaised || context.isClosed) return false;
    const isInBranch = end.how === 'finish' && !isCallerHandler();
    const ends = [
      ...this.ends,
      { ...end, proceed, clock: context.clock, scope: context.scope.current(), isInBranch },
    ];
    this.ends = [...ends.filter(isFinish), ...ends.filter((each) => !isFinish(each))];
    context.schedule();
    return true;
  }

  /** True if the first end proceeds now, or fails the job. */
  isDue(): boolean {
    const [end] = this.ends;
    if (end === undefined || this.cancellation.isDue) return false;
    const { clock } = this.context;
    const { type } = this.stateFor(end);
    if (type === 'blocked') return this.timer.hasElapsed(`blocked ${clock}`, BLOCKED_MS_MAX);
    const branches = this.cancellation.compensations?.branches.receivers ?? 0;
    return type !== 'running' || clock > end.clock + OUTCOMES_MAX * branches;
  }

  /** Requires `isDue()`. */
  takeNext(): void {
    const end = this.ends[0] as DeferredEnd;
    const state = this.stateFor(end);
    if (state.type === 'untraced' || state.type === 'blocked')
      this.context.warnOnce(
        'unfinished branch',
        `the handler has ended after a cancellation, while another branch was ${placeOf(state)}`,
        'if that branch compensates, await it before the handler ends',
      );
    else if (state.type !== 'done') return this.context.failJob(unfinishedError(state, end));
    this.ends.shift();
    end.proceed();
  }

  /** The calls of `job.finish()` go on to be refused, so that a limiter around them gets its slots back. */
  close(): void {
    this.timer.clear();
    for (const end of this.ends.splice(0)) if (isFinish(end)) end.proceed();
  }

  private stateFor({ isInBranch }: DeferredEnd): CompensationState {
    const state = this.cancellation.compensations?.state(({ id }) =>
      this.ends.some(({ scope }) => scope.isInside(id)),
    );
    return state === undefined || (state.type === 'blocked' && isInBranch) ? { type: 'done' } : state;
  }
}

function isFinish({ how }: End): boolean {
  return how === 'finish';
}

function placeOf(state: CompensationState): string {
  const names = 'calls' in state ? state.calls.slice(0, CALLS_SHOWN_MAX).map(({ id }) => quoted(id)) : [];
  return names.length > 0 ? `at ${names.join(' and ')}` : 'waiting for something other than a call';
}

function unfinishedError(state: CompensationState, { how, value }: End): KvdError {
  const thrown = how === 'threw' ? ` (${errorMessage(value)})` : '';
  const error = new KvdError(
    'KVD_JOB_CANCELED',
    `the job was asked to cancel, and its handler has ended${thrown} while another branch was ${placeOf(state)}: if that branch ` +
      'compensates, await it after the last call of the handler, or else let it throw the error. Then retry the job',
  );
  return how === 'threw' ? withCause(error, value) : error;
}
