/**
 * Finds out whether a branch of a handler is waiting for a lock that a loser holds. An async function that has lost a race stops
 * at a wait for a signal (rule H3). It goes on by itself only if the whole handler is blocked, so not while another branch waits.
 *
 * Nothing shows what a branch is waiting for, and one that awaits another branch, or is queued in a pool, looks the same. So this
 * counts branches and waits, and once the loser's wait would have ended, a trial run decides (trial-run.ts). A handler of
 * work() gets only a warning, because its code may have side effects outside of steps.
 */
import { op } from '../../txn.js';
import type { Dispatch } from '../dispatch.js';
import { quoted } from './call.js';
import { CallPromise } from './call-promise.js';
import { type Combination, countBranches, isPending } from './combinations.js';
import type { CallContext } from './context.js';
import { standInOf } from './race-inputs.js';
import { TrialRun } from './trial-run.js';
import { valueOfWait } from './wait-requests.js';
import type { WaitCall, Waits } from './waits.js';

/** More waits, inputs or combinations than this are a fan-out, in which counting at each suspension would take quadratic time. */
const COUNTED_MAX = 64;
/** Only the newest losers are looked up, because a loop can leave one behind in each round. */
const EXAMINED_MAX = 8;

/** The dispatches that have had a trial run. A dispatch outlasts the replay that follows. */
const tried = new WeakSet<Dispatch>();

/** A loser that a blocked branch may need, and what its wait would resolve with. */
interface Overdue {
  readonly wait: WaitCall;
  readonly value: unknown;
}

export class StoppedLosers {
  /** Set from the start of a trial run. The execution must not go on afterward. */
  trialRun: TrialRun | undefined;
  private overdue: Overdue[] = [];
  /** The results of the oldest and the newest combinations. The references are weak, because a result may be large. */
  private results: WeakRef<Promise<unknown>>[] = [];
  private readonly combinations = new WeakMap<object, Combination>();
  /** When a branch was last found to have no wait. */
  private blockedAt: { readonly dispatch: Dispatch; readonly clock: number } | undefined;

  constructor(
    private readonly context: CallContext,
    private readonly waits: Waits,
    private readonly countSteps: () => number,
  ) {}

  onCombinator(combination: Combination): void {
    if (combination.inputs.length > COUNTED_MAX) return;
    this.combinations.set(combination.result, combination);
    if (this.results.push(new WeakRef(combination.result)) > COUNTED_MAX)
      this.results.splice(COUNTED_MAX / 2, 1);
  }

  /** True if the job must be resumed from time to time, because the loser's signal does not do that. */
  get needsRecheck(): boolean {
    return this.blockedAt?.clock === this.context.clock;
  }

  /** Must be called before a suspension, which has to wait for the read that it may return. */
  check(dispatch: Dispatch): Promise<void> | undefined {
    if (this.needsRecheck && this.blockedAt?.dispatch === dispatch) return undefined;
    this.overdue = [];
    this.blockedAt = this.hasBlockedBranch() ? { dispatch, clock: this.context.clock } : undefined;
    return this.blockedAt && this.findOverdue(dispatch);
  }

  /** True if the job needs a trial run before it is suspended. Valid after check(). */
  get needsTrialRun(): boolean {
    return this.overdue.length > 0;
  }

  /** Everything that the handler has asked for must be stored. If it needs a loser, the history says so afterward. */
  async runTrial(dispatch: Dispatch): Promise<void> {
    const { context, overdue } = this;
    tried.add(dispatch);
    this.trialRun = new TrialRun(this.waits.unused.map(({ promise }) => promise));
    const needed = await this.trialRun.findNeeded(overdue, ({ wait, value }) => wait.resolve(value));
    if (context.isClosed) return;
    if (needed === undefined) return warn(dispatch, overdue[0] as Overdue);
    await dispatch.commit([op.wait({ ...context.target, name: needed.wait.continueName }, { timeoutMs: 0 })]);
  }

  private hasBlockedBranch(): boolean {
    const { waits } = this;
    if (this.results.length === 0 || !waits.hasStoppedLosers || waits.awaited.length > COUNTED_MAX)
      return false;
    this.results = this.results.filter((result) => isPending(result.deref()));
    const combinations = this.results.flatMap(
      (result) => this.combinations.get(result.deref() as object) ?? [],
    );
    const waiters = waits.awaited.reduce((sum, { promise }) => sum + promise.waiterCount, 0);
    // Several races may share an input.
    const uncounted = new Set(combinations.flatMap(({ inputs }) => inputs).filter(isLive));
    return countBranches(combinations, (input) => uncounted.delete(input)) > waiters + this.countSteps();
  }

  private async findOverdue(dispatch: Dispatch): Promise<void> {
    if (tried.has(dispatch)) return;
    const losers = this.waits.stoppedLosers.slice(-EXAMINED_MAX);
    const outcomes = await Promise.all(losers.map((wait) => this.overdueOutcomeOf(wait, dispatch)));
    const overdue = outcomes.filter((outcome) => outcome !== undefined);
    if (this.context.options.isWorkflow) this.overdue = overdue;
    else if (overdue[0] !== undefined) warn(dispatch, overdue[0]);
  }

  /** Returns undefined unless the wait would have ended by now, because of its signal or its deadline. */
  private async overdueOutcomeOf(wait: WaitCall, { assigned }: Dispatch): Promise<Overdue | undefined> {
    if (wait.end !== undefined) return { wait, value: valueOfWait(wait.end.record) };
    const { store } = this.context;
    const [signal, times] = await Promise.all([store.readSignal(wait.name), store.readWait(wait.storedId)]);
    if (signal !== undefined) return { wait, value: JSON.parse(signal.json) };
    // A wait that had lost before it was added has no deadline yet.
    const hasTimeout = wait.operation.type === 'add-wait' && wait.operation.timeoutMs !== null;
    return hasTimeout && (times?.untilMs ?? 0) <= assigned.startMs ? { wait, value: undefined } : undefined;
  }
}

function warn({ context, reference }: Dispatch, { wait }: Overdue): void {
  context.warnOnce(
    'stopped loser',
    `in job '${reference.id}' of queue '${reference.queue}', an async function that has lost a race is stopped at waitFor(${quoted(wait.name)})`,
    'this is harmless unless it holds a lock that another branch needs. If it does, race the call of waitFor() itself, inside the lock',
  );
}

/** False if the input has settled, or is known to be inside a loser. */
function isLive(input: unknown): boolean {
  return isPending(input) && (input instanceof CallPromise ? input : standInOf(input))?.demand !== 'lost';
}
