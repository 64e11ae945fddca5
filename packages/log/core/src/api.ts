/**
 * The interface between the replicated log and its host, the program that runs it (the daemon or the simulator): options, ports,
 * status, events and methods. Ports are the interfaces through which the replica does all its I/O.
 *
 * Terms used below: the state is what results from applying the log, and a snapshot is the state on
 * disk. A witness is a member that votes but keeps no state. An incarnation is the unique id of a data directory, which
 * changes when the disk is lost.
 */
import type {
  ClusterId,
  MemberRole,
  NodeOptions,
  PaxosNode,
  RecoveredLog,
  ReplicaId,
  Slot,
} from '@kvd/paxos';
import type { BufferPool, SiteLayout } from '@kvd/protocol';
import type { ApplyFailure } from './state/apply-failure.js';
import type {
  LogStore,
  Random,
  Recorder,
  ScrubPosition,
  StateFlags,
  StateMachine,
  Trace,
  Transport,
} from './ports.js';

/** The roles of a replica that can be killed and rebuilt individually (chaos testing). */
export type PaxosRole = 'acceptor' | 'learner' | 'proposer';

/** A member of the initial cluster. */
export interface InitialReplica {
  readonly id: ReplicaId;
  /** The replica's address, from the options with which this process was started. */
  readonly address: string;
  /** Defaults to 'voter'. */
  readonly role?: 'voter' | 'witness';
}

export interface LogOptions {
  /** The initial members of a new cluster, sorted by id. Null if this replica joins an existing cluster. */
  readonly initialMembers: readonly InitialReplica[] | null;
  /** Other replicas to contact, from this process's startup options. They may know a newer configuration than we do. */
  readonly seedPeers?: readonly { readonly id: ReplicaId; readonly address: string }[];
  /** Addresses where any member may be found. */
  readonly fallbackAddresses?: readonly string[];
  /** A leader that is much slower than the others for this long transfers leadership; 0 disables this. */
  readonly slowLeaderMs?: number;
  /**
   * Addresses that only this replica uses, such as those of a proxy or a tunnel. They override the addresses in the
   * log.
   */
  readonly dialOverrides?: readonly { readonly id: ReplicaId; readonly address: string }[];
  /** The size of a phase-2 quorum; 0 means a majority. Used only when the cluster is bootstrapped. */
  readonly acceptQuorum?: number;
  /** Whether a leader automatically readmits a member that has lost its disk. */
  readonly readmit?: 'auto' | 'manual';
  /** The name of this replica's site. */
  readonly site?: string;
  /** How long a voter at a preferred site must be healthy before it gets leadership. Defaults to LEADER_HOLD_DOWN_MS. */
  readonly leaderHoldDownMs?: number;
  /** True if the cluster version must not rise until an operator finalizes the upgrade. */
  readonly holdUpgrade?: boolean;
  /** True if the directory keeps no state. Then this replica can only be a witness. */
  readonly witness?: boolean;
  /** The cluster's id if this replica bootstraps it. */
  readonly newClusterId: ClusterId;
  /** Whether this replica may take part in bootstrapping a cluster. False once its damaged data was moved aside. */
  readonly mayBootstrap: boolean;
  /** If set, this replica adds no member while it leads, and gives this reason. */
  readonly growthRefusal?: string | null;
  /** HOST:PORT where peers reach this replica. */
  readonly address: string;
  /** The number of slots after which a new configuration takes effect. Used only when the cluster is bootstrapped. */
  readonly alpha: number;
  readonly tickMs: number;
  readonly electionTimeoutMs: number;
  readonly heartbeatMs: number;
  /** The pipelining limit: the number of slots in which new values may be in flight at once. */
  readonly inFlightSlots: number;
  /** The limits of a batch (the commands in one slot), in bytes and, below, in commands. */
  readonly batchBytes: number;
  readonly batchCommands: number;
  /** How many applied slots stay in the log for replicas that lag. */
  readonly snapshotSlots: number;
  /** The interval between the beginnings of two scrubs of the log. If absent, there are none. */
  readonly scrubIntervalMs?: number | undefined;
  /** The most bytes that those slots may have. Defaults to LOG_RETENTION_BYTES. */
  readonly retentionBytes?: number;
  /** The maximum number of entries in one promise (phase 1b) message; more are sent in pages. Defaults to 1,024. */
  readonly promiseEntries?: number;
  /**
   * The highest cluster version (feature level) that this replica supports. Defaults to `CLUSTER_VERSION`. The
   * simulator uses it to emulate the previous release.
   */
  readonly supportedVersion?: number;
  /** A snapshot is taken when a change to the state reaches this age. Defaults to SNAPSHOT_INTERVAL_MS. */
  readonly snapshotIntervalMs?: number;
  /** A follower without clients applies up to this many slots together. Defaults to APPLY_BATCH_SLOTS. */
  readonly applyBatchSlots?: number;
  /** Applying yields to the event loop after this many changed records. Defaults to APPLY_RECORDS_PER_TURN. */
  readonly applyRecordsPerTurn?: number;
}

