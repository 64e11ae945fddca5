/**
 * The tree of a structured handler. Each job object has a scope: the handler's own, a branch, or a function of `job.nonCancelable()`.
 * No I/O.
 *
 * Rule H7: a wait for a signal overlaps no other call of its own scope or of an enclosing one, apart from the forks that enclose it.
 * Why: a race that the engine cannot see has a rival call, or goes on to one, so its loser never takes a signal unnoticed.
 */
import { Call, type JobScope, quoted } from '../call.js';
import { kindOf } from '../call-ids.js';
import { WAIT_METHODS } from '../wait-requests.js';

/** A call that opens scopes. Unlike the other calls, it is not stored. */
export interface Fork {
  readonly type: 'race' | 'all' | 'nonCancelable';
  /** Counts the forks of this type in the scope that has made it. */
  readonly number: number;
}

export class Scope implements JobScope {
  /** This scope, and then those that enclose it. */
  readonly path: readonly Scope[];
  /** The unsettled calls that were made on its own job object. */
  readonly own = new Set<Call | Fork>();
  /** The unsettled calls in it, at any depth, and the waits for signals among them. */
  readonly calls = new Set<Call>();
  private readonly signalWaits = new Set<Call>();

  /** The same in every run, however the branches interleave. */
  readonly id: string;
  /** How many calls or forks of each kind and name it has made. */
  private counts: Map<string, number> | undefined;

  /** Without arguments: the scope of the handler. `branch` is its key in a race, or its index in `all`. */
  constructor(
    readonly parent?: Scope,
    private readonly fork?: Fork,
    branch: string | number = 0,
  ) {
    this.path = [this, ...(parent?.path ?? [])];
    this.id = parent === undefined ? '' : parent.id + JSON.stringify([fork?.type, fork?.number, branch]);
  }

  /** Numbers the calls or forks that have the same description, from 1. */
  nextNumber(description: string): number {
    this.counts ??= new Map();
    const number = (this.counts.get(description) ?? 0) + 1;
    this.counts.set(description, number);
    return number;
  }

  /**
   * Rule H13: another identity for a call inside `job.nonCancelable()`, which does not depend on the compensations that have preceded it. It
   * consists of the enclosing branch or handler, the name, and the number among that scope's protected calls with this name.
   */
  aliasOf(call: Call): string | undefined {
    const owner = this.path.findLast((scope) => scope.isNonCancelable)?.parent;
    const description = `protected ${kindOf(call)} ${call.name}`;
    return owner && JSON.stringify([owner.id, description, owner.nextNumber(description)]);
  }

  get isNonCancelable(): boolean {
    return this.fork?.type === 'nonCancelable';
  }

  /** Rule H9: a protected function or step waits for these, or it could overtake what it undoes. */
  get hasPendingEffect(): boolean {
    return this.calls.values().some((call) => call.isEffect && !call.mayCompensate);
  }

  canLoseTo(other: Scope): boolean {
    const { fork } = this;
    if (fork?.type === 'race' && other.path.some((scope) => scope.fork === fork && scope !== this))
      return true;
    return !this.isNonCancelable && this.parent?.canLoseTo(other) === true;
  }

  isBeside(other: Scope): boolean {
    return this.path.some((own) => other.path.some((each) => each.fork === own.fork && each !== own));
  }

  add(call: Call | Fork): void {
    this.own.add(call);
    if (!(call instanceof Call)) return;
    for (const scope of this.path) {
      scope.calls.add(call);
      if (call.type === 'signal') scope.signalWaits.add(call);
    }
  }

  remove(call: Call | Fork): void {
    this.own.delete(call);
    if (!(call instanceof Call)) return;
    for (const scope of this.path) {
      scope.calls.delete(call);
      scope.signalWaits.delete(call);
    }
  }

  /** An unsettled call that this new one must not overlap (rule H7). */
  conflictOf(call: Call | Fork): Call | Fork | undefined {
    const [wait] = this.signalWaits;
    if (wait !== undefined || call.type !== 'signal') return wait;
    let enclosing: Fork | undefined;
    for (const scope of this.path) {
      for (const other of scope.own) if (other !== enclosing) return other;
      enclosing = scope.fork;
    }
    return undefined;
  }
}

/** The structured control flow gives every call a scope. */
export function scopeOf(call: Call): Scope {
  return call.scope as Scope;
}

const METHODS = { ...WAIT_METHODS, step: 'step', transaction: 'transact' } as const;

/** As the handler has written it. */
export function describeCall(call: Call | Fork): string {
  return call instanceof Call ? `job.${METHODS[call.type]}(${quoted(call.name)})` : `job.${call.type}()`;
}
