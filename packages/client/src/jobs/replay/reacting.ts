/** The handlers that are reacting to an outcome. The promises and combinators of other code are left alone. */
import type { CallPromise } from './call-promise.js';
import type { Combination } from './combinations.js';

/** What becomes of the inputs of a handler's combinators. */
export interface InputObserver {
  /** An ordinary input of a race, or a loser that `then()` has derived from a call, is about to settle. */
  onInputSettled(input: CallPromise<unknown>): void;
  /** An ordinary input of a `Promise.all()` that has not failed is fulfilled. */
  onBranchEnded(): void;
  /** A `Promise.all()` has failed, and some of its ordinary inputs are pending. */
  onBranchesAbandoned(): void;
}

export interface ReactingHandler {
  readonly options: { readonly isWorkflow: boolean };
  readonly inputObserver: InputObserver;
  onCombinator(combination: Combination): void;
}

export const reacting = new Set<ReactingHandler>();
