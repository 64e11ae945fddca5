/**
 * Keeps a compensation from overtaking the calls that it may have to undo. No I/O.
 *
 * Rule H20: a function of `job.nonCancelable()`, or a step with `cancelable: false`, begins when no unprotected step, transaction or child
 *   is pending on its job object or in a branch of that.
 * Why: `Promise.all()` rejects with its first input, while the others go on.
 * Why a replay agrees: those calls settle in the order of the history (H2).
 */
import type { Call } from '../call.js';
import type { Scope } from './scope.js';

export class DelayedCleanups {
  /** For each scope, what begins its cleanups, in the order of their calls. */
  private readonly delayed = new Map<Scope, (() => void)[]>();
  /** For each scope that has any, the unprotected effects that are pending in it, at any depth. */
  private readonly effects = new Map<Scope, Set<Call>>();

  get isEmpty(): boolean {
    return this.delayed.size === 0;
  }

  get hasWork(): boolean {
    return !this.isEmpty && [...this.delayed.keys()].some((scope) => !this.mustWait(scope));
  }

  mustWait(scope: Scope): boolean {
    return this.effects.has(scope);
  }

  onBegun(call: Call, { path }: Scope): void {
    if (!call.isEffect || call.mayCompensate) return;
    for (const scope of path) this.effects.set(scope, (this.effects.get(scope) ?? new Set()).add(call));
  }

  onSettled(call: Call, { path }: Scope): void {
    for (const scope of path) {
      const effects = this.effects.get(scope);
      if (effects?.delete(call) && effects.size === 0) this.effects.delete(scope);
    }
  }

  add(scope: Scope, begin: () => void): void {
    const cleanups = this.delayed.get(scope) ?? [];
    cleanups.push(begin);
    this.delayed.set(scope, cleanups);
  }

  /** Must be called when the handler has reacted, because it may go on to another step. */
  begin(which: 'due' | 'all'): void {
    const ready = [...this.delayed].filter(([scope]) => which === 'all' || !this.mustWait(scope));
    for (const [scope] of ready) this.delayed.delete(scope);
    for (const begin of ready.flatMap(([, cleanups]) => cleanups)) begin();
  }
}
