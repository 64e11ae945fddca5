/**
 * Finds the waits that are inside an async function that has lost a race (continuations.ts). Such a function is *stopped* at a wait
 * for a signal, unless it is *revived* because the handler may need a lock that it holds. No I/O.
 *
 * A wait for a signal is *hidden* if no async stack trace leads from it to the handler. `strictSignals` refuses it.
 */
import { KvdError } from '@kvd/protocol';
import { quoted } from '../call.js';
import type { Outcome } from '../replay-order.js';
import type { TurnContext } from '../turns.js';
import { WaitCall } from '../wait-call.js';
import { promiseOf } from './call-promise.js';
import { hasMarks } from './continuations.js';

/** After each outcome, this many of the oldest and of the newest waits are traced. Tracing all would take quadratic time. */
const RETRACED_WAITS = 8;

export class Losers {
  /** True if the handler may have formed a race before the combinators were wrapped. */
  mayHaveMissedRace = false;
  /** True if it had calls in concurrent functions then, so that a function may have lost before it began its wait. */
  hadConcurrentBranches = false;
  /** The waits whose trace has reached the handler at some time. */
  private readonly wasVisible = new WeakSet<WaitCall>();
  /** The unsettled waits that are, or may come to be, inside a loser. Oldest first. */
  private readonly traceable: WaitCall[] = [];
  private readonly isTraceable = new Set<WaitCall>();
  /** The waits to trace in the next turn, whatever their age. */
  private readonly untraced = new Set<WaitCall>();
  /** How many outcomes the handler had received when each wait was last traced. */
  private readonly tracedAt = new Map<WaitCall, number>();
  private readonly revived = new Set<WaitCall>();

  constructor(private readonly context: TurnContext) {}

  onWaitChanged(wait: WaitCall, change: 'outstanding' | 'ended' | 'forgotten'): void {
    if (wait.type === 'child') return;
    switch (change) {
      case 'outstanding':
        if (this.isTraceable.has(wait)) return;
        this.isTraceable.add(wait);
        this.traceable.push(wait);
        this.untraced.add(wait);
        return;
      case 'ended':
        // It may have lost to a timer since its last trace. Another trace would stop a loser that has been revived.
        if (wait.type === 'signal' && !this.revived.has(wait)) this.tracedAt.delete(wait);
        return;
      case 'forgotten':
        if (!wait.isSettled && (promiseOf(wait).isInsideLoser || this.isInDoubt(wait))) return;
        if (this.isTraceable.delete(wait)) this.traceable.splice(this.traceable.indexOf(wait), 1);
        this.untraced.delete(wait);
    }
  }

  onUse(wait: WaitCall): void {
    this.onUnblocked();
    if (wait.type === 'signal') this.tracedAt.delete(wait);
  }

  /** Must be called when the handler makes or uses a call, or receives an outcome. The losers then stop again. */
  onUnblocked(): void {
    for (const wait of this.revived) {
      this.tracedAt.delete(wait);
      if (!wait.isSettled) this.untraced.add(wait);
      this.revived.delete(wait);
    }
  }

  /**
   * The waits with the upcoming outcomes are always traced, so that a replay passes over none that an earlier run has received. If
   * there are none, those that are about to be added are traced. Returns undefined if there is nothing to find out.
   */
  trace(includesAllStopped: boolean): Promise<void> | undefined {
    const { clock, order, waits } = this.context;
    const upcoming = order.throughNext();
    const candidates =
      hasMarks() || this.mayHaveMissedRace
        ? [
            ...this.untraced,
            ...this.traceable.slice(0, RETRACED_WAITS),
            ...this.traceable.slice(-RETRACED_WAITS),
            ...(includesAllStopped ? this.stopped : []),
            ...(upcoming.length === 0 ? waits.queued : upcoming.map((outcome) => waits.waitOf(outcome))),
          ]
        : [...this.untraced, upcoming.at(-1)?.receiver?.call].filter((call) => call?.type === 'signal');
    this.untraced.clear();
    const stale = [...new Set(candidates)].filter(
      (wait): wait is WaitCall =>
        wait instanceof WaitCall && wait.type !== 'child' && this.tracedAt.get(wait) !== clock,
    );
    for (const wait of stale) this.tracedAt.set(wait, clock);
    return stale.length > 0 ? this.traceEach(stale) : undefined;
  }

