/**
 * Finds out whether a handler may have forwarded a promise past the wrapper of `then()` (forwarding.ts). A wait that has lost a
 * hand-written race would then look like one that the handler awaits. No I/O.
 */
import { TaskRunner } from '../../awaiters.js';
import { isCallerNeeded } from './call-promise.js';
import type { CallContext } from './context.js';
import { findMark } from './continuations.js';
import { currentPeriod, type Period } from './forwarding.js';

const OWN_IO_ADVICE = 'await timers, I/O and the locks that other code shares only inside of steps';

/** False in a runtime whose traces show a lost race by themselves, such as Node.js 26. Undefined before the first call of a handler. */
let canHideLosers: boolean | undefined;

/** Finds out whether a trace leads through a `new Promise` that has been resolved with a pending promise. */
async function probeRuntime(): Promise<void> {
  canHideLosers = true;
  let resolve!: (value: unknown) => void;
  const decided = new Promise((resolver) => {
    resolve = resolver;
  });
  resolve(new Promise(() => undefined));
  void TaskRunner.acquire().run(() => decided);
  canHideLosers = (await findMark(resolve)).reachesHandler;
}

/** Under `strictSignals`, a bypass is reported as soon as it is found, so that a test shows it whatever the signals are. */
export class Bypasses {
  private advice: string | undefined;
  /** The latest in which the handler has run. */
  private period: Period | undefined;

  constructor(private readonly context: CallContext) {}

  /** Must be called first thing when the handler makes a call. */
  beforeCall(kind: 'step' | 'wait'): void {
    if (canHideLosers === undefined) void probeRuntime();
    if (currentPeriod() !== undefined) return;
    const isNeeded = isCallerNeeded();
    if (isNeeded) this.warnIfStrict(OWN_IO_ADVICE);
    // A step that the handler does not visibly await is usually the task of a limiter that other code has released.
    if (isNeeded || kind === 'wait') this.advice ??= OWN_IO_ADVICE;
  }

  /** Must be called when the handler reacts or makes a call, after observeForwarding(). */
  onRunning(): void {
    this.check();
    this.period = currentPeriod();
  }

  /** If there has been a bypass that can hide a loser, returns how to avoid it. */
  check(): string | undefined {
    const bypass = this.period?.bypass;
    if (bypass !== undefined) this.warnIfStrict(bypass);
    this.advice ??= bypass;
    return canHideLosers ? this.advice : undefined;
  }

  private warnIfStrict(advice: string): void {
    if (!this.context.options.strictSignals) return;
    const what = 'strictSignals may miss a race that is written with new Promise';
    this.context.warnOnce('unobserved handler', what, advice);
  }
}
