/** The calls of `job.nonCancelable()`. A scope is open until its function has ended. No I/O. */
import { awaitingFunctions } from '../../../awaiters.js';

export interface NonCancelableScope {
  /** The scope through whose job it was opened. */
  readonly parent: NonCancelableScope | undefined;
}

export interface Failure {
  readonly error: unknown;
  /** True if a scope around it is open, which may handle the error. */
  readonly isNested: boolean;
}

/** The name of the function that awaits each scope. A minifier does not change a computed one. */
const FRAME = 'kvdScope';
// oxlint-disable-next-line typescript/return-await
const awaiters = { [FRAME]: async <T>(task: () => Promise<T>): Promise<T> => await task() };

export class NonCancelableScopes {
  private readonly open = new Set<NonCancelableScope>();

  /** `failure` is what the function has thrown. */
  constructor(private readonly onClosed: (failure?: Failure) => void) {}

  /**
   * An async stack trace ends at the two subscribers of the function's promise. So the waits of a scope never count as losers
   * because the code around it has lost (continuations.ts).
   */
  run<T>(scope: NonCancelableScope, task: () => Promise<T>): Promise<T> {
    const close = (failure?: Failure): void => {
      this.open.delete(scope);
      this.onClosed(failure);
    };
    this.open.add(scope);
    const result = awaiters[FRAME](task);
    void result.then(
      () => close(),
      (error: unknown) => close({ error, isNested: this.openAncestors([scope.parent]).size > 0 }),
    );
    return result.then((value) => value);
  }

  /** True if the async stack trace shows that a scope awaits the code that is running. */
  containsCaller(): boolean {
    return this.open.size > 0 && awaitingFunctions().includes(FRAME);
  }

  /** True if a scope is open, other than these and their ancestors. */
  isAnyOpen(except: readonly (NonCancelableScope | undefined)[] = []): boolean {
    return this.open.size > this.openAncestors(except).size;
  }

  /** Including the scopes themselves. */
  private openAncestors(scopes: readonly (NonCancelableScope | undefined)[]): Set<NonCancelableScope> {
    const ancestors = new Set<NonCancelableScope>();
    for (const first of scopes)
      for (let scope = first; scope !== undefined; scope = scope.parent)
        if (this.open.has(scope)) ancestors.add(scope);
    return ancestors;
  }
}
