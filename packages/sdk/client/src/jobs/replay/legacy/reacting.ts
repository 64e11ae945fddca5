/** The handlers that are reacting to an outcome. The promises and combinators of other code are left alone. */
import type { Combination } from './combinations.js';

/** An ordinary input of a combinator that has already settled. */
export interface Loser {
  readonly promise: Promise<unknown>;
  /** CallPromise.lastSerial when it became an input. */
  readonly serial: number;
}

export interface ReactingHandler {
  readonly options: { readonly isWorkflow: boolean };
  onCombinator(combination: Combination): void;
  /** The loser may be that of another handler. */
  onLoserRejected(loser: Loser, error: unknown): void;
}

export const reacting = new Set<ReactingHandler>();
