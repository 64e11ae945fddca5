/**
 * The messages between the Paxos cores of two replicas. PROTOCOL.md maps them to the phases of the paper, and WIRE.md
 * gives their encoding.
 *
 * A slot is a position in the log, and `chosenThrough` is Raft's commit index. S4, S5 and so on are the safety rules of
 * PROTOCOL.md. A **vote** (promise, accepted, probe-answer, heartbeat-answer) counts only if the slot's configuration
 * (member list) includes the sender's incarnation, the random id of its data directory (S5). The sender is not part of
 * a message: it is known from the handshake of the connection.
 *
 *     candidate                acceptors                      leader                   acceptors
 *        | probe ----------------> |                            | accept -----------------> |
 *        | <--------- probe-answer |                            |          (synced)         |
 *   (synced)                       |                            | <--------------- accepted |
 *        | prepare --------------> |                            | heartbeat --------------> |
 *        |        (synced)         |                            | <------- heartbeat-answer |
 *        | <--------------- promise|
 */
import type { Ballot, ChosenEntry, Incarnation, SlotEntry, Slot, Value } from './types.js';

/**
 * "Would you promise `ballot`?" (Raft: pre-vote.) Sent before a ballot is used, so that a rejoining replica does not
 * depose a working leader.
 */
export interface Probe {
  readonly type: 'probe';
  /** Distinguishes the responses to different attempts. */
  readonly attempt: number;
  readonly ballot: Ballot;
}

/** The response to a probe. It is not binding, so nothing is persisted for it. */
export interface ProbeAnswer {
  readonly type: 'probe-answer';
  readonly attempt: number;
  readonly granted: boolean;
  readonly promised: Ballot;
}

/**
 * Phase 1a, for every slot from `fromSlot` on. Sent again with a higher `fromSlot` to request the next page of the
 * response.
 */
export interface Prepare {
  readonly type: 'prepare';
  readonly ballot: Ballot;
  readonly fromSlot: Slot;
}

/**
 * Phase 1b, one page. It covers the slots from `fromSlot` through `throughSlot`: those through
 * `chosenThrough` are chosen, and `accepted` holds every entry accepted above. The last page has
 * `throughSlot` null, and covers all later slots.
 */
export interface PromiseMessage {
  readonly type: 'promise';
  readonly ballot: Ballot;
  readonly fromSlot: Slot;
  readonly throughSlot: Slot | null;
  readonly accepted: readonly SlotEntry[];
  readonly chosenThrough: Slot;
}

/** Phase 2a. */
export interface Accept {
  readonly type: 'accept';
  readonly ballot: Ballot;
  readonly slot: Slot;
  readonly value: Value;
  /**
   * The slot through which the leader knows all slots to be chosen. Followers learn from it without an extra message.
   * (S4)
   */
  readonly chosenThrough: Slot;
}

/** Phase 2b, for all slots that were synced together. */
export interface Accepted {
  readonly type: 'accepted';
  readonly ballot: Ballot;
  readonly slots: readonly Slot[];
}

/** "I promised a higher ballot." The response to a prepare, accept or heartbeat of the ballot `refused`. */
export interface Nack {
  readonly type: 'nack';
  readonly refused: Ballot;
  readonly promised: Ballot;
}

/**
 * Notifies followers that the leader is alive and how far slots are chosen. It is also a read round (Raft: ReadIndex),
 * which checks whether any acceptor has promised a higher ballot. (S7)
 */
export interface Heartbeat {
  readonly type: 'heartbeat';
  readonly ballot: Ballot;
  readonly round: number;
  readonly chosenThrough: Slot;
  readonly digest: Digest;
}

/** The response to a heartbeat. `ballot` and `round` echo it; `chosenThrough` and `digest` are the responder's. */
interface RoundAnswer {
  readonly ballot: Ballot;
  readonly round: number;
  readonly chosenThrough: Slot;
  readonly digest: Digest;
}

/** "I promised no higher ballot", for this round. */
export interface HeartbeatAnswer extends RoundAnswer {
  readonly type: 'heartbeat-answer';
}

/**
 * A heartbeat response from a replica on which something, such as a watch, is waiting for the next chosen slot. The
 * leader sends such a replica a notice immediately.
 */
export interface EagerAnswer extends RoundAnswer {
  readonly type: 'eager-answer';
}

/** Carries chosenThrough to a waiting follower, if no accept follows that would carry it. (S4) */
export interface Notice {
  readonly type: 'notice';
  readonly ballot: Ballot;
  readonly chosenThrough: Slot;
}

/**
 * What a replica says about the state after a slot, so that replicas can detect divergence (S12). The core only carries
 * it. If there is nothing to say, `slot` is 0 and `hash` is empty.
 */
export interface Digest {
  readonly slot: Slot;
  readonly hash: string;
}

/** Asks any replica for the chosen values from `fromSlot` through `throughSlot`. */
export interface Fetch {
  readonly type: 'fetch';
  readonly fromSlot: Slot;
  readonly throughSlot: Slot;
}

/** A page of consecutive chosen values, starting at the requested slot. Empty if the sender knows none. */
export interface Chosen {
  readonly type: 'chosen';
  readonly entries: readonly ChosenEntry[];
  /** How far the sender knows the slots to be chosen. */
  readonly chosenThrough: Slot;
}

/** "The slots that you requested are truncated from my log: install a snapshot." */
export interface TruncatedMessage {
  readonly type: 'cut';
  readonly cutThrough: Slot;
}

/** Leadership transfer (Raft: TimeoutNow). The receiver campaigns without a probe. */
export interface TakeOver {
  readonly type: 'take-over';
  readonly ballot: Ballot;
}

/**
 * "I saw write number `heard` from `incarnation`, and now a lower one: its data directory was rolled back." A write
 * number is the number of a replica's last synced write, and accompanies each of its messages. (S5)
 *
 * The incarnation is included because the offending message may merely have been delayed, and its sender may have a new
 * data directory by now.
 */
export interface RolledBack {
  readonly type: 'rolled-back';
  readonly heard: number;
  readonly incarnation: Incarnation;
}

export type Message =
  | Probe
  | ProbeAnswer
  | Prepare
  | PromiseMessage
  | Accept
  | Accepted
  | Nack
  | Heartbeat
  | HeartbeatAnswer
  | EagerAnswer
  | Notice
  | Fetch
  | Chosen
  | TruncatedMessage
  | TakeOver
  | RolledBack;
