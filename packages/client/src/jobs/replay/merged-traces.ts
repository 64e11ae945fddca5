/**
 * Finds a hand-written race whose forwarding the worker has not observed (forwarding.ts). No I/O.
 *
 * A function awaits one promise at a time, so the traces of two pending calls merge only at a combinator, or at a `new Promise` with
 * two sources. A `Promise.race()` that the worker has not observed looks like the latter, but it settles when the wait wins it. That
 * ends the trace of the other call. If that trace outlasts the signal, the wait may have lost.
 */
import type { Call } from './call.js';
import type { Link } from './call-promise.js';
import type { WaitCall } from './wait-call.js';

/** Only the newest calls of each kind are compared with a wait. Tracing all would take quadratic time. */
const COMPARED_CALLS = 16;

interface Comparison {
  readonly wait: WaitCall;
  /** The links of other calls that merge with one of the wait. */
  readonly merged: { readonly call: Call; readonly link: Link }[];
}

export class MergedTraces {
  /** That of the wait whose signal the handler receives next, or has just received. */
  private comparison: Comparison | undefined;
  /** A call that is known to be in another branch need not be traced again. */
  private readonly knownLinks = new WeakMap<Call, readonly Link[]>();

  /** Must be called before the wait receives its signal. Returns undefined if there is nothing to find out. */
  compare(wait: WaitCall, ...outstanding: Iterable<Call>[]): Promise<void> | undefined {
    if (this.comparison?.wait === wait) return undefined;
    const comparison: Comparison = { wait, merged: [] };
    this.comparison = comparison;
    const others = new Set(outstanding.flatMap((calls) => [...calls].slice(-COMPARED_CALLS)));
    const awaited = [...others].filter((call) => call !== wait && call.promise.demand === 'awaited');
    return awaited.length === 0 ? undefined : this.findMerged(comparison, awaited);
  }

  /** The wait has been traced again, because the handler may have continued. */
  invalidate(wait: WaitCall): void {
    if (this.comparison?.wait === wait) this.comparison = undefined;
  }

  /** Must be called when the handler has reacted. Returns undefined if there is nothing to find out. */
  conclude(onPossibleLoser: (wait: WaitCall) => void): Promise<void> | undefined {
    if (!this.comparison?.wait.isSettled) return undefined;
    const { wait, merged } = this.comparison;
    this.comparison = undefined;
    if (merged.length === 0) return undefined;
    const remaining = merged.map(async ({ call, link: { resolve, branch } }) =>
      (await call.promise.findLinks()).some((link) => link.resolve === resolve && link.branch === branch),
    );
    return Promise.all(remaining).then((results) => {
      if (results.includes(true)) onPossibleLoser(wait);
    });
  }

  private async findMerged({ wait, merged }: Comparison, calls: readonly Call[]): Promise<void> {
    const own = await wait.promise.findLinks();
    const merges = (link: Link): boolean => own.some((each) => merge(each, link));
    for (const call of calls) {
      const known = this.knownLinks.get(call) ?? [];
      if (known.length > 0 && !known.some(merges)) continue;
      const links = await call.promise.findLinks();
      this.knownLinks.set(call, links);
      merged.push(...links.filter(merges).map((link) => ({ call, link })));
    }
  }
}

function merge(a: Link, b: Link): boolean {
  return a.resolve !== b.resolve && (a.branch.startsWith(b.branch) || b.branch.startsWith(a.branch));
}
