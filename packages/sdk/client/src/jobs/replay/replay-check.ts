/**
 * Decides whether a replay has left its history, and words the error (docs/internals/WORKFLOWS.md, "Replay"). In `workflow()`,
 * it must make exactly the calls of the history. In `work()`, steps may be added and removed, unless another call with the same
 * name could get the wrong outcome. No I/O.
 */
import { baseNameOf, type KvdError, type StoredHistory } from '@kvd/store-protocol';
import { type Call, changedHandlerError, quoted, replayError, THREW_STEP } from './call.js';
import type { CallContext } from './context.js';
import type { Outcome } from './replay-order.js';

export class ReplayCheck {
  /** True if a replay must make exactly the calls of the history. */
  isStrict: boolean;
  /** True if a retry has reopened something, so that the handler may take another path than its history. */
  hasRetried = false;
  /** True if the handler has thrown, and the retry has reopened nothing. The job has done nothing since. */
  hasJustThrown = false;
  /** The names of the calls that the history had. */
  private readonly replayedNames = new Set<string>();

  constructor(private readonly context: CallContext) {
    this.isStrict = context.options.isWorkflow;
  }

  onLoaded({ steps, waits }: StoredHistory): void {
    const { name, event, revision = 0 } = steps.at(-1) ?? {};
    const mustFail = event?.type === 'retry' && event.needsFrom && !this.context.store.isRetryDeferred;
    this.hasJustThrown =
      (name === THREW_STEP || mustFail) && waits.every((each) => each.revision <= revision);
  }

  onMatched(call: Call): void {
    if (call.isReplayed) this.replayedNames.add(baseNameOf(call.id));
  }

  /** The handler may test the class of the error, and take another path than before. */
  onRejected(call: Call, error: unknown): void {
    if (call.isReplayed && this.context.options.decoder.lostClasses.has(error as object))
      this.isStrict = true;
  }

  /** The first required outcome whose call the handler has not made. */
  get firstMissing(): Outcome | undefined {
    const { order } = this.context;
    return order.firstMissing(order.length, ({ isRequired }) => isRequired);
  }

  /** In work(), a step may have been removed from the code, unless later calls have its name and would get its outcome. */
  missingBefore(outcome: Outcome): Outcome | undefined {
    if (!this.isStrict && outcome.type !== 'wait') return undefined;
    const matters = ({ isRequired, name }: Outcome): boolean =>
      isRequired && (this.isStrict || this.replayedNames.has(baseNameOf(name)));
    return this.context.order.firstMissing(outcome.index, matters);
  }

  /** In work(), a step may have been added to the code, unless earlier calls have its name and took its outcome. */
  missingBeforeNewCall(
    newCalls: () => readonly Call[],
  ): { readonly outcome: Outcome; readonly call: Call } | undefined {
    const { isStrict } = this;
    const { order } = this.context;
    const matters = ({ isRequired, type }: Outcome): boolean =>
      isRequired || (type === 'wait' && !isStrict && !this.hasRetried);
    const outcome = order.firstMissing(order.length, matters);
    if (outcome === undefined) return undefined;
    const call = newCalls().find(
      ({ id, isReplayed }) => isStrict || (!isReplayed && this.replayedNames.has(baseNameOf(id))),
    );
    return call && { outcome, call };
  }

  /** `instead` is the call that the handler has made, or the outcome that it wants. */
  missingCallError(outcome: Outcome, instead: string): KvdError {
    const change =
      outcome.name === instead
        ? 'has made another kind of call with that name'
        : `has gone on to ${quoted(instead)}`;
    return this.mismatchError(outcome, change);
  }

  /** After the handler has ended: why its job is postponed, if it has left out a call of the history. */
  omittedCall(): KvdError | undefined {
    const missing = this.isStrict ? this.firstMissing : undefined;
    return missing && this.mismatchError(missing, 'has ended');
  }

  private mismatchError(missing: Outcome, change: string): KvdError {
    const problem = `its history continues with ${quoted(missing.name)}, but the handler ${change}`;
    return this.context.options.isWorkflow || !this.isStrict
      ? changedHandlerError(problem)
      : replayError(
          `${problem}. If it tests the class or a field of an error, add that class to errorClasses`,
        );
  }
}
