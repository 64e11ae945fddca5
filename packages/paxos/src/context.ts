/**
 * The options of a Paxos node, and the state that its roles share. This file holds no protocol logic.
 */
import type { Acceptor } from './acceptor.js';
import type { ConfigurationHistory } from './configuration.js';
import type { Election, Timing } from './election.js';
import type { Learner } from './learner.js';
import type { Digest } from './messages.js';
import type { Outbox } from './outbox.js';
import type { Rules } from './rules.js';
import type { ClusterId, Identity, ReplicaId, Slot } from './types.js';

/** A member of the initial cluster. "Founding" is kvd's word for bootstrapping a new cluster. */
export interface FoundingMember {
  readonly id: ReplicaId;
  readonly address: string;
  /** Defaults to 'voter'. */
  readonly role?: 'voter' | 'witness';
}

export interface NodeOptions {
  readonly identity: Identity;
  /** The founding members, sorted by id; empty for a replica that joins a cluster that others founded. */
  readonly founding: readonly FoundingMember[];
  /** The cluster's id if this replica founds it. */
  readonly newClusterId: ClusterId;
  /** False after a data directory was quarantined. Such a replica does not take part in founding a cluster. */
  readonly mayFound: boolean;
  /**
   * The number of slots after which a configuration takes effect. Used only when the cluster is founded, as is
   * acceptQuorum.
   */
  readonly alpha: number;
  readonly acceptQuorum?: number;
  /** The cluster version that all founding members support; 0 while one of them is not connected. Defaults to 0. */
  readonly foundingVersion?: () => number;
  /**
   * Replicas that may know the membership although no configuration lists them. They are queried while there is no
   * leader, and when a peer has truncated slots that this replica needs.
   */
  readonly contacts?: () => readonly ReplicaId[];
  /**
   * The highest ballot counter of any batch that the state machine has applied. A new ballot must be above it, or its
   * batches would have no effect. Phase 1 ensures that as long as members remain, but not after all of them were
   * replaced.
   */
  readonly appliedCounter?: () => number;
  /** False while the state can only be obtained from a peer. Such a replica must not lead. */
  readonly mayServe?: () => boolean;
  /**
   * True if something on this replica is waiting for the next chosen slot, and the leader supports the `eager-answer`
   * message.
   */
  readonly wantsChosenNotice?: () => boolean;
  /** True if so much data is in flight to this peer that an accept may take a long time to arrive. */
  readonly isBacklogged?: (peer: ReplicaId) => boolean;
  readonly timing: Timing;
  /** The maximum number of entries in one page of a promise. Defaults to 1,024. */
  readonly promiseEntries?: number;
  /** The pipelining limit: the number of slots in which new values may be in flight at once. Never more than alpha. */
  readonly inFlightSlots: number;
  /** Returns numbers from 0 (inclusive) to 1. */
  readonly random: () => number;
  /**
   * Overrides some of the rules that safety depends on. Only a simulator does this, to check that a broken rule is
   * detected.
   */
  readonly rules?: Partial<Rules>;
}

export interface PaxosContext {
  readonly options: NodeOptions;
  readonly rules: Rules;
  readonly history: ConfigurationHistory;
  readonly out: Outbox;
  readonly election: Election;
  /** Null while the role is killed by chaos testing. */
  acceptor: Acceptor | null;
  learner: Learner | null;
  /** The hash of the state, sent with heartbeats to detect divergence. (S12) */
  digest: Digest;
  /**
   * True if a peer already knows a cluster. A replica that knows none yet then waits to learn that one instead of
   * founding another.
   */
  foundedElsewhere: boolean;
}

/** The slot through which all slots are known to be chosen. */
export function chosenThroughOf({ acceptor, learner }: PaxosContext): Slot {
  return learner?.chosenThrough ?? acceptor?.chosenThrough ?? 0;
}
