/** Counts the branches that a handler has opened with the language's combinators. No I/O. */
import { inspect, types } from 'node:util';

/** A call of `Promise.all()`, `allSettled()`, `race()` or `any()`. */
export interface Combination {
  readonly result: Promise<unknown>;
  readonly inputs: readonly unknown[];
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
