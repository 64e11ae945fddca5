/**
 * Notices when a branch of a handler may be waiting for a lock that a loser holds. An async function that has lost a race stops
 * at a wait for a signal (rule H3), and goes on if the whole handler is blocked, but another branch may have a wait.
 *
 * Nothing shows what a branch is waiting for, so this counts branches and waits. A branch that awaits another branch, or is queued
 * in a pool, looks the same. In `work()`, the loser then goes on, as it did in 0.5.0. In `workflow()`, that would let a late signal
 * run the steps of a function that has timed out. So once the wait would have ended, lock-probe.ts finds out whether the branch
 * depends on the loser, and the job fails if it does.
 */
import { KvdError } from '@kvd/protocol';
import type { Dispatch } from '../dispatch.js';
import { quoted } from './call.js';
import { isLive } from './call-promise.js';
import { type Combination, type Combinations, countBranches, isPending } from './combinations.js';
import type { CallContext } from './context.js';
import { LockProbe } from './lock-probe.js';
import { isBranch, observedAs } from './race-inputs.js';
import type { WaitCall } from './wait-call.js';
import type { Waits } from './waits.js';

/** More waits, inputs or combinations than this are a fan-out, in which counting at each suspension would take quadratic time. */
const COUNTED_MAX = 64;
/** Only the newest losers are looked up, because a loop can leave one behind in each round. */
const EXAMINED_MAX = 8;
const ADVICE = 'race the call of waitFor() itself, inside the lock';

/** Tells the replay that follows a probe at which clock it may probe again. */
const probeClocks = new WeakMap<Dispatch, number>();

export class StoppedLosers {
  /** When a branch was last found to have no wait. */
  private blockedAt: { readonly dispatch: Dispatch; readonly clock: number } | undefined;
  private nextProbeClock = 0;

  constructor(
    private readonly context: CallContext,
    private readonly waits: Waits,
    private readonly combinations: Combinations,
    private readonly countSteps: () => number,
  ) {}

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
    this.nextProbeClock = probeClocks.get(dispatch) ?? this.nextProbeClock;
    if (this.needsRecheck && this.blockedAt?.dispatch === dispatch) return undefined;
    this.blockedAt = this.hasBlockedBranch() ? { dispatch, clock: this.context.clock } : undefined;
    return this.blockedAt && this.examine(dispatch);
  }

  private hasBlockedBranch(): boolean {
    const { waits } = this;
    if (!waits.hasStoppedLosers) return false;
    const { awaited } = waits;
    if (awaited.length === 0 || awaited.length > COUNTED_MAX) return false;
    const combinations = this.pendingCombinations();
    // A listener that nothing awaits is no branch.
    const waiters = awaited
      .filter(({ type, promise }) => type !== 'signal' || promise.isNeeded)
      .reduce((sum, { promise }) => sum + promise.waiterCount, 0);
    // Several races may share an input.
    const uncounted = new Set(combinations.flatMap(({ inputs }) => inputs).filter(isBranch));
    return countBranches(combinations, (input) => uncounted.delete(input)) > waiters + this.countSteps();
  }

  private pendingCombinations(): Combination[] {
    return this.combinations.pending(COUNTED_MAX).filter(({ inputs }) => inputs.length <= COUNTED_MAX);
  }

  /** The wait would have ended by now, because of its signal or its deadline. */
  private async isOverdue({ end, name, storedId }: WaitCall, nowMs: number): Promise<boolean> {
    const { store } = this.context;
    if (end !== undefined || (await store.firstSignalKey(name)) !== undefined) return true;
    return ((await store.readWait(storedId))?.untilMs ?? Infinity) <= nowMs;
  }

  private async examine(dispatch: Dispatch): Promise<void> {
    const { context } = this;
    const { clock } = context;
    const losers = this.waits.stoppedLosers.slice(-EXAMINED_MAX);
    const areOverdue = await Promise.all(
      losers.map((wait) => this.isOverdue(wait, dispatch.assigned.startMs)),
    );
    const overdue = losers.filter((_, index) => areOverdue[index]);
    if (overdue.length === 0) return;
    const names = [...new Set(overdue.map(({ name }) => `waitFor(${quoted(name)})`))].join(' or ');
    const loser = `an async function that has lost a race, and is stopped at ${names}`;
    // Each probe costs a replay, so probing at every suspension would take quadratic time.
    if (!context.options.isWorkflow || clock < this.nextProbeClock)
      return context.warnOfBlock(
        `has ${loser}`,
        `this is harmless unless it holds a lock that another branch needs. If it does, ${ADVICE}`,
      );
    probeClocks.set(dispatch, 2 * clock + 1);
    await this.probe(overdue, `a branch is blocked by ${loser}: ${ADVICE}, and then retry the job`);
  }

  private probe(losers: readonly WaitCall[], message: string): Promise<void> {
    const branches = this.pendingCombinations()
      .flatMap(({ inputs }) => inputs)
      .filter((input): input is Promise<unknown> => {
        const observed = observedAs(input);
        return observed !== undefined && isLive(observed) && isPending(input);
      });
    const probe = new LockProbe(losers, branches);
    return this.context.runProbe(probe, () =>
      probe.hasFoundLock ? new KvdError('KVD_BAD_REQUEST', message) : undefined,
    );
  }
}