  private async traceEach(waits: readonly WaitCall[]): Promise<void> {
    await Promise.all(waits.map((wait) => promiseOf(wait).findContinuations()));
    for (const wait of waits) if (promiseOf(wait).isNeeded) this.wasVisible.add(wait);
    if (!this.context.options.strictSignals) return;
    // A wait is refused as early as possible, so that a test finds it whenever its signal comes.
    for (const wait of waits)
      if (wait.type === 'signal' && !wait.isSettled && wait.demand === 'awaited') this.admitsSignal(wait);
  }

  /** Returns false if the job has failed, because `strictSignals` refuses the wait. */
  admitsSignal(wait: WaitCall): boolean {
    const { context } = this;
    if (!context.options.strictSignals || wait.isBackground || promiseOf(wait).isNeeded) return true;
    const message =
      `strictSignals refuses the wait ${quoted(wait.id)}, because the worker cannot see that the handler awaits it: ` +
      'pass the call of waitFor() itself to Promise.race(), use its timeoutMs in place of a timer, or ' +
      'give the wait { background: true } if it is meant to receive the signal. Then retry the job';
    if (!context.isClosed) context.failJob(new KvdError('KVD_BAD_REQUEST', message));
    return false;
  }

  /** A wait that may have lost a race that was missed counts as lost, which keeps its signal, until a replay shows the truth. */
  isInDoubt(wait: WaitCall): boolean {
    return isForegroundSignal(wait) && this.isPossibleLoser(wait);
  }

  get hasPossibleLoser(): boolean {
    return this.traceable.some((wait) => this.isPossibleLoser(wait));
  }

  /** A wait that has always been hidden may be inside a limiter, which a replay would not release. Only a signal is worth that risk. */
  private isPossibleLoser(wait: WaitCall): boolean {
    if (!this.mayHaveMissedRace || !isHidden(wait)) return false;
    return this.wasVisible.has(wait) || (this.hadConcurrentBranches && isForegroundSignal(wait));
  }

  get hasStopped(): boolean {
    return this.traceable.some(isStopped);
  }

  get stopped(): WaitCall[] {
    return this.traceable.filter(isStopped);
  }

  /** The waits that the handler's code continues after, in the order of their calls. */
  get awaited(): WaitCall[] {
    return [...this.context.waits.outstanding]
      .filter((wait) => this.isAwaited(wait))
      .sort((a, b) => a.number - b.number);
  }

  isAwaited(wait: WaitCall): boolean {
    return promiseOf(wait).demand === 'awaited' && this.context.waits.isWanted(wait);
  }

  /** True if losers have been revived, and the handler has no other wait. */
  get awaitsOnlyLosers(): boolean {
    return this.revived.size > 0 && this.awaited.every((wait) => this.revived.has(wait));
  }

  /**
   * Lets the stopped losers go on, or only the one whose wait has this stored outcome. One whose signal another wait wants stays
   * stopped. Returns false if there is none.
   */
  revive(outcome?: Outcome): boolean {
    const { waits, clock } = this.context;
    const isReceiver = (wait: WaitCall): boolean => waits.isWanted(wait) && !this.revived.has(wait);
    const losers = (outcome === undefined ? this.traceable : [waits.waitOf(outcome)]).filter(
      (wait): wait is WaitCall =>
        wait !== undefined && isStopped(wait) && !waits.rivalsOf(wait).some(isReceiver),
    );
    for (const wait of losers) {
      this.tracedAt.set(wait, clock);
      promiseOf(wait).forgetContinuations();
      this.revived.add(wait);
    }
    return losers.length > 0;
  }
}

function isStopped(wait: WaitCall): boolean {
  return wait.type === 'signal' && promiseOf(wait).isInsideLoser;
}

function isForegroundSignal(wait: WaitCall): boolean {
  return wait.type === 'signal' && !wait.isBackground;
}

function isHidden(wait: WaitCall): boolean {
  const { isTraced, isNeeded, demand } = promiseOf(wait);
  return isTraced && !isNeeded && demand === 'awaited';
}
