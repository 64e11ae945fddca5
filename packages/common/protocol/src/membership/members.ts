/**
 * Cluster membership requests and reports (MEMBERSHIP.md). A change is declarative: it specifies the target state, not
 * the steps to reach it, so it can be retried after any failure. members-json.ts defines the encoding on the wire and
 * over HTTP.
 *
 * A configuration is the set of members, stored as a value in the Paxos log. An incarnation is the id of a replica's
 * data directory, so it changes when the disk is lost.
 */
import type { ReplicaId, Slot, Incarnation } from './identifiers.js';
import type { SiteLayout } from './sites.js';

/** A voter votes and may lead. A witness votes and never leads. A learner does neither. */
type MemberRole = 'voter' | 'learner' | 'witness';

export type MemberChange =
  /**
   * Adds a member. It becomes a learner first and, with `promote`, a voter (or a witness, if its data directory is that
   * of a witness) once it has caught up. It must be running with --join and be connected. `replaces` is the member that
   * leaves in the same step; 0: none.
   */
  | {
      readonly type: 'add';
      readonly replicaId: ReplicaId;
      readonly promote: boolean;
      readonly replaces: ReplicaId;
    }
  /** Removes a member. */
  | { readonly type: 'remove'; readonly replicaId: ReplicaId }
  /** Makes a learner a voter (or a witness) once it has caught up. */
  | { readonly type: 'promote'; readonly replicaId: ReplicaId }
  /** Demotes a member to a learner permanently. */
  | { readonly type: 'demote'; readonly replicaId: ReplicaId }
  /** Accepts the member's new data directory after it has lost its disk (`--readmit manual`). */
  | { readonly type: 'readmit'; readonly replicaId: ReplicaId }
  /** Sets how many members must accept in phase 2. 0: a majority. */
  | { readonly type: 'accept-quorum'; readonly size: number }
  /** Transfers leadership to a member. 0: the best candidate other than the current leader. */
  | { readonly type: 'move-leader'; readonly replicaId: ReplicaId }
  /** Sets the sites at which the leader should be, best first. An empty list clears the preference. */
  | { readonly type: 'prefer-leader'; readonly sites: readonly string[] }
  /** Raises the cluster version, although members were started with --hold-upgrade. */
  | { readonly type: 'finalize-upgrade' };

export interface MembersQuery {
  /** Null: only report. */
  readonly change: MemberChange | null;
  /** Dry run: report what the change would do, without doing it. */
  readonly plan: boolean;
  /** Make the change even if it leaves no currently reachable quorum. Unsafe changes are still rejected. */
  readonly force: boolean;
}

/** The fault tolerance of a configuration. */
export interface Tolerance {
  readonly voters: number;
  /** How many members must accept in Paxos phase 2. `prepareQuorum` is the same for phase 1. */
  readonly acceptQuorum: number;
  readonly prepareQuorum: number;
  /** How many voting members may be down at once while the cluster stays available. Assumes that all are up now. */
  readonly crashes: number;
  /** How many disks may be lost at once without losing acknowledged writes. */
  readonly lostDisks: number;
  /** How many voting members can vote now. */
  readonly reachable: number;
  /** How many more voting members may fail, given those that can vote now. Negative: there is no quorum. */
  readonly crashesNow: number;
}

export interface MemberReport {
  readonly id: ReplicaId;
  readonly address: string;
  readonly role: MemberRole;
  readonly incarnation: Incarnation;
  /** The role that this learner gets once it has caught up. Null: no promotion is pending. */
  readonly promoteTo: 'voter' | 'witness' | null;
  /** The member that leaves when this one is promoted; 0: none. */
  readonly replaces: ReplicaId;
  readonly leader: boolean;
  /** Whether the leader is connected to the incarnation (data directory) that the configuration lists. */
  readonly reachable: boolean;
  /** The member last reported that its disk holds all chosen values up to this slot. Null: it has not reported. */
  readonly durableThrough: Slot | null;
  /** How many slots it is behind the leader. Null: it has not reported. */
  readonly lag: number | null;
  /** The latency of a synced write on the member, in ms. Null if it is unknown or was reported too long ago. */
  readonly slowMs: number | null;
  /**
   * Another incarnation (data directory) that is connected under this id, because the member has lost its disk or is
   * running twice. Empty if there is none.
   */
  readonly stranger: Incarnation | '';
  /**
   * A human-readable note on what is wrong with the member, and what is being done or must be done about it. Empty if
   * nothing is wrong.
   */
  readonly note: string;
  /** The member's site, or empty if it has none. */
  readonly site?: string;
  /** The round trip between the leader and the member. Null if it is not measured, as in a cluster without sites. */
  readonly roundTripMs?: number | null;
  /** The highest cluster version that the member supports. Null if it is not connected. */
  readonly level?: number | null;
  /** True if the member was started with --hold-upgrade. */
  readonly holdsUpgrade?: boolean;
}

/** A replica that is connected but is not a member, such as one that was started with --join and not yet added. */
export interface WaitingReplica {
  readonly id: ReplicaId;
  readonly incarnation: Incarnation;
  readonly address: string;
  readonly witness: boolean;
  readonly lag: number | null;
}

/** A step of a change, and which failures the cluster survives during and after it. */
export interface PlanStep {
  /** A description of the step. */
  readonly what: string;
  readonly during: Tolerance;
  readonly after: Tolerance;
  /** Why the change is rejected. Empty if it is not. */
  readonly refused: string;
  /** Would the change be made with `force`? */
  readonly forceable: boolean;
  /** Warnings to consider before making the change: which members cannot vote now, and which are lagging. */
  readonly warnings: readonly string[];
  /** The sites after the step. Absent if no member has a site. */
  readonly layout?: SiteLayout;
}

export interface MembersReport {
  /** The slot in which the latest configuration was chosen. */
  readonly slot: Slot;
  /** True once the latest configuration applies to the next slot. It takes effect some slots after it is chosen. */
  readonly inForce: boolean;
  /** True if the latest change is complete. Removed replicas may then stop. */
  readonly done: boolean;
  readonly leader: ReplicaId;
  /** All slots up to this one are chosen. */
  readonly chosenThrough: Slot;
  /** The accept quorum as configured. 0: a majority. */
  readonly acceptQuorum: number;
  /** Whether a member that returns with an empty disk is accepted automatically, or needs a `readmit` change. */
  readonly readmit: 'auto' | 'manual';
  readonly tolerance: Tolerance;
  readonly members: readonly MemberReport[];
  readonly waiting: readonly WaitingReplica[];
  /** What the change did or, with `plan`, would do. Empty without a change. */
  readonly steps: readonly PlanStep[];
  /** A human-readable result of the requested change. */
  readonly message: string;
  /** The cluster version of the latest configuration. */
  readonly level?: number;
  /** The sites at which the leader should be, best first. */
  readonly preferredSites?: readonly string[];
  /** True if the leader stays outside the first preferred site because `move-leader` put it there. */
  readonly leaderPinned?: boolean;
  /** Absent if no member has a site. */
  readonly layout?: SiteLayout;
}
