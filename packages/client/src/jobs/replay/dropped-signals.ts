/**
 * Keeps a loser that the worker could not withdraw from silently taking the signal of another wait. Such a loser is inside a
 * limiter, behind callbacks, or has been let go on because of a lock. No I/O.
 *
 * Rule H7: signals go to the oldest wait that is not known to have lost. If that may be a loser, and another wait for the signal
 *   is pending or follows, `workflow()` fails the job. `work()` warns, because 0.5.0 let a loser take the signal.
 * Why: the other wait would hang or miss a signal. Letting it go first would swap the signals whenever the older one is needed.
 *
 * A function that the handler has started, and awaits only later, looks like a loser too. With one wait at a time, that is an
 * ordinary program. So a workflow does not fail if it has used the function's promise before the other wait begins.
 */
import { KvdError } from '@kvd/protocol';
import { type Call, quoted } from './call.js';
import { CallPromise, isCallerNeeded, isLive } from './call-promise.js';
import type { Combination } from './combinations.js';
import type { CallContext } from './context.js';
import { LOSER_ADVICE } from './hidden-waits.js';
import { watchLaterUse } from './later-use.js';
import type { OwnTimers } from './own-timers.js';
import type { PossibleLosers } from './possible-losers.js';
import { addWhilePending } from './race-inputs.js';
import type { InputObserver, ObservedInput } from './reacting.js';
import type { Receipt } from './receipt.js';
import type { WaitCall } from './wait-call.js';

/** The handler can still use the signal, for example by awaiting a loser again. */
interface Drop {
  readonly wait: WaitCall;
  /** False if it only warrants a warning. */
  isRefused(): boolean;
  isDropped(): boolean;
  /** Default: any other wait for the signal. */
  readonly isRival?: (wait: WaitCall) => boolean;
}

export class DroppedSignals implements InputObserver {
  /** The receipt that has led to the handler's present reaction, directly or through other calls. */
  private cause: Receipt | undefined;
  private readonly causes = new WeakMap<Call, Receipt>();
  /** The ordinary inputs of races that have not settled. */
  private readonly inputs = new Set<CallPromise<unknown>>();
  /** The waits that the handler has begun itself, as opposed to a limiter. */
  private readonly begunByHandler = new WeakSet<Call>();
  /** CallPromise.lastSerial when the present reaction began. */
  private reactionSerial = 0;
  private readonly drops = new Set<Drop>();
  /** The drop whose loser has settled in the present reaction. */
  private unreported: Drop | undefined;

  constructor(
    private readonly context: CallContext,
    private readonly possibleLosers: PossibleLosers,
    private readonly timers: OwnTimers,
    /** The waits for a signal that have not lost, and were not let go on. */
    private readonly receiversOf: (name: string) => WaitCall[],
  ) {}

  /** Must be called before the wait receives a signal. Returns false if the job has failed instead. */
  admits(wait: WaitCall, revivedLosers: readonly ObservedInput[] | undefined): boolean {
    const { promise } = wait;
    const loopSerial = this.causes.get(wait)?.loopSerial ?? promise.serial;
    this.causes.delete(wait);
    if (revivedLosers !== undefined) this.onReachedLosers(wait, revivedLosers, true, () => true);
    if (revivedLosers !== undefined || promise.isNeeded || wait.isBackground) return true;
    const suspicion = this.possibleLosers.suspicionOf(wait);
    // Unless a race or a failure has cut the trace, other code has subscribed since the wait began.
    const wasLeft =
      suspicion === 'cut' || (promise.isTraceCut && this.possibleLosers.wasBesideFailedAll(wait));
    const mayBeKept = promise.isTraceCut && !wasLeft;
    const losers = [...this.inputs].filter(
      (input) => input.lostAt >= promise.serial && !input.isTraced && input.hasLost,
    );
    const rivals = this.receiversOf(wait.name).filter(({ number }) => number > wait.number);
    const [rival] = rivals;
    const isSuspected = suspicion !== 'none' && suspicion !== 'limiter';
    if (rival !== undefined && (isSuspected || losers.length > 0)) this.report(wait, rival, true);

    // What follows decides about the waits that begin later.
    const receipt: Receipt = {
      wait,
      serial: CallPromise.lastSerial,
      loopSerial,
      mayBeKept,
      effect: 'none',
      mayHaveLost: suspicion !== 'none' && suspicion !== 'pool',
      mayBeBackground: !wasLeft && this.begunByHandler.has(wait) && rival === undefined,
      rivalAfterTimer: rivals.find((each) => each.promise.isNeeded && this.timers.isBetween(wait, each)),
      openCalls: 0,
    };
    const isInsideLoser = (): boolean => losers.some((loser) => this.inputs.has(loser) && loser.hasLost);
    const isDropped = (): boolean =>
      (receipt.effect === 'none' && isSuspected && suspicion !== 'pool') ||
      ((receipt.effect === 'none' || receipt.effect === 'call') && isInsideLoser());
    this.causes.set(wait, receipt);
    const isInsideLimiter = !this.begunByHandler.has(wait) && suspicion !== 'callback' && !mayBeKept;
    const isLeft = wasLeft || isInsideLimiter;
    const isWatched = this.context.options.isWorkflow && !isLeft && !mayBeKept && isDropped();
    const isUsedLater = isWatched ? watchLaterUse() : undefined;
    this.drops.add({ wait, isRefused: () => isLeft || isUsedLater?.() === false, isDropped });
    if (suspicion === 'limiter') this.dropIfUnused(receipt, isUsedLater);
    return !this.context.isClosed;
  }

