/** Counts the branches that a handler has opened with the language's combinators. No I/O. */
import { inspect, types } from 'node:util';

/** A call of `Promise.all()`, `allSettled()`, `race()` or `any()`. */
export interface Combination {
  readonly result: Promise<unknown>;
  readonly inputs: readonly unknown[];
  readonly isRace: boolean;
  /** True if a function of `job.nonCancelable()` has made it. */
  readonly isInScope?: boolean;
  /** True if the handler awaits the code that has made it. Otherwise it may belong to other code, which the handler has woken. */
  readonly isOwn?: boolean;
}

const PRUNED_LENGTH_MIN = 64;

/** The combinations of a handler. The references are weak, because a result may be large. */
export class Combinations {
  private results: WeakRef<Promise<unknown>>[] = [];
  private readonly byResult = new WeakMap<object, Combination>();
  private prunedLength = PRUNED_LENGTH_MIN;

  add(combination: Combination): void {
    this.byResult.set(combination.result, combination);
    if (this.results.push(new WeakRef(combination.result)) <= 2 * this.prunedLength) return;
    // isPending() would take time in proportion to the size of each result.
    this.results = this.results.filter((result) => result.deref() !== undefined);
    this.prunedLength = Math.max(PRUNED_LENGTH_MIN, this.results.length);
  }

  /** Those that have not settled. Of more than `max`, only the oldest and the newest are looked at. */
  pending(max = Number.POSITIVE_INFINITY): Combination[] {
    const middle = this.results.splice(max / 2, this.results.length - max);
    const [oldest, newest] = [this.results.splice(0, max / 2), this.results].map((results) =>
      results.filter((result) => isPending(result.deref())),
    ) as [typeof middle, typeof middle];
    this.results = [...oldest, ...middle, ...newest];
    return [...oldest, ...newest].flatMap((result) => this.byResult.get(result.deref() as object) ?? []);
  }
}

/** A handler is one branch, and each combination that has not settled adds one for every further input that counts. */
export function countBranches(
  combinations: readonly Combination[],
  counts: (input: unknown) => boolean,
): number {
  let branches = 1;
  for (const { result, inputs } of combinations)
    if (isPending(result)) branches += Math.max(0, inputs.filter(counts).length - 1);
  return branches;
}

/** Subscribing to the promise would end the async stack traces that continuations.ts reads. */
export function isPending(value: unknown): boolean {
  const options = { depth: 0, colors: false, customInspect: false, maxArrayLength: 0, maxStringLength: 0 };
  return types.isPromise(value) && /^[^{]*\{\s*<pending>/.test(inspect(value, options));
}
