/**
 * Notices when a branch of a handler may be waiting for a lock that a loser holds. An async function that has lost a race stops
 * at a wait for a signal (rule H3), and goes on if the whole handler is blocked, but another branch may have a wait.
 *
 * Nothing shows what a branch is waiting for, so this counts branches and waits. A branch that awaits another branch, or is queued
 * in a pool, looks the same. In `work()`, the loser then goes on, as it did in 0.5.0. In `workflow()`, that would let a late signal
 * run the steps of a function that has timed out, and failing would end healthy jobs. So it warns, once the wait would have ended.
 */
import type { Dispatch } from '../dispatch.js';
import { quoted } from './call.js';
import { CallPromise } from './call-promise.js';
import { type Combination, countBranches, isPending } from './combinations.js';
import type { CallContext } from './context.js';
import { standInOf } from './race-inputs.js';
import type { WaitCall } from './wait-call.js';
import type { Waits } from './waits.js';

/** More waits, inputs or combinations than this are a fan-out, in which counting at each suspension would take quadratic time. */
const COUNTED_MAX = 64;
/** Only the newest losers are looked up, because a loop can leave one behind in each round. */
const EXAMINED_MAX = 8;

export class StoppedLosers {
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

  /** Must be called when the traces are up to date. Returns true if losers go on. A replay follows its history. */
  revive(): boolean {
    const { options, order } = this.context;
    if (options.isWorkflow || this.countSteps() > 0 || !this.hasBlockedBranch()) return false;
    return this.waits.reviveLosers(order.isReplaying ? order.following : undefined);
  }

  /** Must be called before a suspension, which has to wait for the read that it may return. */
  check(dispatch: Dispatch): Promise<void> | undefined {
    if (this.needsRecheck && this.blockedAt?.dispatch === dispatch) return undefined;
    this.blockedAt = this.hasBlockedBranch() ? { dispatch, clock: this.context.clock } : undefined;
    return this.blockedAt && this.warnIfOverdue(dispatch);
  }

  private hasBlockedBranch(): boolean {
    const { waits } = this;
    if (!waits.hasStoppedLosers) return false;
    const { awaited } = waits;
    if (awaited.length === 0 || awaited.length > COUNTED_MAX) return false;
    this.results = this.results.filter((result) => isPending(result.deref()));
    const combinations = this.results.flatMap(
      (result) => this.combinations.get(result.deref() as object) ?? [],
    );
    // A listener that nothing awaits is no branch.
    const waiters = awaited
      .filter(({ type, promise }) => type !== 'signal' || promise.isNeeded)
      .reduce((sum, { promise }) => sum + promise.waiterCount, 0);
    // Several races may share an input.
    const uncounted = new Set(combinations.flatMap(({ inputs }) => inputs).filter(isLive));
    return countBranches(combinations, (input) => uncounted.delete(input)) > waiters + this.countSteps();
  }

  /** The wait would have ended by now, because of its signal or its deadline. */
  private async isOverdue({ end, name, storedId }: WaitCall, nowMs: number): Promise<boolean> {
    const { store } = this.context;
    if (end !== undefined || (await store.firstSignalKey(name)) !== undefined) return true;
    return ((await store.readWait(storedId))?.untilMs ?? Infinity) <= nowMs;
  }

  private async warnIfOverdue({ assigned }: Dispatch): Promise<void> {
    const losers = this.waits.stoppedLosers.slice(-EXAMINED_MAX);
    const areOverdue = await Promise.all(losers.map((wait) => this.isOverdue(wait, assigned.startMs)));
    const overdue = losers[areOverdue.indexOf(true)];
    if (overdue === undefined) return;
    this.context.warnOfBlock(
      `has an async function that has lost a race, and is stopped at waitFor(${quoted(overdue.name)})`,
      'this is harmless unless it holds a lock that another branch needs. If it does, race the call of waitFor() itself, inside the lock',
    );
  }
}

/** False if the input has settled, or is known to be inside a loser. */
function isLive(input: unknown): boolean {
  return isPending(input) && (input instanceof CallPromise ? input : standInOf(input))?.hasLost !== true;
}
