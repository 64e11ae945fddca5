/**
 * What a service may ask of the log (`ReplicatedLog.handle`). service.ts has the other direction. The log's components
 * are private, and a service knows only this interface.
 */
import type { Identity, Member, LogGap, ReplicaId, Slot, SlotEntry } from '@kvd/paxos';
import type { ClusterMs, MembersQuery } from '@kvd/protocol';
import type { LogOptions } from './api.js';
import type { RequestSummarizer } from './step.js';
import type { Done } from './ports.js';
import type { OutstandingCounter, PendingRequest, ResponseSink } from './requests/pending-request.js';
import type { Divergence } from './state/digest-voting.js';
import type { ServiceMessage } from './wire/peer-codec.js';

export interface LogHandle {
  readonly identity: Identity;
  readonly options: LogOptions;
  /** Converts a duration to ticks, never less than one. */
  readonly toTicks: (ms: number) => number;
  readonly requests: LogRequests;
  readonly loop: LogLoop;
  readonly leadership: LogLeadership;
  readonly trust: LogTrust;
  readonly serving: LogServing;
  readonly cluster: LogCluster;
  readonly peers: LogPeers;
  readonly slots: LogSlots;
  readonly state: LogState;
}

/** Brings requests to the leader. */
export interface LogRequests {
  /**
   * Takes on a request that the service has admitted. It gets a response, at the latest when it times out. With a
   * `summarizer`, it may be sampled for the console's live trace.
   */
  add(pending: PendingRequest, summarizer?: RequestSummarizer): void;
  /** On the leader: queues a command for a batch. The request is answered with its result. */
  propose(pending: PendingRequest, command: Uint8Array): void;
  /** On the leader: passes the request to serve() once a read round has shown that the state is up to date. (S7) */
  confirm(pending: PendingRequest): void;
  /** Makes the next attempt now. */
  route(pending: PendingRequest): void;
  /** Makes the next attempt on the next tick. */
  postpone(pending: PendingRequest): void;
  /** Ends an attempt that has no result. The request is retried if that is safe, and fails otherwise. */
  retry(pending: PendingRequest, reason: string): void;
  /** Abandons one request of a client, or all of them if `requestId` is absent. */
  dropRequests(sink: ResponseSink, requestId?: number): void;
  /** An argument of the constructor of a PendingRequest. */
  readonly outstanding: OutstandingCounter;
  /** The wall-clock time at the last tick. */
  readonly wallMs: number;
}

/** From the moment that a replica is `stopping`, the service admits no more requests. */
export type LoopPhase = 'running' | 'stopping' | 'stopped';

/** The main loop, which proposes, applies and responds. A service wakes it before an input of its own, and runs it after. */
export interface LogLoop {
  /** Ends idleness, and applies the slots that a follower has deferred. */
  wake(): void;
  /** Runs the loop later in this turn of the event loop, so that the inputs of a turn share a slot or a read round. */
  drainAtEndOfTurn(): void;
  /** Runs the loop now. */
  drain(): void;
  readonly phase: LoopPhase;
}

export interface LogLeadership {
  /** The leader as known to this replica, or 0 if none. */
  readonly leader: ReplicaId;
  readonly isLeading: boolean;
  /** Does this replica lead, and know everything that was chosen under older ballots? */
  readonly isEstablished: boolean;
  /** A number that is different for each leadership. 0 unless this replica leads, and has applied all that it has inherited. */
  readonly term: number;
  /** Is the leadership so new that some replicas may not have connected and reported yet? */
  readonly isNew: boolean;
  /** True if this replica leads, and not because of a leadership transfer. */
  readonly hasWonElection: boolean;
  /** On the leader: transfers leadership to the best successor. Returns false if there is none. `by` says why, for the event. */
  handOver(by: string): boolean;
  /** On the leader: the cluster time that the next batch carries (cluster-clock.ts). */
  clusterMs(): ClusterMs;
}

/** Why a replica serves nothing, or not from its state. */
export interface ServingRefusal {
  readonly code: 'KVD_STATE_DIVERGED' | 'KVD_UNAVAILABLE';
  readonly message: string;
}

/** Whether the state may be used. Every member derives from the table in state/state-trust.ts, and is always current. */
export interface LogTrust {
  /** Why the replica serves no requests, or null if it does. Its state has failed or diverged, or is stuck. */
  readonly refusal: ServingRefusal | null;
  /** False until the other replicas have confirmed this one's state (S12). Until then, it serves only stale reads. */
  readonly isConfirmed: boolean;
  /** True if the state is confirmed, and there is no refusal. */
  readonly mayServe: boolean;
  /** True while this replica's log or state is known to differ from another's. */
  readonly isDisputed: boolean;
  /** The divergence that a peer's snapshot has yet to repair, or null if there is none. */
  readonly divergence: Divergence | null;
  /** True if the digests show that this replica has the cluster's log, whatever the service's own comparison finds. */
  readonly isLogConfirmed: boolean;
  /** True if the state is confirmed and not disputed, so that an archive or a peer may take its records. */
  readonly mayShareLog: boolean;
  /** True if the state comes from a peer's snapshot, and no majority has agreed on it since. */
  readonly isCopy: boolean;
}

