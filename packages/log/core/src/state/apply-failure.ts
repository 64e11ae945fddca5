/**
 * Apply failures: exceptions of the state machine's own code, as opposed to failures of its disk. They are bugs, and
 * usually recur on every replica (APPLY-FAILURES, "Detection").
 */
import type { Slot } from '@kvd/paxos';
import { KvdError } from '@kvd/protocol';

/** Where applying a slot threw, and what it threw. It never contains values, passwords or token ids. */
export interface ApplyFailure {
  readonly slot: Slot;
  /** The zero-based position of the command in the slot's batch, or null if the failure was outside any command. */
  readonly index: number | null;
  /** The type of that command. Null if `index` is. */
  readonly type: string | null;
  /** The class of the exception, such as RangeError. */
  readonly error: string;
  /** Only admins may see these, because they can contain keys. */
  readonly details?: {
    /** The command's keys and who sent it. Null if `index` is. */
    readonly command: Readonly<Record<string, unknown>> | null;
    /** The message of the exception, without the text that it quotes. */
    readonly message: string;
    /** The innermost frames of its stack. */
    readonly stack: readonly string[];
  };
}

/** What a state machine throws for an apply failure. Its message has no details, so any client may see it. */
export class ApplyError extends KvdError {
  constructor(readonly failure: ApplyFailure) {
    const { slot, index, type, error } = failure;
    const what = index === null ? `slot ${slot}` : `command ${slot}:${index} (${type})`;
    super('KVD_INTERNAL', `applying ${what} threw ${error}`);
    this.name = 'ApplyError';
  }
}

/**
 * Detects that a replica is stuck: applying the same slot has thrown twice, although the state was repaired in between.
 */
export class ApplyFailureTracker {
  private last: ApplyError | null = null;
  private attempts = 0;

  constructor(private readonly state: { readonly appliedThrough: Slot }) {}

  /** Records a failure. Returns true only for the second failure at a slot, so that the caller logs it once. */
  onFailure(error: ApplyError): boolean {
    this.attempts = error.failure.slot === this.last?.failure.slot ? this.attempts + 1 : 1;
    this.last = error;
    return this.attempts === 2;
  }

  /** The latest failure at a slot that failed at least twice and is still not applied, or null if there is none. */
  get stuckOn(): ApplyError | null {
    const { last } = this;
    return last !== null && this.attempts >= 2 && this.state.appliedThrough < last.failure.slot ? last : null;
  }
}
