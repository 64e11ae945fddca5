/** What the owner of a replica (kvd or the simulator) gives it, and what it sees of it. */
import type {
  ClusterId,
  MemberRole,
  NodeOptions,
  PaxosNode,
  RecoveredLog,
  ReplicaId,
  Slot,
} from '@kvd/paxos';
import type {
  Need,
  NextTime,
  Refusal,
  Request,
  Response,
  Revision,
  TokenId,
  WatchMessage,
  WatchRequest,
} from '@kvd/protocol';
import type { HistoryBounds, HistoryKept } from './leadership/retention.js';
import type { LogStore, Random, Recorder, StateMachine, Trace, Transport } from './ports.js';
import type { ApplyFailure } from './state/apply-failure.js';

/** The roles of a replica that can be killed and rebuilt on their own (chaos). */
export type PaxosRole = 'acceptor' | 'learner' | 'proposer';

/**
 * Takes the answers to requests. There is one for each client connection, HTTP server or test. It is called
 * at most once for each requestId.
 */
export interface ReplySink {
  /** The token that its requests come with; absent: none. */
  readonly token?: TokenId;
  /** The replica that passed the requests on to us; absent: they came from a client. */
  readonly from?: ReplicaId;
  reply(requestId: number, response: Response): void;
}

/** Takes the messages of watches. There is one for each client connection or HTTP stream. */
export interface WatchSink {
  /** See ReplySink.token. */
  readonly token?: TokenId;
  /** Bytes that wait to be sent to this client, of watches and everything else. */
  readonly bufferedBytes: number;
  /** True if its watches are not to end when this replica hears no leader for long. */
  readonly staysWithoutLeader?: boolean;
  tell(watchId: number, message: WatchMessage): void;
}

export interface FoundingReplica {
  readonly id: ReplicaId;
  /** The replica's address as it was given at this start. */
  readonly address: string;
  /** Absent: a voter. */
  readonly role?: 'voter' | 'witness';
}

export interface ReplicaOptions {
  /** The founding members, sorted by id; null: this replica joins a cluster that others founded. */
  readonly founding: readonly FoundingReplica[] | null;
  /** Where replicas are today, as this start was told. They may know a configuration that this one lacks. */
  readonly contacts?: readonly { readonly id: ReplicaId; readonly address: string }[];
  /** Addresses where any member may be found. */
  readonly elsewhere?: readonly string[];
  /** A leader that is much slower than the others for this long hands over; 0: it never does. */
  readonly slowLeaderMs?: number;
  /**
   * Addresses that only this replica uses, such as those of a proxy or a tunnel. They count instead of those in
   * the log.
   */
  readonly dial?: readonly { readonly id: ReplicaId; readonly address: string }[];
  /** Used at the founding only; 0: a majority. */
  readonly acceptQuorum?: number;
  /** May a leader admit a member again by itself after it lost its disk? */
  readonly readmit?: 'auto' | 'manual';
  /** True if the directory keeps no state. Then this replica can only be a witness. */
  readonly witness?: boolean;
  /** The cluster's id if this replica founds it. */
  readonly newClusterId: ClusterId;
  /** False after a directory was set aside. Such a replica takes no part in a founding. */
  readonly mayFound: boolean;
  /** HOST:PORT where peers reach this replica. */
  readonly address: string;
  /** Used at the founding only. */
  readonly alpha: number;
  readonly tickMs: number;
  readonly electionTimeoutMs: number;
  readonly heartbeatMs: number;
  readonly inFlightSlots: number;
  readonly batchBytes: number;
  readonly batchCommands: number;
  /** How many applied slots stay in the log for replicas that lag. */
  readonly snapshotSlots: number;
  /** How much history is kept while nobody has set anything else; absent: a week, within half a GiB. */
  readonly history?: HistoryBounds;
  /** Entries in one page of a promise; absent: 1,024. */
  readonly promiseEntries?: number;
  /**
   * The level of the log that this replica understands; absent: LEVEL. The simulator plays older versions
   * with it.
   */
  readonly level?: number;
  /**
   * States are compared at slots that are multiples of this. All replicas need the same value. Absent:
   * DIGEST_SLOTS.
   */
  readonly digestSlots?: number;
  /** Changes of the state are flushed at this age. Absent: FLUSH_MS. */
  readonly flushMs?: number;
}

