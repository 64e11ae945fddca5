/**
 * Decides who goes first when a wait for a signal may have lost a race that continuations.ts cannot see, and the handler calls a
 * newer wait for that signal. A loser would take the signal of the later round, but any other wait must keep its turn. No I/O.
 *
 * The older wait yields if a possible winner has settled, no trace shows that the handler needs it, and there is a sign of a race:
 * - The handler needed it when it began, as before a `Promise.all()` failed, or a hand-written race ended.
 * - The handler did not simply await that winner. This is a weak sign, so work() ignores it, and keeps the order of 0.5.0.
 *
 * Either decision can be wrong, so the worker warns of both.
 */
import { type Call, quoted } from './call.js';
import type { CallContext } from './context.js';
import { WaitCall } from './wait-call.js';

const ADVICE =
  'the worker cannot see what awaits it. Pass the call of waitFor() itself to Promise.race(), and give concurrent receivers different signal names';

export class PossibleLosers {
  /** The outstanding waits that have a successor. */
  readonly superseded = new Set<WaitCall>();
  /** The calls since the last trace. */
  private readonly newCalls: Call[] = [];
  /** Those among the possible winners that the handler simply awaits. */
  private readonly awaitedCalls = new WeakSet<Call>();

  constructor(
    private readonly context: CallContext,
    /** The outstanding waits for each signal. */
    private readonly receivers: ReadonlyMap<string, ReadonlySet<WaitCall>>,
    private readonly isAwaitingSteps: () => boolean,
  ) {}

  onCall(call: Call): void {
    if (this.context.options.isWorkflow) this.newCalls.push(call);
  }

  /** Traces the calls that have begun together with a wait for a signal. */
  traceNewCalls(): Promise<void>[] {
    const calls = this.newCalls.splice(0);
    if (!calls.some(({ type }) => type === 'signal')) return [];
    return calls.map(async (call) => {
      if (await call.promise.isAwaitedByHandler()) this.awaitedCalls.add(call);
    });
  }

  onSettled(call: Call): void {
    const isWait = call instanceof WaitCall;
    for (const [name, receivers] of this.receivers) {
      if (name === call.name) continue;
      for (const wait of receivers) {
        if (isWait ? call.begunAt > wait.begunAt : call.begunAt !== wait.begunAt) continue;
        wait.mayHaveLost = true;
        wait.hasHiddenWinner ||= !this.awaitedCalls.has(call);
      }
    }
  }

  /** Those that may have lost, among the waits for this signal. */
  of(name: string): WaitCall[] {
    const receivers = [...(this.receivers.get(name) ?? [])];
    return receivers.filter(({ mayHaveLost, promise }) => mayHaveLost && promise.demand === 'awaited');
  }

  /** It is wanted again once its successor has ended, because the handler may be waiting for it after all. */
  yields({ successor, promise, hasHiddenWinner }: WaitCall): boolean {
    if (successor === undefined || promise.isNeeded) return false;
    if (!promise.wasNeededAtFirst && !(hasHiddenWinner && this.context.options.isWorkflow)) return false;
    return !(successor.isSettled || successor.hasLost) || this.isAwaitingSteps();
  }

  /** Must be called when the traces are up to date. */
  warnOfYielding(): void {
    const wait = [...this.superseded].find((each) => !each.hasLost && this.yields(each));
    if (wait === undefined) return;
    const what = `a wait for the signal ${quoted(wait.name)} lets a newer one go first, because it may have lost a race`;
    this.context.warnOnce('yielding wait', what, ADVICE);
  }

  /** Must be called when the handler receives the wait's signal. */
  onSignal({ name, successor, promise }: WaitCall): void {
    if (successor === undefined || promise.isNeeded) return;
    const what = `a wait has received the signal ${quoted(name)}, although it may have lost a race`;
    this.context.warnOnce('possible loser', what, ADVICE);
  }
}
