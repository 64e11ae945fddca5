/**
 * The options of a Paxos node (node.ts), and the state that its roles (acceptor, learner, proposer) share. This file
 * holds no protocol logic. A slot is a position in the log, and a configuration is the list of members.
 */
import type { Acceptor } from './acceptor.js';
import type { ConfigurationSequence } from './configuration.js';
import type { Election, Timing } from './election.js';
import type { Learner } from './learner.js';
import type { Digest } from './messages.js';
import type { Outbox } from './outbox.js';
import type { Rules } from './rules.js';
import type { ClusterId, Identity, ReplicaId, Slot } from './types.js';

/** A member of the initial cluster. */
export interface InitialMember {
  readonly id: ReplicaId;
  readonly address: string;
  /** Defaults to 'voter'. */
  readonly role?: 'voter' | 'witness';
}

export interface NodeOptions {
  readonly identity: Identity;
  /** The initial members, sorted by id; empty for a replica that joins an existing cluster. */
  readonly initialMembers: readonly InitialMember[];
  /** The cluster's id if this replica bootstraps it. */
  readonly newClusterId: ClusterId;
  /**
   * Whether this replica may help to bootstrap a cluster. False after its data directory was found damaged and moved
   * aside.
   */
  readonly mayBootstrap: boolean;
  /** The number of slots after which a configuration takes effect. Used only at bootstrap. */
  readonly alpha: number;
  /** The size of a phase-2 quorum; 0 or absent means a majority. Used only at bootstrap. */
  readonly acceptQuorum?: number;
  /** The cluster version that all initial members support; 0 while one of them is not connected. Defaults to 0. */
  readonly initialClusterVersion?: () => number;
  /**
   * Replicas that may know the membership although no configuration lists them. They are queried while there is no
   * leader, and when a peer has truncated slots that this replica needs.
   */
  readonly seedPeers?: () => readonly ReplicaId[];
  /**
   * The highest ballot counter of any batch of commands that the state machine has applied. The state machine ignores
   * batches of lower ballots, so a new ballot must be above this counter. Phase 1 normally ensures that, but not after
   * all members were replaced.
   */
  readonly appliedCounter?: () => number;
  /**
   * False while this replica has no usable key-value state and must obtain it from a peer. Such a replica must not
   * lead.
   */
  readonly mayServe?: () => boolean;
  /**
   * True if something on this replica, such as a watch, is waiting for the next chosen slot, and the leader supports
   * the `eager-answer` message, which asks it to announce chosen slots at once.
   */
  readonly wantsChosenNotice?: () => boolean;
  /** By how many ticks to postpone a campaign, so that another replica goes first. Must be bounded. Defaults to 0. */
  readonly campaignDelayTicks?: () => number;
  /** How many read rounds may be in flight at once. Defaults to 1, which lets the most reads share a round. */
  readonly readRoundsMax?: () => number;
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
  readonly configurations: ConfigurationSequence;
  readonly out: Outbox;
  readonly election: Election;
  /** Null while the role is killed by chaos testing. */
  acceptor: Acceptor | null;
  learner: Learner | null;
  /**
   * The hash of the state, sent with heartbeats to detect divergence. (Safety rule S12 in PROTOCOL.md: equal logs,
   * equal states.)
   */
  digest: Digest;
  /** What the heartbeats of a leader say about the digests. */
  verdict: Digest;
  /**
   * True if a peer has reported that the cluster is already bootstrapped. A replica with an empty log then waits to
   * learn that cluster's configuration instead of bootstrapping a second cluster.
   */
  bootstrappedElsewhere: boolean;
}

/** The slot through which all slots are known to be chosen. */
export function chosenThroughOf({ acceptor, learner }: PaxosContext): Slot {
  return learner?.chosenThrough ?? acceptor?.chosenThrough ?? 0;
}
