/**
 * Finds out whether a handler may have forwarded a promise past the wrapper of `then()` (forwarding.ts). A wait that has lost a
 * hand-written race would then look like one that the handler awaits. No I/O.
 */
import type { Call } from './call.js';
import { isCallerNeeded } from './call-promise.js';
import type { CallContext } from './context.js';
import { currentPeriod, type Period } from './forwarding.js';
import { canHideLosers } from './observation.js';
import { mayLeadToEscaped, OWN_IO_ADVICE } from './provenance.js';

const GAP_ADVICE = 'give the worker { strictSignals: true }, so that it observes every job from its start';

/** Under `strictSignals`, a bypass is reported as soon as it is found, so that a test shows it whatever the signals are. */
export class Bypasses {
  /** How to avoid each kind of bypass that this run has shown. */
  private readonly advice = new Set<string>();
  /** The latest in which the handler has run. */
  private period: Period | undefined;

  constructor(private readonly context: CallContext) {}

  /** Must be called first thing when the handler makes a call. */
  beforeCall(): void {
    if (!this.context.options.strictSignals || currentPeriod() !== undefined) return;
    // A call that the handler does not visibly await is usually the task of a limiter that other code has released.
    if (!this.context.observation.hasGap && isCallerNeeded()) this.warnIfStrict(OWN_IO_ADVICE);
  }

  /** The function that has made this call may be forwarded next, also after a timer of the handler. */
  afterCall({ type }: Call): void {
    if (type === 'signal') this.context.observation.onSignalWait();
    if (type === 'signal' || !this.context.isReacting) this.beforeRunning();
    else this.check();
  }

  /** Must be called before the handler reacts. */
  beforeRunning(): void {
    this.context.observation.beginPeriod();
    this.check();
    this.period = currentPeriod();
  }

  /** Must be called before a wait that the handler seems to await receives a signal. */
  beforeSignal({ promise }: Call): void {
    if (!canHideLosers() || this.context.observation.hasGap) return;
    this.add(promise.bypass ?? (mayLeadToEscaped(promise) ? OWN_IO_ADVICE : undefined));
  }

  /** Returns true if there has been a bypass that can hide a loser. */
  check(): boolean {
    this.add(this.context.observation.hasGap ? GAP_ADVICE : this.period?.bypass);
    return canHideLosers() && this.advice.size > 0;
  }

  private add(advice: string | undefined): void {
    if (advice === undefined) return;
    this.warnIfStrict(advice);
    this.advice.add(advice);
  }

  /** Warns of the bypasses that check() has found. `alternative` is another way to avoid the warning. */
  warnOfEach(what: string, alternative: string): void {
    for (const advice of this.advice) this.warn(what, advice, alternative);
  }

  /** A worker warns once for each kind of bypass. */
  private warn(what: string, advice: string, alternative?: string): void {
    const fullAdvice = alternative === undefined ? advice : `${advice}, or ${alternative}`;
    this.context.warnOnce(`bypass: ${advice}`, what, fullAdvice);
  }

  private warnIfStrict(advice: string): void {
    if (!this.context.options.strictSignals) return;
    this.warn('strictSignals may miss a race that is written with new Promise', advice);
  }
}
