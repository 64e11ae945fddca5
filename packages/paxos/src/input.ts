/** The inputs of a Paxos node: messages, ticks, I/O completions, hints, and commands from its host. */
import type { Message } from './messages.js';
import type { ConfigurationAt, Identity, MarkerNumber, ReplicaId, Slot } from './types.js';

export type Role = 'acceptor' | 'learner' | 'proposer';

export type PaxosInput =
  | { readonly type: 'tick' }
  /** `marker` is the number of the sender's last durable write. */
  | {
      readonly type: 'message';
      readonly from: Identity;
      readonly marker: MarkerNumber;
      readonly message: Message;
    }
  /** A peer sent a message that is not for the core, together with its marker. */
  | { readonly type: 'marker-heard'; readonly from: Identity; readonly marker: MarkerNumber }
  /** The write of the last Ready is on disk. */
  | { readonly type: 'persisted'; readonly marker: MarkerNumber }
  /** Starts a linearizable read under this token, which is later returned as confirmed or refused. */
  | { readonly type: 'read'; readonly token: number }
  /** No upcoming proposal will carry the latest chosen slot to the followers, so notify the waiting ones now. */
  | { readonly type: 'tell-chosen' }
  /** Requests a write of chosenThrough, even if nothing else needs to be written. */
  | { readonly type: 'persist-chosen-through' }
  /** Writes to the log even if there is nothing to write, to test whether it accepts writes. */
  | { readonly type: 'try-log' }
  /** The slots through this one are covered by durable state, and may be truncated from the log. */
  | { readonly type: 'cut'; readonly through: Slot }
  | {
      readonly type: 'snapshot-installed';
      readonly slot: Slot;
      readonly configurations: readonly ConfigurationAt[];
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