export interface ReplicaPorts {
  readonly log: LogStore;
  readonly state: StateMachine;
  readonly transport: Transport;
  readonly trace: Trace;
  /** Absent: this replica's work is never watched. */
  readonly recorder?: Recorder;
  readonly random: Random;
  /** Reads lines of cron, for schedules of jobs. Absent: these add none. */
  readonly nextTime?: NextTime;
  /**
   * Calls `task` after everything that arrived together has been handed over. So requests of one turn share a
   * slot or a read round, and the first one does not get its own.
   */
  readonly endOfTurn: (task: () => void) => void;
  readonly listeners?: ReplicaListeners;
  /**
   * Makes the core; absent: a PaxosNode. A simulator makes one that breaks a rule, to check that this is
   * noticed.
   */
  readonly core?: (options: NodeOptions, log: RecoveredLog) => PaxosNode;
}

/** What a replica knows about itself, for GET /v1/status. */
export interface ReplicaStatus {
  readonly id: ReplicaId;
  readonly address: string;
  /** `learner` is also a replica that lost its disk. `founding`: slot 1 is not chosen yet. */
  readonly role: 'leader' | 'follower' | 'candidate' | 'learner' | 'witness' | 'founding' | 'stopped';
  /** Why the replica is not an ordinary voter; empty if it is. */
  readonly reason: string;
  readonly clusterId: ClusterId;
  /** The leader that the replica knows; 0: none. */
  readonly leader: ReplicaId;
  /** The highest ballot promised, as `counter.replica`. */
  readonly ballot: string;
  readonly chosenThrough: Slot;
  readonly appliedThrough: Slot;
  readonly cutThrough: Slot;
  readonly revision: Revision;
  /** The running hash of the state at appliedThrough. */
  readonly stateHash: string;
  readonly incarnation: string;
  /** Can this replica answer linearizable requests, itself or through the leader? */
  readonly ready: boolean;
  /** Why the others should not count on this replica yet, although it answers. Absent: they may. */
  readonly catchingUp?: string;
  /** Present while the replica is stuck: applying this slot has failed at least twice, and not because of the disk. */
  readonly applyFailure?: ApplyFailure;
  readonly down: readonly PaxosRole[];
  /** Are rights on, as far as this replica knows? A witness never does. */
  readonly needsToken: boolean;
  readonly pendingRequests: number;
  /** Absent: no token has asked this replica in the last seconds. */
  readonly busiest?: readonly TokenUse[];
  readonly watches: number;
  /** The history through this revision is compacted. Reads below it are refused. */
  readonly compactRevision: Revision;
  readonly history?: HistoryKept;
  /** Absent: the replica does not copy the state of another one. */
  readonly copying?: { readonly from: ReplicaId; readonly bytes: number; readonly ms: number };
  /** The slot of the latest configuration that the replica knows; 0: it knows none. */
  readonly configurationSlot: Slot;
  /** The level of the log that every member understands (PROTOCOL.md, "Levels"). */
  readonly level: number;
  /** The level that this replica understands. */
  readonly ownLevel: number;
  readonly members: readonly {
    readonly id: ReplicaId;
    readonly address: string;
    readonly role: MemberRole;
    readonly incarnation: string;
    /**
     * Is there a connection to the incarnation that the configuration names? Always true for the replica
     * itself.
     */
    readonly connected: boolean;
    readonly chosenThrough: Slot;
    /** The level that the member understands; null: there is no connection to it. */
    readonly level: number | null;
  }[];
}

/** Events that the owner is told. Each function is called synchronously and must not throw. */
export interface ReplicaListeners {
  /** The leader, the members or the readiness changed. */
  readonly onChange?: () => void;
  /** Called when the cluster's id becomes known. The owner writes it down with the directory's identity. */
  readonly onCluster?: (clusterId: ClusterId) => void;
  /** The log or the state failed, or the directory was rolled back. */
  readonly onFailure?: (failure: ReplicaFailure) => void;
  /** The state begins to be flushed, or read anew. Returns what is called at the end of that. */
  readonly onStateWork?: (work: 'flush' | 'reload') => (error: Error | null) => void;
  /** A state that was damaged or had diverged, for this reason, was replaced by that of a peer. */
  readonly onStateRebuilt?: (reason: string) => void;
  /** Called when the owner of a peer sent this with tellOwner(). `body` is a view on the received frame. */
  readonly onOwnerMessage?: (from: ReplicaId, topic: string, body: Uint8Array) => void;
}

