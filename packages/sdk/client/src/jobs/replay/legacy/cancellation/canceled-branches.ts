/** The branches that a handler had when a cancellation was raised in it (cancellation.ts). No I/O. */
import type { Call } from '../../call.js';
import { CallPromise, promiseOf } from '../call-promise.js';
import { type Combination, countBranches, isPending } from '../combinations.js';
import { isBranch } from '../race-inputs.js';

/**
 * What the branches are doing when the handler ends (rule H9).
 * - `running`: they have calls that the end waits for. `unfinished`: they have calls that it cannot wait for.
 * - `blocked`: a branch has no call. It may be waiting for a limiter, or for a promise that never settles.
 */
export type BranchState =
  | { readonly type: 'done' | 'running' | 'blocked' }
  | { readonly type: 'unfinished'; readonly calls: readonly Call[] };

export class CanceledBranches {
  /** The promises up to this serial are older than the error. */
  readonly serial = CallPromise.lastSerial;
  /** The pending inputs of the combinations. */
  readonly inputs: ReadonlySet<unknown>;
  /** The number of branches that the combinations show. */
  readonly count: number;
  /** How many calls have received the error, or were outstanding. */
  readonly receivers: number;
  /** True if each branch had a call. Otherwise one may be queued in a limiter, or be a promise that never settles. */
  readonly haveAllCalls: boolean;

  /** `rejected`: the calls that are about to receive the error. `outstanding`: the calls that go on. */
  constructor(
    readonly clock: number,
    readonly combinations: readonly Combination[],
    readonly rejected: readonly Call[],
    readonly outstanding: readonly Call[],
  ) {
    this.inputs = new Set(combinations.flatMap(({ inputs }) => inputs).filter(isBranch));
    // Several races may share an input.
    const uncounted = new Set(this.inputs);
    this.count = countBranches(combinations, (input) => uncounted.delete(input));
    const calls = [...rejected, ...outstanding];
    this.receivers = calls.length;
    // A listener that nothing awaits is no branch.
    const ofBranches = calls
      .map(promiseOf)
      .filter((promise) => !promise.hasLost && (promise.isNeeded || !promise.isTraced));
    this.haveAllCalls = ofBranches.length >= this.count;
  }

  /** The combinations that have settled without waiting for all their branches. A scope decides for itself what it waits for. */
  get abandoning(): Combination[] {
    return this.combinations.filter(
      ({ result, inputs, isInScope }) =>
        !isInScope &&
        !isPending(result) &&
        inputs.findLast((input) => this.inputs.has(input) && isPending(input)) !== undefined,
    );
  }

  /** With `strictCancellation`, a branch reaches its compensation once its step has ended, or a limiter has let it make a call. */
  state(steps: readonly Call[]): BranchState {
    if (steps.length > 0) return { type: 'running' };
    return { type: this.abandoning.length > 0 ? 'blocked' : 'done' };
  }
}