export interface LogPorts {
  readonly log: LogStore;
  readonly state: StateMachine;
  /** If absent, a restart forgets them. */
  readonly stateFlags?: StateFlags;
  /** If absent, the scrubber begins anew at each start. */
  readonly scrubPosition?: ScrubPosition;
  readonly transport: Transport;
  /**
   * The pool for batches and large messages (BUFFERS.md). If it is given, the service must copy or retain what it keeps of a
   * slot that it has applied. If absent, no memory is reused.
   */
  readonly buffers?: BufferPool;
  /** Called with the size of buffers that could not be reused, and are left to the garbage collector. */
  readonly onGarbage?: (bytes: number) => void;
  readonly trace: Trace;
  /** Records the replica's protocol steps for live tracing. If absent, they are never recorded. */
  readonly recorder?: Recorder;
  readonly random: Random;
  /**
   * Reads a clock that never runs slow or backward, even while the process is paused or the machine sleeps. If absent, no
   * round trips are measured, and every read with a staleness bound is linearizable.
   */
  readonly steadyMs?: () => number;
  /**
   * Calls `task` after all inputs that arrived together have been delivered. Requests of one event loop turn thus share
   * a slot or a read round (Raft's ReadIndex), instead of the first one getting its own.
   */
  readonly endOfTurn: (task: () => void) => void;
  readonly listeners?: ReplicaListeners;
  /**
   * Creates the Paxos core; defaults to a PaxosNode. A simulator creates one that breaks a rule, to check that this is
   * detected.
   */
  readonly createCore?: (options: NodeOptions, log: RecoveredLog) => PaxosNode;
}

/** A replica's own status. Its field names are those of GET /v1/status. */
export interface LogStatus {
  readonly id: ReplicaId;
  readonly address: string;
  /** A replica that lost its disk is also a `learner`. `founding` means that slot 1 is not chosen yet. */
  readonly role: 'leader' | 'follower' | 'candidate' | 'learner' | 'witness' | 'founding' | 'stopped';
  /** Why the replica is not an ordinary voter; empty if it is. */
  readonly reason: string;
  readonly clusterId: ClusterId;
  /** The leader as known to this replica, or 0 if none. */
  readonly leader: ReplicaId;
  /** The highest ballot promised, as `counter.replica`. */
  readonly ballot: string;
  readonly chosenThrough: Slot;
  readonly appliedThrough: Slot;
  /** The log is truncated through this slot. */
  readonly cutThrough: Slot;
  /** The running hash of the state at appliedThrough. */
  readonly stateHash: string;
  readonly incarnation: string;
  /** Can this replica serve linearizable requests, itself or through the leader? */
  readonly ready: boolean;
  /** Present whenever `ready` is false. It is not a field of GET /v1/status. */
  readonly whyNotReady?: string;
  /** Why the others should not rely on this replica yet, although it responds. Absent if they may. */
  readonly catchingUp?: string;
  /** Present while the replica is stuck: applying this slot has failed at least twice, and not because of the disk. */
  readonly applyFailure?: ApplyFailure;
  /** The roles that were killed by chaos testing. */
  readonly down: readonly PaxosRole[];
  readonly pendingRequests: number;
  /** Present while the replica is copying a snapshot of the state from another replica. */
  readonly copying?: { readonly from: ReplicaId; readonly bytes: number; readonly ms: number };
  /** The slot of the latest configuration that the replica knows, or 0 if it knows none. */
  readonly configurationSlot: Slot;
  /** The cluster version, which every member supports (PROTOCOL.md, "Cluster versions"). */
  readonly level: number;
  /** The highest cluster version that this replica supports. */
  readonly ownLevel: number;
  /** True if this replica was started with --hold-upgrade. */
  readonly holdsUpgrade?: boolean;
  /** This replica's site, or empty if it has none. */
  readonly site?: string;
  /** The sites at which the leader should be, best first. */
  readonly preferredSites?: readonly string[];
  /** Present on a leader that stays outside the first preferred site because `move-leader` put it there. */
  readonly leaderPinned?: true;
  /** Absent if no member has a site. */
  readonly layout?: SiteLayout;
  readonly members: readonly {
    readonly id: ReplicaId;
    readonly address: string;
    readonly role: MemberRole;
    readonly incarnation: string;
    /** Is there a connection to the incarnation that the configuration lists? Always true for the replica itself. */
    readonly connected: boolean;
    readonly chosenThrough: Slot;
    /** The highest cluster version that the member supports, or null if there is no connection to it. */
    readonly level: number | null;
    /** True if the member is connected, and was started with --hold-upgrade. */
    readonly holdsUpgrade?: boolean;
    /** Empty if the member has no site. */
    readonly site?: string;
    /** The round trip from this replica. Null if it is not measured, as in a cluster without sites. */
    readonly roundTripMs?: number | null;
  }[];
}

