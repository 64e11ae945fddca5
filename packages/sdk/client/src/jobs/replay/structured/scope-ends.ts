/**
 * Decides when a scope whose function has ended is over, and when `job.finish()` goes ahead. No I/O.
 *
 * Rule H9: both wait for the *cleanups* in their reach: functions of `job.nonCancelable()`, steps with `cancelable: false`, and
 *   canceled calls.
 * Why: `Promise.all()` rejects with its first input, while the others may still have something to undo.
 */
import type { Call, Failure } from '../call.js';
import type { StepScope } from '../step-scope.js';
import { Scope, scopeOf } from './scope.js';

interface PendingEnd {
  readonly scope: Scope;
  readonly proceed: (failure?: Failure) => void;
  /** That of a `job.nonCancelable()` which the function has not waited for. */
  failure?: Failure;
}

interface PendingFinish extends PendingEnd {
  readonly caller: StepScope;
}

export class ScopeEnds {
  /** For each scope that has any, the cleanups in it at any depth. A scope that waits for its own is one too. */
  private readonly cleanups = new Map<Scope, Set<Call | Scope>>();
  private readonly ends = new Map<Scope, PendingEnd>();
  /** The scopes among those that may have no cleanup left. */
  private readonly candidates = new Set<Scope>();
  private readonly finishes: PendingFinish[] = [];

  /** `hasDelayedCleanups`: some have not begun, and so have no calls yet (compensations.ts). */
  constructor(
    private readonly root: Scope,
    private readonly hasDelayedCleanups: () => boolean,
  ) {}

  get isJobEnding(): boolean {
    return this.ends.has(this.root) || this.finishes.length > 0;
  }

  get hasWork(): boolean {
    return this.candidates.size > 0 || this.isFinishDue;
  }

  hasCleanups(scope: Scope): boolean {
    return this.cleanups.has(scope);
  }

  addCleanup(cleanup: Call | Scope): void {
    for (const scope of scopesAround(cleanup))
      this.cleanups.set(scope, (this.cleanups.get(scope) ?? new Set()).add(cleanup));
  }

  removeCleanup(cleanup: Call | Scope): void {
    for (const scope of scopesAround(cleanup)) {
      const cleanups = this.cleanups.get(scope);
      if (!cleanups?.delete(cleanup)) return;
      if (cleanups.size > 0) continue;
      this.cleanups.delete(scope);
      if (this.ends.has(scope)) this.candidates.add(scope);
    }
  }

  /** A function of `job.nonCancelable()` has failed. The scope that has called it takes the error on if it is ending. */
  onCleanupFailed(parent: Scope, failure: Failure): void {
    const end = this.finishes.find(({ scope }) => scope === parent) ?? this.ends.get(parent);
    if (end !== undefined) end.failure ??= failure;
  }

  deferEnd(end: PendingEnd): void {
    this.ends.set(end.scope, end);
    this.candidates.add(end.scope);
    this.addCleanup(end.scope);
  }

  deferFinish(finish: PendingFinish): void {
    this.finishes.push(finish);
  }

  /** It waits only for calls, because a function of `job.nonCancelable()` that has none may be the one that awaits it. */
  private get isFinishDue(): boolean {
    if (this.finishes.length === 0 || this.hasDelayedCleanups()) return false;
    const cleanups = this.cleanups.get(this.root) ?? new Set();
    const isAwaited = (call: Call): boolean =>
      !this.finishes.some(({ caller }) => caller.isInside(call.id)) &&
      ((cleanups.has(call) && !call.isSleepOrSignal) ||
        scopeOf(call).path.some((scope) => this.delaysFinish(scope)));
    return ![...this.root.calls].some(isAwaited);
  }

  private delaysFinish(scope: Scope): boolean {
    const isOpen = scope.isNonCancelable && this.cleanups.get(this.root)?.has(scope) === true;
    return isOpen && !this.finishes.some((finish) => finish.scope.path.includes(scope));
  }

  /** Must be called when the handler has reacted, so that every `catch` block has reached its first call. */
  proceed(): void {
    const scopes = [...this.candidates].filter((scope) => !this.hasCleanups(scope));
    if (scopes.every((scope) => scope === this.root) && this.isFinishDue) {
      const { proceed, failure } = this.finishes.shift() as PendingFinish;
      return proceed(failure);
    }
    this.candidates.clear();
    for (const scope of scopes) {
      const { proceed, failure } = this.ends.get(scope) as PendingEnd;
      this.ends.delete(scope);
      proceed(failure);
    }
  }

  /** The calls of `job.finish()` go on to be refused. */
  close(): void {
    for (const { proceed } of this.finishes.splice(0)) proceed();
  }
}

function scopesAround(cleanup: Call | Scope): readonly Scope[] {
  return (cleanup instanceof Scope ? cleanup.parent : scopeOf(cleanup))?.path ?? [];
}
