/**
 * The branches of one `job.race()` or `job.all()`. No I/O.
 *
 * Rule H8: the first branch of a race to end, or the first of `all` to fail, decides the outcome and cancels the others. The call
 *   settles when every branch that has started is over.
 * Why no record is needed: a branch ends in reaction to an outcome, and a replay receives the outcomes in the same order (H2).
 */
import type { BranchLoss, Failure, ScopeTask } from '../call.js';
import { type Fork, Scope } from './scope.js';

/** How a function has ended. */
export type Settlement =
  { readonly value: unknown; readonly failure?: undefined } | { readonly failure: Failure };

/** What a group needs from structured-flow.ts. */
export interface BranchRunner {
  /** Calls `onEnded` when the function has ended, and `onOver` after its cleanups. Neither is called synchronously. */
  runScope(
    scope: Scope,
    task: ScopeTask,
    onEnded: (how: Settlement) => void,
    onOver: (how: Settlement) => void,
  ): void;
  cancelBranches(scopes: readonly Scope[], reason: string, cause: Omit<BranchLoss, 'clock'>): void;
  /** Returns the outcome that applies after a further failure. */
  combine(outcome: Settlement, later: Failure | undefined): Settlement;
}

/** A branch with its name in a race, or its index in `all`. */
export type KeyedBranch = readonly [key: string | number, task: ScopeTask];

export class BranchGroup {
  private readonly open = new Set<Scope>();
  private readonly values: unknown[] = [];
  private started = 0;
  private outcome: Settlement | undefined;

  constructor(
    private readonly runner: BranchRunner,
    private readonly parent: Scope,
    private readonly fork: Fork,
    private readonly branches: readonly KeyedBranch[],
    private readonly concurrency: number,
    private readonly settle: (how: Settlement) => void,
  ) {}

  /** Starts the branches that have room, or settles the call. */
  advance(): void {
    while (this.started < this.branches.length && this.mayStartBranch) this.start(this.started++);
    if (this.isOver) this.settle(this.outcome ?? { value: this.values });
  }

  get mayStartBranch(): boolean {
    return this.outcome === undefined && this.open.size < this.concurrency;
  }

  get isOver(): boolean {
    return this.open.size === 0;
  }

  private start(index: number): void {
    const [key, task] = this.branches[index] as KeyedBranch;
    const scope = new Scope(this.parent, this.fork, key);
    const onEnded = (how: Settlement): void => this.onEnded(scope, index, how);
    this.open.add(scope);
    this.runner.runScope(scope, task, onEnded, (how) => {
      // A cleanup may have failed after the function had returned.
      if (how.failure !== undefined) onEnded(how);
      if (this.outcome !== undefined) this.outcome = this.runner.combine(this.outcome, how.failure);
      this.open.delete(scope);
      this.advance();
    });
  }

  onEnded(scope: Scope, index: number, how: Settlement): void {
    const { fork } = this;
    if (this.outcome !== undefined) return;
    if (fork.type === 'all' && how.failure === undefined) {
      this.values[index] = how.value;
      return;
    }
    const [key] = this.branches[index] as KeyedBranch;
    this.outcome = how.failure === undefined ? { value: { key, value: how.value } } : how;
    const reason =
      fork.type === 'all'
        ? `branch ${index} of job.all() has failed`
        : `branch '${key}' of job.race() has ended first`;
    this.runner.cancelBranches(
      [...this.open].filter((each) => each !== scope),
      reason,
      { scope, failure: how.failure },
    );
  }
}
