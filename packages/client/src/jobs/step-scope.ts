/**
 * Assigns an id to each call of a durable step. A step is a named function inside a job's handler. Its result is stored
 * under that id, so that later attempts of the job reuse the result instead of running the function again (steps.ts).
 * Calls are numbered within a scope: the handler is the root scope, and each run of a step's function is another.
 *
 * Rule: within a scope, calls with the same name are numbered in call order: `send`, `send#2`, `send#3`. A call that
 *   throws releases its number, so the next call with that name is its retry.
 * Rule: a step nested in another step is numbered in the scope of the outer step: `order#2 > send`.
 * Why: later attempts skip the function of a finished step. The calls inside it must not shift the numbers of other
 *   calls.
 */
import { AsyncLocalStorage } from 'node:async_hooks';

const runningScope = new AsyncLocalStorage<StepScope>();
/** How many step functions are running in this process. */
let runningScopes = 0;

export class StepScope {
  /** The ids of the calls that are running or have returned. */
  private readonly taken = new Set<string>();
  /** For each step name, the number at which the search for a free number starts. All lower numbers are taken. */
  private readonly nextNumber = new Map<string, number>();
  /** The errors that the calls have thrown so far, by id. */
  private readonly errors = new Map<string, readonly unknown[]>();
  private readonly root: StepScope;
  private isRunning = false;

  /** Without arguments: the scope of a handler. */
  constructor(
    private readonly prefix = '',
    root?: StepScope,
  ) {
    this.root = root ?? this;
  }

  /** Returns the scope of the running step that the calling code is inside, or else the handler's root scope. */
  current(): StepScope {
    const scope = runningScope.getStore();
    return scope?.root === this.root && scope.isRunning ? scope : this.root;
  }

  /** Allocates an id. If the call throws, `release` must be called with the error. */
  allocate(name: string): { readonly id: string; release(error: unknown): void } {
    let number = this.nextNumber.get(name) ?? 1;
    const idOf = (): string => this.prefix + (number === 1 ? name : `${name}#${number}`);
    while (this.taken.has(idOf())) number += 1;
    const id = idOf();
    this.taken.add(id);
    this.nextNumber.set(name, number + 1);
    const release = (error: unknown): void => {
      this.taken.delete(id);
      this.nextNumber.set(name, Math.min(number, this.nextNumber.get(name) ?? number));
      this.errors.set(id, [...this.errorsOf(id), error]);
    };
    return { id, release };
  }

  isTaken(id: string): boolean {
    return this.taken.has(id);
  }

  errorsOf(id: string): readonly unknown[] {
    return this.errors.get(id) ?? [];
  }

  /** Runs the function of the step `id` in a new scope. */
  async runInside(id: string, task: () => unknown): Promise<unknown> {
    const scope = new StepScope(`${id} > `, this.root);
    scope.isRunning = true;
    runningScopes += 1;
    try {
      return await runningScope.run(scope, task);
    } finally {
      scope.isRunning = false;
      runningScopes -= 1;
      // Before Node.js 24, an enabled AsyncLocalStorage slows down every promise of the process.
      if (runningScopes === 0) runningScope.disable();
    }
  }
}
