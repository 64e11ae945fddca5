/** The handlers that are reacting to an outcome. The promises and combinators of other code are left alone. */
import type { Combination } from './combinations.js';

/** The CallPromise that is an input of a combinator, or stands for one. */
export interface ObservedInput {
  readonly demand: string;
  readonly hasLost: boolean;
  readonly isTraced: boolean;
  readonly isNeeded: boolean;
  readonly serial: number;
  readonly lostAt: number;
  readonly uses: number;
}

/** What becomes of the inputs of a handler's combinators. */
export interface InputObserver {
  /** An ordinary input of a race, or a loser that `then()` has derived from a call, is about to settle. */
  onInputSettled(input: ObservedInput): void;
  /** An ordinary input of a `Promise.all()` that has not failed is fulfilled, or one of `allSettled()` settles. */
  onBranchEnded(): void;
  /** A `Promise.all()` has failed, and some of its ordinary inputs are pending. */
  onBranchesAbandoned(): void;
}

/** An ordinary input of a combinator that has already settled. */
export interface Loser {
  readonly promise: Promise<unknown>;
  /** CallPromise.lastSerial when it became an input. */
  readonly serial: number;
}

export interface ReactingHandler {
  readonly options: { readonly isWorkflow: boolean };
  readonly inputObserver: InputObserver;
  onCombinator(combination: Combination): void;
  /** An ordinary input of one of its calls of `Promise.all()` or `allSettled()` has settled, also outside of a reaction. */
  onBranchSettled(): void;
  /** The loser may be that of another handler. */
  onLoserRejected(loser: Loser, error: unknown): void;
}

export const reacting = new Set<ReactingHandler>();
