/**
 * A wait for a signal is *hidden* if no async stack trace leads from it to the handler. It may be a listener or the task of a pool, or
 * it may have lost a race that the worker cannot observe. These can make exactly the same calls. No I/O.
 *
 * Rule H12: unless the handler has declared it with `background: true`, a hidden wait fails the job under `strictSignals`. Without
 *   that option, the worker warns if it takes a signal that another wait could have had.
 * Why that finds losers: a trace ends at a race that has settled, and each wait is traced just before it receives a signal. A
 *   `new Promise` can be decided without having settled, so a wait that is forwarded to one is hidden too (forwarding.ts). If the
 *   handler may have done that unobserved (bypasses.ts), the warning applies to all its undeclared waits.
 */
import { KvdError } from '@kvd/protocol';
import { Bypasses } from './bypasses.js';
import { type Call, FINISH_STEP, quoted } from './call.js';
import type { CallContext } from './context.js';
import type { WaitCall } from './wait-call.js';

const DECLARE_ADVICE = 'give the wait { background: true } if it is meant to receive the signal';
export const LOSER_ADVICE = `pass the call of waitFor() itself to Promise.race(), use its timeoutMs in place of a timer, or ${DECLARE_ADVICE}`;

export class HiddenWaits {
  readonly bypasses: Bypasses;
  /** For each signal, the latest undeclared wait that has received it, or else one that was hidden. */
  private readonly takers = new Map<string, { readonly wait: WaitCall; readonly isSuspect: boolean }>();
  /** True once any hidden wait has received a signal. */
  private hasReceived = false;

  /** `receivers`: the outstanding waits for each signal. */
  constructor(
    private readonly context: CallContext,
    private readonly receivers: ReadonlyMap<string, ReadonlySet<WaitCall>>,
  ) {
    this.bypasses = new Bypasses(context);
  }

  /** Refuses a wait as early as possible, so that a test finds it whenever its signal comes. */
  onTraced(wait: WaitCall): void {
    if (wait.type !== 'signal' || wait.isSettled) return;
    this.bypasses.check();
    if (!['awaited', 'listened'].includes(wait.promise.demand) || !this.admits(wait)) return;
    // A call whose promise is unused receives no outcome, but the cluster gives it the signal all the same.
    const unused = this.rivalsOf(wait).find(
      ({ number, promise, isBackground }) => promise.uses === 0 && number < wait.number && !isBackground,
    );
    if (unused !== undefined && this.admits(unused)) this.warn(unused, wait);
  }

  /** Must be called before the wait receives a signal. Returns false if the job has failed instead. */
  admits(wait: WaitCall): boolean {
    const { context } = this;
    if (!context.options.strictSignals || wait.isBackground || !isHidden(wait)) return true;
    const problem = `strictSignals refuses the wait ${quoted(wait.id)}, because the worker cannot see that the handler awaits it`;
    if (!context.isClosed)
      context.failJob(new KvdError('KVD_BAD_REQUEST', `${problem}: ${LOSER_ADVICE}. Then retry the job`));
    return false;
  }

  onSignal(wait: WaitCall): void {
    const isSuspect = isHidden(wait);
    this.hasReceived ||= isSuspect;
    if (wait.isBackground) return;
    if (!isSuspect) this.bypasses.beforeSignal(wait);
    if (isSuspect || !this.takers.get(wait.name)?.isSuspect) this.takers.set(wait.name, { wait, isSuspect });
    if (!isSuspect && !this.bypasses.check()) return;
    const rival = this.rivalsOf(wait).find(({ hasLost }) => !hasLost);
    if (rival !== undefined) this.onWaiting(rival);
  }

  /** A wait for a signal has begun, or is awaited again. */
  onWaiting(rival: WaitCall): void {
    const taker = this.takers.get(rival.name);
    if (taker === undefined) return;
    if (taker.isSuspect) return this.warn(taker.wait, rival);
    if (!this.bypasses.check()) return;
    this.bypasses.warnOfEach(
      `the worker cannot see whether ${quoted(taker.wait.id)} has lost a race, and keeps a signal from ${quoted(rival.id)}`,
      DECLARE_ADVICE,
    );
  }

  /** The job has completed. A listener's signal counts as read, even if it has not been dealt with. */
  onCompleted(...outstanding: Iterable<Call>[]): void {
    if (!this.hasReceived) return;
    const call = outstanding
      .flatMap((calls) => [...calls])
      .find(
        ({ type, name, promise }) =>
          type !== 'signal' && name !== FINISH_STEP && promise.demand === 'awaited',
      );
    if (call === undefined) return;
    this.context.warnOnce(
      'unfinished listener',
      `the handler has ended while a listener or another function awaits ${quoted(call.id)}, so that function does not continue`,
      'await it, or make its calls in job.nonCancelable()',
    );
  }

  private rivalsOf(wait: WaitCall): WaitCall[] {
    return [...(this.receivers.get(wait.name) ?? [])].filter((each) => each !== wait && !each.isSettled);
  }

  private warn(wait: WaitCall, rival: WaitCall): void {
    this.context.warnOnce(
      'possible loser',
      `the worker cannot see what awaits ${quoted(wait.id)}. If that wait has lost a race, it keeps a signal from ${quoted(rival.id)}`,
      LOSER_ADVICE,
    );
  }
}

function isHidden({ promise }: WaitCall): boolean {
  return !promise.isNeeded || promise.isForwarded;
}
