/**
 * The output of a Paxos node: the effects that its host, the code that does the I/O, must carry out after a series of
 * inputs.
 */
import type { Envelope, FetchRequest } from './outbox.js';
import type { ConfirmedRead } from './read-rounds.js';
import type { ChosenEntry, Persist, ReplicaId } from './types.js';

/**
 * The work that the host must do. `send` may be sent immediately. `sendAfterPersist` is sent when `persist` is synced,
 * or immediately if that is null.
 */
export interface Ready {
  readonly persist: Persist | null;
  readonly send: readonly Envelope[];
  readonly sendAfterPersist: readonly Envelope[];
  /** Newly chosen, in consecutive slots. */
  readonly chosen: readonly ChosenEntry[];
  /** Requests from peers for chosen values, to be served from the log. */
  readonly fetches: readonly FetchRequest[];
  readonly confirmedReads: readonly ConfirmedRead[];
  /** The caller's ids of reads that this replica cannot serve, because it does not lead. */
  readonly refusedReads: readonly number[];
  /** This peer has truncated the slots that we requested: fetch a snapshot from it. */
  readonly snapshotFrom: ReplicaId | null;
}
