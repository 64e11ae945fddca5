/** The handlers that are reacting to an outcome. The promises and combinators of other code are left alone. */
import type { CallPromise } from './call-promise.js';
import type { Combination } from './combinations.js';

export interface ReactingHandler {
  onCombinator(combination: Combination): void;
  /** An input of a combinator is about to be fulfilled: an ordinary promise, or a loser that `then()` has derived from a call. */
  onInputFulfilled(input: CallPromise<unknown>): void;
}

export const reacting = new Set<ReactingHandler>();
