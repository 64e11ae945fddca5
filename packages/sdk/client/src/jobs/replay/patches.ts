/**
 * The calls of `job.patched()`. No I/O.
 *
 * Rule H18: a patch is false if the history shows that an earlier run has gone past this point without it, or if a lost worker may
 *   have done so unrecorded. Otherwise it is true.
 * Why it never changes: either answer is stored before anything that follows from it.
 * Persists: true as the step `kvd:patch:NAME`, which a handler without the call cannot replay. False as a flag (call-ids.ts), which such
 *   a handler ignores, so that it can still take the job.
 */
import {
  appliedRetryOf,
  CALL_RECORD_PREFIX,
  PATCH_STEP_PREFIX,
  type StoredStep,
  withOuterSteps,
} from '@kvd/store-protocol';
import { isRefusal, quoted, refusalError } from './call.js';
import { type CallIds, hashOf } from './call-ids.js';
import type { CallLog } from './call-log.js';
import type { CallContext } from './context.js';
import { type Deferred, deferred } from './deferred.js';
import type { Outcome } from './replay-order.js';
import { StepCall } from './step-call.js';
import type { Steps } from './steps.js';
import type { Waits } from './waits.js';

/** An upper bound for the size of the step. */
const RECORD_BYTES = 4_096;

/** The context together with the parts that hold the handler's calls. */
export interface ReplayContext extends CallContext {
  readonly steps: Steps;
  readonly waits: Waits;
  readonly calls: CallLog;
  readonly ids: CallIds;
  react(action: () => void): void;
}

export class Patches {
  /** These three are by the name of the step. */
  private readonly answers = new Map<string, Promise<boolean>>();
  private readonly undecided = new Map<string, Deferred<boolean>>();
  private readonly stored = new Map<string, Outcome>();

  constructor(private readonly context: ReplayContext) {}

  get hasUndecided(): boolean {
    return this.undecided.size > 0;
  }

  /**
   * Returns false if the step is not that of a patch. `steps` is the whole history. A retry frees the handler from making the earlier
   * calls again, but code without this one would repeat an effect on the old path, under another key.
   */
  load(step: StoredStep, steps: readonly StoredStep[]): boolean {
    const { name } = step;
    if (!name.startsWith(PATCH_STEP_PREFIX)) return false;
    const retries = steps.slice(steps.indexOf(step)).flatMap((each) => appliedRetryOf(each) ?? []);
    const isRequired = retries.every(({ laterPatches }) => laterPatches?.includes(name) === false);
    if (!this.stored.has(name)) this.stored.set(name, this.context.order.append(name, 'step', isRequired));
    return true;
  }

  begin(patch: string): Promise<boolean> {
    const name = PATCH_STEP_PREFIX + patch;
    const known = this.answers.get(name);
    if (known !== undefined) return known;
    const answer = deferred<boolean>();
    this.answers.set(name, answer.promise);
    this.undecided.set(name, answer);
    return answer.promise;
  }

  /**
   * Must be called when the handler has reacted, and its other calls have been looked up in the history. It receives false before its
   * next outcome, because the run that had no such call went on at once. Returns true if that has used up the turn.
   */
  takeTurn(): boolean {
    if (!this.hasUndecided) return false;
    const { ids } = this.context;
    for (const [name, answer] of this.undecided) {
      const outcome = this.stored.get(name);
      if (outcome === undefined) continue;
      this.undecided.delete(name);
      this.offer(outcome, answer);
    }
    const { standing } = this.context.compensations;
    const mayHaveBeenPassed = this.hasEarlierRunGoneOn || this.context.steps.mayFollowLostStep;
    const unpatched: Deferred<boolean>[] = [];
    for (const [name, answer] of this.undecided) {
      const flag = `${CALL_RECORD_PREFIX}unpatched/${hashOf(name)}`;
      // A retry with `from` may have forgotten the step of a patch, but not its answer.
      if (mayHaveBeenPassed && !standing.has(name)) ids.setFlag(flag);
      if (ids.hasFlag(flag)) unpatched.push(answer);
      else this.store(name, answer);
    }
    this.undecided.clear();
    if (unpatched.length > 0) this.context.react(() => unpatched.forEach(({ resolve }) => resolve(false)));
    return unpatched.length > 0;
  }

  /**
   * A step is stored only when its run has reacted to all earlier outcomes. A wait that has ended proves nothing, because no run may have
   * received it, but a call that this run has yet to make does.
   */
  get hasEarlierRunGoneOn(): boolean {
    const { order, steps, waits, store, calls, compensations } = this.context;
    const made = new Set(calls.calls.flatMap(({ id, storedId }) => [id, storedId]));
    const isAhead = (id: string): boolean =>
      !id.startsWith('kvd:') && !withOuterSteps(id).some((each) => made.has(each));
    // The effect of such a call may stand, and the new path would cause it under another key.
    if (compensations.standing.values().some(isAhead)) return true;
    // This run has repeated a step after a retry, so it is ahead of the earlier ones, whose other calls it may never make.
    if (calls.calls.some((call) => call instanceof StepCall && call.isSettled && !call.isReplayed))
      return false;
    if (
      order.isReplayingSteps ||
      order.hasUnclaimed ||
      steps.hasUnclaimedAttempt ||
      waits.hasUnclaimedPending
    )
      return true;
    // A retry has just forgotten these calls, or a release has cut them off.
    const { steps: stepIds = [], waits: waitIds = [] } = store.appliedRetry ?? {};
    return [...stepIds, ...waitIds, ...steps.cutOff].some(isAhead);
  }

  private store(name: string, answer: Deferred<boolean>): void {
    const { context } = this;
    const { store, order } = context;
    context.writes.add({
      bytes: RECORD_BYTES,
      operations: () =>
        store.operationsFor([
          { name, result: 'true', event: { type: 'step', call: name, after: store.seenSequence } },
        ]),
      onCommitted: () => this.offer(order.append(name, 'step', true), answer),
      onFailed: (error) =>
        isRefusal(error)
          ? context.host.failJob(
              refusalError(`${quoted(name)} cannot be stored, so the job is not retried`, error),
            )
          : context.host.failAttempt(error),
    });
  }

  private offer(outcome: Outcome, { resolve }: Deferred<boolean>): void {
    this.context.order.offer(outcome, { isWanted: () => true, receive: () => resolve(true) });
  }
}