/** Whether this replica has a state to read, and how far that lags. */
export interface LogServing {
  /** Why this replica's own state cannot be read now, or null if it can. It includes `LogTrust.refusal`. */
  readonly readRefusal: ServingRefusal | null;
  /** True if the state lags so far that clients should use another replica. */
  readonly isFarBehind: boolean;
  /** True if the log is truncated beyond the state, which therefore needs a peer's snapshot. */
  readonly isStateBehindLog: boolean;
  /** Which damaged command keeps the state behind, and what the operator can do, or ''. */
  readonly whyReplayWaits: string;
}

/** The members, and the cluster version (PROTOCOL.md, "Cluster versions"). */
export interface LogCluster {
  /** The members of the latest configuration that this replica knows. Empty until it knows one. */
  readonly members: readonly Member[];
  /** The cluster version that applies to proposals in the next slot. It never decreases. */
  readonly version: number;
  /** True if this replica cannot reach a quorum without a slow network link. */
  readonly isQuorumDistant: boolean;
  /** On the leader: lists or changes the members, and responds to the request. */
  handleMembersRequest(pending: PendingRequest, query: MembersQuery): void;
}

/** A replica that connects again gets a new object. */
export interface ConnectedPeer {
  readonly identity: Identity;
  /** The highest cluster version that the peer supports. */
  readonly supportedVersion: number;
  /** True if the peer keeps the cluster version from rising until an operator allows it. */
  readonly holdsUpgrade: boolean;
}

export interface PeerReport {
  /** The slot through which the replica has every chosen value on disk. */
  readonly durableThrough: Slot;
  readonly witness: boolean;
}

/** The connected replicas, which need not be members. Several processes may have the same id for a while. */
export interface LogPeers {
  readonly all: readonly ConnectedPeer[];
  /** The highest cluster version that every process with this id supports, or null if none is connected. */
  versionOf(id: ReplicaId): number | null;
  /** On the leader: the replica's latest report, or null if it is not connected, or does not report. */
  reportOf(replica: Identity): PeerReport | null;
  /** Sends one of the service's own messages, which may be lost. Returns false if it was definitely not sent. */
  send<Own extends ServiceMessage>(to: ReplicaId, message: Own): boolean;
}

/** The slots of the log, for a service that reads them itself. */
export interface LogSlots {
  /** This replica knows every slot through this one to be chosen. */
  readonly chosenThrough: Slot;
  /** The same, as recorded on disk. */
  readonly durableChosenThrough: Slot;
  /** The last slot for which this replica has a value, chosen or not. */
  readonly acceptedThrough: Slot;
  /** On the leader: tells all followers its `chosenThrough` now, and not with the next heartbeat. */
  announceChosenThrough(): void;
  /** Has `chosenThrough` recorded on disk soon. */
  persistChosenThrough(): void;
  /** True while the log cannot be written. */
  readonly hasFailed: boolean;
  /** See LogStore.read(). A damaged slot is first repaired, if a connected peer has a copy. */
  read(fromSlot: Slot, throughSlot: Slot, bytesMax: number, done: Done<SlotEntry[]>): void;
  /** True while a damaged slot waits for a peer's copy. */
  awaitsRepair(slot: Slot): boolean;
  /** The last slot that is known to be damaged and has not been repaired, or 0. */
  readonly damagedThrough: Slot;
  /** The last slot of the hole that has this slot, or null if it is in none. A hole is a gap, or damage of which no member has a copy. */
  holeThrough(slot: Slot): Slot | null;
  readonly gaps: readonly LogGap[];
  /** Has the whole log checked for damage soon. */
  scrubSoon(): void;

  // Truncation, which a service influences with retainFrom() and truncateThrough()

  /** The log on disk has no slot through this one. */
  readonly deletedThrough: Slot;
  /** The same, once the current write has completed. */
  readonly deletingThrough: Slot;
  /** In a cluster with a witness, nothing above this slot is truncated (W1). Otherwise Infinity. */
  readonly witnessBound: Slot;
  /** The first slot that the receiver of our snapshot needs, or Infinity if no snapshot is being sent. */
  readonly snapshotReceiverNeedsFrom: Slot;
  /**
   * On the leader: proposes the no-ops that must follow `slot` before it can be truncated, because every log keeps its
   * last alpha slots (S9). It leaves half of the pipeline to clients, so the service repeats the call whenever it resumes its work.
   */
  proposeNoopsAfter(slot: Slot): void;
}

/** How the log drives the service's state machine. */
export interface LogState {
  /** True once the state after this slot has been compared with those of the other replicas (S12). */
  hasCompared(slot: Slot): boolean;
  /**
   * For a service that compares more than the digests: the replicas differ at this `StateMachine.index`, and no majority has
   * decided. Nothing is served until it is called with null.
   */
  onContested(index: number | null): void;
  /** The same, once the majority has overruled this replica, or if there can be no majority (`isSplit`). */
  onDiverged(index: number, isSplit: boolean): void;
  /** True while a peer's snapshot is arriving. */
  readonly isReceivingSnapshot: boolean;
  /** True if the state includes every write that was acknowledged more than `maxStalenessMs` ago. */
  isFreshWithin(maxStalenessMs: number): boolean;
  /** Reports that the service could not read the state. The log then repairs it. */
  onReadFailure(error: Error): void;
  readonly isTakingSnapshot: boolean;
  /** Applies no further slot, for good. The state machine may call this from inside any of its methods. */
  stopApplying(): void;
}
