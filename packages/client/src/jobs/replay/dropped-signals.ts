/**
 * Keeps a loser that the worker could not withdraw from silently taking the signal of another wait. Such a loser is inside a
 * limiter, behind callbacks, or has been let go on because of a lock. No I/O.
 *
 * Rule H7: signals go to the oldest wait that is not known to have lost. If that may be a loser, and another wait for the signal
 *   is pending or follows, `workflow()` fails the job. `work()` warns, because 0.5.0 let a loser take the signal.
 * Why: the other wait would hang or miss a signal. Letting it go first would swap the signals whenever the older one is needed.
 */
import { KvdError } from '@kvd/protocol';
import { type Call, quoted } from './call.js';
import { CallPromise } from './call-promise.js';
import type { Combination } from './combinations.js';
import type { CallContext } from './context.js';
import { findMarkOfCaller } from './continuations.js';
import { mayHaveLost, type PossibleLosers } from './possible-losers.js';
import { standInOf } from './race-inputs.js';
import type { WaitCall } from './wait-call.js';

const ADVICE =
  'pass the call of waitFor() itself to Promise.race(), and give concurrent receivers different signal names';

/** A signal that a wait has received, although no trace led from that to the handler. */
interface Receipt {
  readonly name: string;
  /** CallPromise.losses at that time. */
  readonly losses: number;
  /** True if the wait may have lost a race written with callbacks. */
  readonly mayHaveLost: boolean;
  /** True if a newer wait was pending, and the wait may be inside a loser whose end is yet to come. */
  readonly isContested: boolean;
  /** `call`: it has led to a call. `use`: it has led to code that the handler needs. */
  effect: 'none' | 'call' | 'use';
}

export class DroppedSignals {
  /** The receipt that has led to the handler's present reaction, directly or through other calls. */
  private cause: Receipt | undefined;
  private readonly causes = new WeakMap<Call, Receipt>();
  /** The ordinary inputs of combinators that have not been fulfilled. */
  private readonly inputs = new Set<CallPromise<unknown>>();
  /** For each signal, a test of whether one has been dropped. The handler can still await a loser again. */
  private readonly dropped = new Map<string, () => boolean>();

  constructor(
    private readonly context: CallContext,
    private readonly possibleLosers: PossibleLosers,
    /** The waits for a signal that have not lost, and were not let go on. */
    private readonly receiversOf: (name: string) => WaitCall[],
  ) {}

  /** Must be called before the wait receives a signal. Returns false if the job has failed instead. */
  admits(wait: WaitCall, revivedLosers: readonly CallPromise<unknown>[] | undefined): boolean {
    const { name, number, promise } = wait;
    if (revivedLosers !== undefined) this.onDropped(name, revivedLosers);
    if (revivedLosers !== undefined || promise.isNeeded) return true;
    const hasRival = this.receiversOf(name).some((rival) => rival.number > number);
    const receipt: Receipt = {
      name,
      losses: CallPromise.losses,
      mayHaveLost: mayHaveLost(wait),
      isContested: hasRival && this.hasUntracedLoserSince(wait),
      effect: 'none',
    };
    if (hasRival && receipt.mayHaveLost) this.refuse(name);
    // Code that has subscribed since the wait began can take the value at any time.
    else if (receipt.mayHaveLost || !promise.isTraceCut) this.causes.set(wait, receipt);
    return !this.context.isClosed;
  }

  private hasUntracedLoserSince({ lossesBefore }: WaitCall): boolean {
    return [...this.inputs].some(
      (input) => input.lastLoss > lossesBefore && !input.isTraced && input.hasLost,
    );
  }

  onSettled(call: Call): void {
    this.possibleLosers.onSettled(call);
    this.cause = this.causes.get(call);
  }

  onCall(call: Call): void {
    const { cause } = this;
    this.possibleLosers.onCall(call);
    if (cause === undefined || cause.effect === 'use' || !this.context.isReacting) return;
    const { mark, reachesHandler } = findMarkOfCaller();
    cause.effect = reachesHandler || (mark instanceof CallPromise && isLive(mark)) ? 'use' : 'call';
    this.causes.set(call, cause);
  }

  onCombinator({ inputs }: Combination): void {
    for (const standIn of inputs.map(standInOf)) if (standIn !== undefined) this.inputs.add(standIn);
  }

  onInputFulfilled(input: CallPromise<unknown>): void {
    const { cause } = this;
    this.inputs.delete(input);
    if (isLive(input)) {
      this.possibleLosers.onWinnerSeen();
      if (cause !== undefined) cause.effect = 'use';
    } else if (cause !== undefined && input.hasLost && input.lastLoss <= cause.losses)
      this.onDropped(cause.name, [input], cause);
  }

  /** Must be called when the handler has reacted, and the traces are up to date. */
  check(): void {
    const { cause } = this;
    if (cause?.effect === 'none' && cause.mayHaveLost) this.dropped.set(cause.name, () => true);
    if (cause?.effect === 'call' && cause.isContested) return this.refuse(cause.name);
    for (const [name, isDropped] of this.dropped) {
      if (!isDropped()) this.dropped.delete(name);
      else if (this.receiversOf(name).length > 0) this.refuse(name);
    }
  }

  private onDropped(name: string, losers: readonly CallPromise<unknown>[], receipt?: Receipt): void {
    const countUses = (): number => losers.reduce((sum, { uses }) => sum + uses, 0);
    const uses = countUses();
    const isDropped = (): boolean => countUses() === uses && receipt?.effect !== 'use';
    if (!isDropped()) return;
    if (this.dropped.get(name)?.() !== true) this.dropped.set(name, isDropped);
    const what = `an async function that had lost a race has received the signal ${quoted(name)}`;
    this.context.warnOnce(
      'loser',
      what,
      'to keep the signal for a later wait, race the call of waitFor() itself',
    );
  }

  private refuse(name: string): void {
    const { context } = this;
    const problem = `a wait that may have lost a race takes the signal ${quoted(name)} from a later one`;
    if (context.options.isWorkflow)
      context.failJob(new KvdError('KVD_BAD_REQUEST', `${problem}, so the job is not retried: ${ADVICE}`));
    else context.warnOnce('possible loser', problem, ADVICE);
  }
}

/** An input on a trace that did not reach the handler may itself be inside the loser. */
function isLive(input: CallPromise<unknown>): boolean {
  return input.demand === 'awaited' && (input.isNeeded || !input.isTraced);
}
