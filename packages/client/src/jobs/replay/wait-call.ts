/** A call of `job.sleep()`, `job.waitFor()` or `job.call()`, and what the worker knows about its wait. No I/O. */
import type { StoredWait } from '@kvd/protocol';
import { Call, type CallIdentity } from './call.js';
import type { Outcome } from './replay-order.js';
import type { WaitCallType, WaitOperation } from './wait-requests.js';

export interface End {
  readonly record: StoredWait;
  readonly outcome: Outcome;
}

export class WaitCall extends Call {
  /** Whether the cluster has the wait. `unknown` until the call has been matched with the history. */
  stored: 'unknown' | 'yes' | 'no' = 'unknown';
  /** How many outcomes the handler had received when the code that waits for it was last traced. */
  tracedAt = -1;
  isTraceable = false;
  end: End | undefined;
  /** An end up to this revision no longer counts, because the wait was withdrawn then. */
  withdrawnAt = 0;
  /** True if an earlier run has withdrawn it, until this run adds it. A replay may be about to find that it has lost. */
  wasWithdrawnEarlier = false;
  /** The wait ahead of it whose write is being committed, together with its own withdrawal. */
  withdrawnWith: WaitCall | undefined;
  /** True if it has lost a race in this run, even if it is awaited again. */
  hasEverLost = false;
  /** True if it was rejected because the job is to be canceled. */
  isCanceled = false;
  /** True if the handler has declared that it is meant to receive its signal (rule H12). */
  isBackground = false;
  operation!: WaitOperation;

  constructor(
    identity: CallIdentity,
    readonly type: WaitCallType,
    /** Counts the waits of the handler. */
    readonly number: number,
    onDemandChange: (wait: WaitCall, isUse: boolean) => void,
  ) {
    super(identity, (isUse) => onDemandChange(this, isUse));
  }

  /** An async function that has lost a race goes on sleeping, as it would anywhere in JavaScript, but takes no signal. */
  override get hasLost(): boolean {
    return super.hasLost && (this.type === 'signal' || !this.promise.isInsideLoser);
  }

  /** True if code would notice a cancellation. A loser goes on after a sleep, so it is canceled there like any other function. */
  get isCancelable(): boolean {
    return this.promise.takesRejection || (this.type === 'sleep' && this.promise.isInsideLoser);
  }

  /** True if it waits for a signal, and newer waits may have been added while the cluster did not have it. */
  get mayBeOvertaken(): boolean {
    return this.type === 'signal' && this.stored === 'no' && (this.hasEverLost || this.withdrawnAt > 0);
  }

  /** The place of its end in the history. An end that is not known yet follows all that are. */
  get place(): number {
    return this.end?.outcome.index ?? Number.POSITIVE_INFINITY;
  }
}
