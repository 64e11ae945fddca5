/** What a replica tells the state machine about the time of a read (EXPIRY.md, X4 and X6). */
import { KvdError } from '@kvd/store-protocol';

export interface ExpiryTime {
  /** The read also hides the keys that expire by this time, although its revision contains them. Stale reads only. */
  readonly expiredMs: number;
  /** The read fails with an ExpiryUndecidedError instead of returning a key that expires by this time. */
  readonly dueMs: number;
}

/** The read returns exactly what its revision contains. */
export const BY_REVISION: ExpiryTime = { expiredMs: 0, dueMs: 0 };

/** A read has met a key that is due, and that the log has not expired yet. Only a stale read reports it to its client. */
export class ExpiryUndecidedError extends KvdError {
  constructor() {
    super(
      'KVD_UNAVAILABLE',
      'a key may have expired, but this replica has only just started; try again, or try another replica',
    );
  }
}