export type ReplicaFailure =
  /** A write of the log failed. When the owner expects it to work again, it calls recoverLog(). */
  | { readonly kind: 'log'; readonly error: Error }
  /** The state could not be read or written. The replica goes on voting, and mends the state by itself. */
  | { readonly kind: 'state'; readonly error: Error }
  /** A peer has heard of a newer write than this directory holds, so the directory counts as lost. (S5) */
  | { readonly kind: 'rolled-back' }
  /** The configuration of `slot` is without this replica, and nobody needs it any more. It has to stop. */
  | { readonly kind: 'removed'; readonly slot: Slot };

/** What the owner of a replica calls. Every call is synchronous; what takes time completes through ports. */
export interface ReplicaApi {
  /** Begins the replica's work. Called once, when the owner holds the replica, and before any input. */
  start(): void;
  /**
   * Called every tickMs, or twice every other time while isQuiet. `wallMs` is the wall-clock time. `agreedMs` is the one
   * for the log: people read it, and jobs begin by it. Default: the same.
   */
  tick(wallMs: number, agreedMs?: number): void;
  /** Has there been nothing but heartbeats and reports for a while? Then nothing urgent waits for a tick. */
  readonly isQuiet: boolean;
  request(sink: ReplySink, requestId: number, request: Request): void;
  /** Called when the sink is gone. Its requests are forgotten; with `requestId`, only that one. */
  forgetSink(sink: ReplySink, requestId?: number): void;
  /**
   * Opens a watch under an id that the client chose and does not use on this sink. The first message is
   * `created` or `ended`.
   */
  watch(sink: WatchSink, watchId: number, request: WatchRequest): void;
  /** Ends a watch without a message. */
  unwatch(sink: WatchSink, watchId: number): void;
  /** Called when the sink is gone. Its watches end. */
  forgetWatches(sink: WatchSink): void;
  /** The revision up to which the sink was told everything; null: one of its watches is behind. */
  watchedThrough(sink: WatchSink): Revision | null;
  /** Why the token may not do something with these needs, as far as this replica knows; null: it may. */
  refusalOf(needs: readonly Need[], token: TokenId): Refusal | null;
  /**
   * Counts a question that the owner answers by itself against the rate of the token. Returns why it has to wait;
   * null: it may be answered.
   */
  takeTurn(token: TokenId): string | null;
  status(): ReplicaStatus;
  /**
   * Sends a message to the owner of a peer. The protocol does not depend on it, and it may be lost. Returns false
   * if it did not leave, for instance because the peer's release does not take such messages.
   */
  tellOwner(to: ReplicaId, topic: string, body: Uint8Array): boolean;
  /**
   * How long a synced write takes at present, in ms, stalls of the process included. The owner measures it.
   */
  slowMs: number;
  /**
   * The owner sets it while the disk has no room for another vote, though no write may have failed yet. Then plans
   * for the members do not count on this replica.
   */
  isDiskFull: boolean;
  /**
   * The owner sets it where others copy the log, as archives do: the slot that the last of them wants next; Infinity:
   * there is none. The log is cut later then.
   */
  logReadFrom: () => Slot;
  /**
   * Chaos: drops what the role holds in memory. The role hears nothing until restoreRole rebuilds it from
   * disk.
   */
  killRole(role: PaxosRole): void;
  restoreRole(role: PaxosRole): void;
  /** Opens and verifies the log again after it failed, and rebuilds all roles from it. */
  recoverLog(done: (error: Error | null) => void): void;
  /** Campaigns at once, without a probe (drills). */
  campaign(): void;
  /** Hands over leadership, flushes, and stops. After `done`, nothing is sent or answered. */
  stop(done: () => void): void;
}

/** What a token asked of a replica in the last seconds. */
export interface TokenUse {
  readonly token: string;
  readonly requestsPerSecond: number;
  /** Of its commands. */
  readonly bytesPerSecond: number;
  /** Did its requests have to wait, so that those of others could pass? */
  readonly heldBack: boolean;
}