/** Events reported to the host. Each function is called synchronously and must not throw. */
export interface ReplicaListeners {
  /** The leader, the members or the readiness changed. */
  readonly onChange?: () => void;
  /** Called when the cluster's id becomes known. The host persists it with the directory's identity. */
  readonly onCluster?: (clusterId: ClusterId) => void;
  /** The log or the state failed, or the data directory turned out to be an older copy of itself. */
  readonly onFailure?: (failure: ReplicaFailure) => void;
  /** A bug has ended the main loop, and only stop() still works. Without this listener, the process ends. */
  readonly onInternalError?: (error: unknown) => void;
  /** Called when the write of a snapshot, or a reload of the state, begins. Returns a function that is called when it ends. */
  readonly onStateWork?: (work: 'snapshot' | 'reload') => (error: Error | null) => void;
  /** Called when damaged data is replaced. A repair may be reported twice in a row, with the same reason. */
  readonly onRepair?: (part: 'state' | 'history' | 'divergence', reason: string) => void;
  /** Called when damaged slots begin to wait for a copy, and with null when none does any more. */
  readonly onUnrepairedDamage?: (message: string | null) => void;
  /** Called when history within its retention is lost, as when no member has a copy of damaged slots. */
  readonly onHistoryLost?: (message: string) => void;
  /** Called for a message that a peer's host sent with sendToHost(). `body` is a view on the received frame. */
  readonly onHostMessage?: (from: ReplicaId, topic: string, body: Uint8Array) => void;
}

export type ReplicaFailure =
  /** A write of the log failed. When the host expects it to work again, it calls recoverLog(). */
  | { readonly kind: 'log'; readonly error: Error }
  /** The state could not be read or written. The replica keeps voting, and repairs the state automatically. */
  | { readonly kind: 'state'; readonly error: Error }
  /**
   * A peer has seen a newer write than this directory holds, so the directory is considered lost. Safety rule S5 of
   * PROTOCOL.md: a replica that has forgotten its votes must not vote under the same incarnation.
   */
  | { readonly kind: 'rolled-back' }
  /** The configuration of `slot` does not include this replica, and it is no longer needed. It must stop. */
  | { readonly kind: 'removed'; readonly slot: Slot };

/** The methods that the host of the log calls. Every call is synchronous; slow work completes through the ports. */
export interface LogApi {
  /**
   * Called every tickMs, with the wall-clock time. While isIdle, the host may instead call it twice in a row every
   * 2 × tickMs.
   */
  tick(wallMs: number): void;
  status(): LogStatus;
  /** Starts the replica. Called once, after the host has stored its reference to the replica, and before any input. */
  start(): void;
  /**
   * True if there has been nothing but heartbeats and the members' periodic status reports for a while. Then no urgent
   * work is waiting for a tick.
   */
  readonly isIdle: boolean;
  /**
   * Sends a message to the host of a peer. The protocol does not depend on it, and it may be lost. Returns false if it
   * was not sent, for instance because the peer's release does not support such messages.
   */
  sendToHost(to: ReplicaId, topic: string, body: Uint8Array): boolean;
  /** The current latency of a synced write in ms, including process stalls. The host measures it. */
  slowMs: number;
  /**
   * Set by the host while the disk has no space for another vote, even if no write has failed yet. Membership changes
   * are then planned without relying on this replica.
   */
  isDiskFull: boolean;
  /**
   * Chaos testing: drops the role's in-memory state. The role receives nothing until restoreRole rebuilds it from disk.
   */
  killRole(role: PaxosRole): void;
  restoreRole(role: PaxosRole): void;
  /** Opens and verifies the log again after it failed, and rebuilds all roles from it. */
  recoverLog(done: (error: Error | null) => void): void;
  /** Starts an election at once, without a probe (pre-vote). Used by failure drills. */
  campaign(): void;
  /** Transfers leadership, takes a snapshot, and stops. After `done`, no messages or responses are sent. */
  stop(done: () => void): void;
}
