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
