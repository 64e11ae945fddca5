/**
 * Numbers the calls of a handler. The handler is the root scope, and each run of a step's function is another.
 *
 * Within a scope, calls with the same name are numbered in call order: `send`, `send#2`, `send#3`. A call has two such
 * numbers. Its `id` is its own for good. Its `storedId` names its key, and is free again when the call throws, because
 * released workers take the next call with that name for its retry, and must be able to take over the job. From the first
 * branch on, a call keeps the id that an earlier run has given it (call-ids.ts).
 *
 * Rule: a step nested in another step is numbered in the scope of the outer step: `order#2 > send`.
 * Why: a replay skips the function of a finished step. The calls inside it must not shift the numbers of other calls.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { NESTED_STEP_SEPARATOR } from '@kvd/store-protocol';
import type { StepAttempt } from './step-options.js';

const runningScope = new AsyncLocalStorage<StepScope>();

class Numbering {
  readonly taken = new Set<string>();
  /** For each name, the number at which the search for a free number starts. All lower numbers are taken. */
  private readonly nextNumber = new Map<string, number>();

  allocate(name: string): string {
    let number = this.nextNumber.get(name) ?? 1;
    const idOf = (): string => (number === 1 ? name : `${name}#${number}`);
    while (this.taken.has(idOf())) number += 1;
    this.taken.add(idOf());
    this.nextNumber.set(name, number + 1);
    return idOf();
  }

  free(name: string, id: string): void {
    const number = id === name ? 1 : Number(id.slice(name.length + 1));
    this.taken.delete(id);
    this.nextNumber.set(name, Math.min(number, this.nextNumber.get(name) ?? number));
  }
}

export class StepScope {
  /** These are created on demand, because most steps make no calls. */
  private ids: Numbering | undefined;
  private storedIds: Numbering | undefined;
  /** The errors that the calls have thrown so far, by `storedId`. */
  private errors: Map<string, unknown[]> | undefined;
  private readonly root: StepScope;
  isRunning = false;

  /** Without arguments: the scope of a handler. `attempt.reason` is set when the outer step has been given up. */
  constructor(
    private readonly prefix = '',
    root?: StepScope,
    readonly attempt?: StepAttempt,
  ) {
    this.root = root ?? this;
  }

  /** Returns the scope of the running step that the calling code is inside, or else the handler's root scope. */
  current(): StepScope {
    const scope = runningScope.getStore();
    return scope?.root === this.root && scope.isRunning ? scope : this.root;
  }

  /** True if this is the scope of the step `id`, or of a step inside it. */
  isInside(id: string): boolean {
    return this.prefix.startsWith(id + NESTED_STEP_SEPARATOR);
  }

  allocate(name: string): { readonly id: string; readonly storedId: string } {
    this.ids ??= new Numbering();
    this.storedIds ??= new Numbering();
    return {
      id: this.prefix + this.ids.allocate(name),
      storedId: this.prefix + this.storedIds.allocate(name),
    };
  }

  /** Must be called when a call throws. */
  recordError(name: string, storedId: string, error: unknown): void {
    this.errors ??= new Map();
    this.storedIds?.free(name, storedId.slice(this.prefix.length));
    const errors = this.errors.get(storedId) ?? [];
    errors.push(error);
    this.errors.set(storedId, errors);
  }

  isFirstWithName(name: string, id: string): boolean {
    return id === this.prefix + name;
  }

  hasCall(name: string): boolean {
    return this.ids?.taken.has(name) === true;
  }

  errorsOf(storedId: string): readonly unknown[] {
    return this.errors?.get(storedId) ?? [];
  }

  /** Runs the function of the step `id` in a new scope. */
  async runInside(id: string, attempt: StepScope['attempt'], task: () => unknown): Promise<unknown> {
    const scope = new StepScope(id + NESTED_STEP_SEPARATOR, this.root, attempt);
    scope.isRunning = true;
    try {
      return await runningScope.run(scope, task);
    } finally {
      scope.isRunning = false;
    }
  }
}
