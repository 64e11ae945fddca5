/**
 * The inputs of a Paxos node (node.ts): messages, ticks, I/O completions, hints, and commands from its host, the code
 * that does the node's I/O.
 *
 * A replica numbers its synced log writes 1, 2, 3, and so on. The latest number is its *write number*, which it sends
 * with every message. Peers use it to detect a data directory that was rolled back to an older copy.
 */
import type { Message } from './messages.js';
import type { ConfigurationAt, Identity, WriteNumber, ReplicaId, Slot } from './types.js';

export type Role = 'acceptor' | 'learner' | 'proposer';

export type PaxosInput =
  | { readonly type: 'tick' }
  /** `writeNumber` is the number of the sender's last durable write. */
  | {
      readonly type: 'message';
      readonly from: Identity;
      readonly writeNumber: WriteNumber;
      readonly message: Message;
    }
  /** A peer sent a message that is not for the core, together with its write number. */
  | { readonly type: 'write-number-heard'; readonly from: Identity; readonly writeNumber: WriteNumber }
  /** The write that the last Ready (the node's output, ready.ts) requested is on disk. */
  | { readonly type: 'persisted'; readonly writeNumber: WriteNumber }
  /**
   * Starts a linearizable read. `token` is the caller's id for the read; a later Ready lists it as confirmed or
   * refused.
   */
  | { readonly type: 'read'; readonly token: number }
  /** No upcoming proposal will carry the latest chosen slot to the followers, so notify the waiting ones now. */
  | { readonly type: 'tell-chosen' }
  /** Makes a leader send its next heartbeat now. */
  | { readonly type: 'send-heartbeat' }
  /** Requests a write of chosenThrough (Raft: commit index), even if nothing else needs to be written. */
  | { readonly type: 'persist-chosen-through' }
  /** Writes to the log even if there is nothing to write, to test whether it accepts writes. */
  | { readonly type: 'try-log' }
  /** The slots through this one are covered by durable state, and may be truncated from the log. */
  | { readonly type: 'truncate'; readonly through: Slot }
  | {
      readonly type: 'snapshot-installed';
      readonly slot: Slot;
      readonly configurations: readonly ConfigurationAt[];
      /** The sender of the snapshot, if it is known. */
      readonly from?: ReplicaId | undefined;
      /** If true, the slots that the log has as chosen stay. Otherwise it is deleted through `slot`. */
      readonly keepsHistory?: boolean;
    }
  /** A hint: a large message is being received from a peer, and an expected message may be queued behind it. */
  | { readonly type: 'arriving'; readonly peer: ReplicaId }
  /** A performance hint: a fetch could not be sent, because there is no connection to the peer. */
  | { readonly type: 'unsent'; readonly peer: ReplicaId }
  /** A performance hint: the connection from a peer has closed. */
  | { readonly type: 'disconnected'; readonly peer: ReplicaId }
  /** Transfers leadership to `to`, or to the most up-to-date voter if it is null. */
  | { readonly type: 'transfer'; readonly to: ReplicaId | null }
  /** Starts an election at once, without a probe (pre-vote). */
  | { readonly type: 'campaign' };