  /**
   * The signal counts as dropped if the outcome that the handler receives next leads to no call, and to no promise that is used later.
   * `watch` is set if that outcome is being watched already, which is possible only once.
   */
  private dropIfUnused(receipt: Receipt, watch?: () => boolean): void {
    const { wait } = receipt;
    const isUsedLater =
      this.context.options.isWorkflow && !receipt.mayBeKept ? (watch ?? watchLaterUse()) : undefined;
    if (isUsedLater === undefined) return;
    const isDropped = (): boolean => receipt.effect !== 'use' && receipt.openCalls === 0 && !isUsedLater();
    // The tasks of a pool may all wait for this signal.
    this.drops.add({
      wait,
      isRefused: () => !receipt.mayBeBackground,
      isDropped,
      isRival: ({ promise }) => promise.isNeeded,
    });
  }

  onSettled(call: Call): void {
    this.possibleLosers.onSettled(call);
    const cause = this.causes.get(call);
    this.cause = cause;
    if (cause !== undefined && call !== cause.wait) cause.openCalls -= 1;
    if (cause?.effect === 'call' && cause.openCalls === 0 && cause.mayHaveLost) this.dropIfUnused(cause);
    this.reactionSerial = CallPromise.lastSerial;
  }

  onCall(call: Call): void {
    const { cause } = this;
    if (call.type === 'signal' && isCallerNeeded()) this.begunByHandler.add(call);
    if (!this.context.isReacting) return this.timers.onCall(call, isCallerNeeded);
    this.possibleLosers.onCall(call, isCallerNeeded);
    if (cause === undefined || cause.effect === 'use') return;
    if (isCallerNeeded()) cause.effect = 'use';
    else if (call.type === 'signal' && call.name === cause.wait.name) cause.effect = 'loop';
    else if (cause.effect === 'none') cause.effect = 'call';
    cause.openCalls += 1;
    this.causes.set(call, cause);
  }

  onCombinator({ inputs }: Combination): void {
    for (const input of inputs) addWhilePending(input, this.inputs);
  }

  onInputSettled(input: ObservedInput): void {
    const { cause } = this;
    if (isLive(input)) this.possibleLosers.onWinnerSeen();
    // A race that an earlier outcome has already won shows that the handler keeps promises.
    if (isLive(input) && input.serial > this.reactionSerial)
      for (const drop of this.drops) if (!drop.isRefused()) this.drops.delete(drop);
    if (cause === undefined) return;
    if (isLive(input)) cause.effect = 'use';
    // A listener that is older than the race may have settled the loser, as with a condition variable.
    const isListener = (): boolean => cause.effect === 'loop' && cause.loopSerial < input.serial;
    if (input.hasLost && input.lostAt <= cause.serial)
      this.onReachedLosers(
        cause.wait,
        [input],
        !cause.mayBeKept,
        () => cause.effect !== 'use' && !isListener(),
      );
  }

  onBranchEnded(): void {
    const { cause } = this;
    if (cause !== undefined && cause.effect !== 'use' && isCallerNeeded()) cause.effect = 'use';
    this.possibleLosers.onWinnerSeen();
  }

  onBranchesAbandoned(): void {
    this.possibleLosers.onBranchesAbandoned();
  }

  /** Must be called when the handler has reacted, and the traces are up to date. */
  check(): void {
    const { unreported, cause } = this;
    this.possibleLosers.onReacted();
    this.timers.onTurn();
    this.unreported = undefined;
    if (unreported?.isRefused() && unreported.isDropped() && cause?.effect !== 'call') {
      const what = `an async function that had lost a race has received the signal ${quoted(unreported.wait.name)}`;
      this.context.warnOnce(
        'loser',
        what,
        'to keep the signal for a later wait, race the call of waitFor() itself',
      );
    }
    for (const drop of this.drops) {
      const rivals = drop.isDropped() ? this.receiversOf(drop.wait.name) : [];
      const rival = rivals.find((wait) => drop.isRival?.(wait) ?? true);
      if (rival !== undefined) this.report(drop.wait, rival, drop.isRefused());
      if (rival !== undefined || !drop.isDropped()) this.drops.delete(drop);
    }
    if (cause !== undefined) this.checkTimer(cause);
  }

  /** A timer is weak evidence of a race, so it counts only once the signal has led to nothing that the handler needs. */
  private checkTimer({ wait, rivalAfterTimer: rival, effect, openCalls }: Receipt): void {
    if (rival === undefined || effect === 'use' || effect === 'loop' || openCalls > 0) return;
    if (this.receiversOf(wait.name).includes(rival)) this.report(wait, rival, true);
  }

  private onReachedLosers(
    wait: WaitCall,
    losers: readonly ObservedInput[],
    isRefused: boolean,
    isUnused: () => boolean,
  ): void {
    const countUses = (): number => losers.reduce((sum, { uses }) => sum + uses, 0);
    const uses = countUses();
    this.unreported = {
      wait,
      isRefused: () => isRefused,
      isDropped: () => countUses() === uses && isUnused(),
    };
    this.drops.add(this.unreported);
  }

  private report(loser: WaitCall, rival: WaitCall, isRefused: boolean): void {
    const { context } = this;
    const problem = `the wait ${quoted(loser.id)} may have lost a race, and would keep a signal from ${quoted(rival.id)}`;
    if (context.isClosed) return;
    if (!isRefused || !context.options.isWorkflow)
      return context.warnOnce('possible loser', problem, LOSER_ADVICE);
    context.failJob(new KvdError('KVD_BAD_REQUEST', `${problem}: ${LOSER_ADVICE}. Then retry the job`));
  }
}
