/** A call of `job.sleep()`, `job.waitFor()` or `job.call()`, and what the worker knows about its wait. No I/O. */
import type { StoredWait } from '@kvd/store-protocol';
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
  end: End | undefined;
  /** An end up to this revision no longer counts, because the wait was withdrawn then. */
  withdrawnAt = 0;
  /** True if an earlier run has withdrawn it, until this run adds it. A replay may be about to find that it has lost. */
  wasWithdrawnEarlier = false;
  /** The wait ahead of it whose write is being committed, together with its own withdrawal. */
  withdrawnWith: WaitCall | undefined;
  /** True if it receives KVD_JOB_CANCELED in place of an outcome. */
  isCanceled = false;
  operation!: WaitOperation;

  constructor(
    identity: CallIdentity,
    readonly type: WaitCallType,
    /** Counts the waits of the handler. */
    readonly number: number,
  ) {
    super(identity);
  }

  get isAddedChild(): boolean {
    return this.type === 'child' && this.stored === 'yes';
  }

  /** True if it waits for a signal, and newer waits may have been added while the cluster did not have it. */
  get mayBeOvertaken(): boolean {
    return this.type === 'signal' && this.stored === 'no' && this.withdrawnAt > 0;
  }

  /** The place of its end in the history. An end that is not known yet follows all that are. */
  get place(): number {
    return this.end?.outcome.index ?? Number.POSITIVE_INFINITY;
  }
}
