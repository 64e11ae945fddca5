/**
 * Decides whether a replay has left its history, and words the error (docs/internals/WORKFLOWS.md, "Replay"). In `workflow()`,
 * it must make exactly the calls of the history. In `work()`, steps may be added and removed, unless another call with the same
 * name could get the wrong outcome. No I/O.
 */
import { baseNameOf, type KvdError } from '@kvd/protocol';
import { type Call, quoted, replayError } from './call.js';
import type { CallContext, SkippedErrors } from './context.js';
import type { Outcome } from './replay-order.js';
import type { StepCall } from './steps.js';

export class ReplayCheck {
  /** True if a replay must make exactly the calls of the history. */
  isStrict: boolean;
  /** True if a retry has reopened something, so that the handler may take another path than its history. */
  hasRetried = false;
  /** The names of the calls that the history had. */
  private readonly replayedNames = new Set<string>();

  constructor(private readonly context: CallContext) {
    this.isStrict = context.options.isWorkflow;
  }

  onMatched(call: Call): void {
    if (call.isReplayed) this.replayedNames.add(baseNameOf(call.id));
  }

  /** The handler may test the class of the error, and take another path than before. */
  onRejected(call: Call, error: unknown): void {
    if (call.isReplayed && !(call as StepCall).isOfReleasedWorker && this.lostClassOf(error) !== undefined)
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
    const advice =
      this.context.options.isWorkflow || !this.isStrict
        ? ''
        : '. If it tests the class of an error, add that to errorClasses';
    const change =
      outcome.name === instead
        ? 'has made another kind of call with that name'
        : `has gone on to ${quoted(instead)}`;
    return replayError(
      `its history continues with ${quoted(outcome.name)}, but the handler ${change}${advice}`,
    );
  }

  /** After the handler has ended: the error to fail the job with, if the handler has left out a call of the history. */
  omittedCall(): KvdError | undefined {
    const missing = this.isStrict ? this.firstMissing : undefined;
    return (
      missing && replayError(`its history continues with ${quoted(missing.name)}, but the handler has ended`)
    );
  }

  /**
   * The handler has let the error of this step escape at once. If that was replayed and has lost its class, the handler probably
   * did not recognize it. Returns how to replay without the error, or why that is impossible, or undefined for any other error.
   */
  afterEscapedError(call: StepCall, hasLaterResult: boolean): SkippedErrors | KvdError | undefined {
    const className = this.lostClassOf(call.failure?.error);
    if (!call.isReplayed || className === undefined) return undefined;
    if (this.context.options.isWorkflow && !call.isOfReleasedWorker) return undefined;
    const name = baseNameOf(call.name);
    const { storedIds, names } = this.context.skipped;
    if (!storedIds.has(call.storedId) && (hasLaterResult || (call.isOfReleasedWorker && !names.has(name)))) {
      const safety = names.get(name) ?? (call.isOfReleasedWorker ? 'safe' : 'unsafe');
      return { storedIds: new Set(storedIds).add(call.storedId), names: new Map(names).set(name, safety) };
    }
    if (this.firstMissing === undefined) return undefined;
    return replayError(
      `an earlier run caught the error of step ${quoted(call.id)}, and this one did not. Add its class ${className} to errorClasses`,
    );
  }

  private lostClassOf(error: unknown): string | undefined {
    return this.context.options.decoder.lostClasses.get(error as object);
  }
}
