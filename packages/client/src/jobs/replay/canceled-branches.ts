/** The branches that a handler had when a cancellation was raised in it (cancellation.ts). No I/O. */
import type { Call } from './call.js';
import { CallPromise } from './call-promise.js';
import { type Combination, countBranches } from './combinations.js';
import { isBranch } from './race-inputs.js';

export class CanceledBranches {
  /** The promises up to this serial are older than the error. */
  readonly serial = CallPromise.lastSerial;
  /** The pending inputs of the combinations. */
  readonly inputs: readonly unknown[];
  /** The number of branches that the combinations show. */
  readonly count: number;
  /** How many calls have received the error, or were outstanding. */
  readonly receivers: number;
  /** True if each branch had a call. Otherwise one may be queued in a limiter, or be a promise that never settles. */
  readonly haveAllCalls: boolean;

  /** `rejected`: the calls that are about to receive the error. `outstanding`: the steps and children that go on. */
  constructor(
    readonly clock: number,
    readonly combinations: readonly Combination[],
    readonly rejected: readonly Call[],
    readonly outstanding: readonly Call[],
  ) {
    this.inputs = combinations.flatMap(({ inputs }) => inputs).filter(isBranch);
    // Several races may share an input.
    const uncounted = new Set(this.inputs);
    this.count = countBranches(combinations, (input) => uncounted.delete(input));
    const calls = [...rejected, ...outstanding];
    this.receivers = calls.length;
    // A listener that nothing awaits is no branch.
    const ofBranches = calls.filter(
      ({ promise }) => !promise.hasLost && (promise.isNeeded || !promise.isTraced),
    );
    this.haveAllCalls = ofBranches.length >= this.count;
  }
}
