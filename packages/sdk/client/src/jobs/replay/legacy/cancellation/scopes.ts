/** The calls of `job.nonCancelable()`. A scope is open until its function has ended. No I/O. */
import { awaitingFunctions } from '../../../../awaiters.js';
import { type JobScope, protectorsOf } from '../../call.js';

export interface Failure {
  readonly error: unknown;
  /** True if a scope around it is open, which may handle the error. */
  readonly isNested: boolean;
}

/** With a number, the name of the function that awaits a scope. A minifier does not change a computed one. */
const FRAME = 'kvdScope';

export class NonCancelableScopes {
  private readonly open = new Set<JobScope>();
  private lastNumber = 0;

  /** `failure` is what the function has thrown. */
  constructor(private readonly onClosed: (failure?: Failure) => void) {}

  /**
   * An async stack trace ends at the two subscribers of the function's promise. So the waits of a scope never count as losers
   * because the code around it has lost (continuations.ts).
   */
  run<T>(scope: JobScope, task: () => Promise<T>): Promise<T> {
    const close = (failure?: Failure): void => {
      this.open.delete(scope);
      this.onClosed(failure);
    };
    this.open.add(scope);
    const name = `${FRAME}${++this.lastNumber}`;
    // oxlint-disable-next-line typescript/return-await
    const result = { [name]: async (): Promise<T> => await task() }[name]?.() as Promise<T>;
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
  isAnyOpen(except: readonly (JobScope | undefined)[] = []): boolean {
    return this.open.size > this.openAncestors(except).size;
  }

  /** Including the scopes themselves. */
  private openAncestors(scopes: readonly (JobScope | undefined)[]): Set<JobScope> {
    return new Set(scopes.flatMap(protectorsOf).filter((scope) => this.open.has(scope)));
  }
}
