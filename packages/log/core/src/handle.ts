/**
 * What a service may ask of the log (`ReplicatedLog.handle`). service.ts has the other direction. The log's components
 * are private, and a service knows only this interface.
 */
import type { Ballot, Configuration, Identity, SlotEntry, Member, ReplicaId, Slot } from '@kvd/paxos';
import type { Capability, ClusterMs, ErrorCode, MembersQuery } from '@kvd/protocol/base';
import type { LogOptions } from './api.js';
import type { RequestSummarizer } from './live-trace/step.js';
import type { Done, Trace } from './ports.js';
import type {
  OutstandingCounter,
  PendingRequest,
  RequestTime,
  ResponseSink,
} from './requests/pending-request.js';
import type { ServingRefusal } from './serving-status.js';
import type { ServiceMessage } from './wire/peer-codec.js';

export interface LogHandle {
  // Every service needs these.

  readonly identity: Identity;
  readonly options: LogOptions;
  readonly requests: LogRequests;
  readonly loop: LogLoop;
  readonly leadership: LogLeadership;
  readonly serving: LogServing;
  /** Converts a duration to ticks, never less than one. */
  readonly toTicks: (ms: number) => number;

  // The rest serves particular features.

  readonly cluster: LogCluster;
  readonly peers: LogPeers;
  readonly slots: LogSlots;
  readonly retention: LogRetention;
  readonly state: LogState;
  readonly clusterTime: LogClusterTime;
  readonly tracer: Trace;
  readonly steps: LogSteps;
}

/** Brings requests to the leader. Its times are those of the last tick. */
export interface LogRequests extends RequestTime {
  /** Takes on a request that the service has admitted. It gets a response, at the latest when it times out. */
  add(pending: PendingRequest): void;
  /** On the leader: queues a command for a batch. The request is answered with its result. */
  propose(pending: PendingRequest, command: Uint8Array): void;
  /** On the leader: passes the request to serve() once a read round has shown that the state is up to date. (S7) */
  confirm(pending: PendingRequest): void;
  /** This and the next are arguments of the constructor of a PendingRequest. */
  readonly outstanding: OutstandingCounter;
  readonly arrivalWallMs: number;

  // For a service that holds requests back

  /** Makes the next attempt now. */
  route(pending: PendingRequest): void;
  /** Makes the next attempt on the next tick. */
  postpone(pending: PendingRequest): void;
  /** Ends an attempt that has no result. The request is retried if that is safe, and fails otherwise. */
  retry(pending: PendingRequest, reason: string): void;
  retryAll(requests: readonly PendingRequest[], reason: string): void;
  /** True on the ticks on which timeouts are checked. */
  readonly isSweepTick: boolean;

  // Cancellation

  /** Abandons one request of a client, or all of them if `requestId` is absent. */
  dropRequests(sink: ResponseSink, requestId?: number): void;
  failAll(code: ErrorCode, message: string): void;
  /** True if requests wait for the next run of the main loop. */
  readonly hasWork: boolean;
}

/** The main loop, which proposes, applies and responds. A service wakes it before an input of its own, and runs it after. */
export interface LogLoop {
  /** Ends idleness, and applies the slots that a follower has deferred. */
  wake(): void;
  /** Runs the loop later in this turn of the event loop, so that the inputs of a turn share a slot or a read round. */
  drainAtEndOfTurn(): void;
  /** Runs the loop now. */
  drain(): void;
  /** Like wake(), but the replica may stay idle. */
  applyDeferredSlots(): void;
  /** Calls `task` after all inputs that arrived together have been delivered. */
  endOfTurn(task: () => void): void;
  /** True from the moment that shutdown begins. The service admits no more requests then. */
  readonly isStopping: boolean;
  readonly isStopped: boolean;
}

export interface LogLeadership {
  /** The leader as known to this replica, or 0 if none. */
  readonly leader: ReplicaId;
  readonly isLeading: boolean;
  /** Does this replica lead, and know everything that was chosen under older ballots? */
  readonly isEstablished: boolean;
  /** Null unless this replica leads. Each leadership has a ballot of its own. */
  readonly leadingBallot: Ballot | null;
  /** On the leader: the last slot that was chosen, reported in phase 1, or proposed. */
  readonly claimedThrough: Slot;
}

/** What this replica may serve from its state. */
export interface LogServing {
  /** Why the replica serves no requests, or null if it does. */
  readonly refusal: ServingRefusal | null;
  /** Why this replica's own state cannot be read now, or null if it can. */
  readonly readRefusal: ServingRefusal | null;
  /** False until the other replicas have confirmed this one's history (S12). Until then, it serves only stale reads. */
  readonly isConfirmed: boolean;
  /** True if the state lags so far that clients should use another replica. */
  readonly isFarBehind: boolean;
  /** True if the log is truncated beyond the state, which therefore needs a peer's snapshot. */
  readonly isStateBehindLog: boolean;
}

/** The members, and the cluster version (PROTOCOL.md, "Cluster versions"). */
export interface LogCluster {
  /** The latest configuration that this replica knows, if any. */
  readonly configuration: Configuration | undefined;
  /** The members of that configuration. */
  readonly members: readonly Member[];
  /** False until this replica knows the cluster's first configuration, or a later one. */
  readonly isBootstrapped: boolean;
  /** The cluster version that applies to proposals in the next slot. It never decreases. */
  readonly version: number;
  /** The highest cluster version that the member supports, or null if it is not connected. */
  supportedVersionOf(member: Member): number | null;
  /** True if the member is connected, and keeps the cluster version from rising until an operator allows it. */
  holdsUpgrade(member: Member): boolean;
  /** True if this replica cannot reach a quorum without a slow network link. */
  readonly isQuorumDistant: boolean;
  /** On the leader: lists or changes the members, and responds to the request. */
  handleMembersRequest(pending: PendingRequest, query: MembersQuery): void;
}

export interface ConnectedPeer {
  readonly identity: Identity;
  /** The highest cluster version that the peer supports. */
  readonly supportedVersion: number;
}

/** The connected replicas, which need not be members. */
export interface LogPeers {
  readonly all: readonly ConnectedPeer[];
  /** Several processes may have the same id for a while. */
  withId(id: ReplicaId): readonly ConnectedPeer[];
  /** True if the replica is connected, and every process with its id supports the capability. */
  supports(id: ReplicaId, capability: Capability): boolean;
  /** Whether the peer supports notices of chosen slots. If it is not connected, the cluster version decides. */
  supportsNotices(id: ReplicaId): boolean;
  /** Sends one of the service's own messages, which may be lost. Returns false if it was definitely not sent. */
  send<Own extends ServiceMessage>(to: ReplicaId, message: Own): boolean;
  /** See LogApi.sendToHost(). */
  sendToHost(to: ReplicaId, topic: string, body: Uint8Array): boolean;
  readonly reports: PeerReports;
}

/** On the leader: what the peers have reported. */
export interface PeerReports {
  /** Is the leadership so new that some replicas may not have connected and reported yet? */
  readonly isNewLeader: boolean;
  /** Is the replica connected, and does it report? */
  isReachable(peer: Identity): boolean;
  /** The slot through which the replica has every chosen value on disk, or null if it has not reported. */
  durableThrough(peer: Identity): Slot | null;
  /** Null if the replica has not reported. */
  isWitness(peer: Identity): boolean | null;
}

/** The slots of the log, for a service that reads them itself. */
export interface LogSlots {
  /** This replica knows every slot through this one to be chosen. */
  readonly chosenThrough: Slot;
  /** The same, as recorded on disk. */
  readonly durableChosenThrough: Slot;
  /** Has `chosenThrough` recorded on disk soon. */
  persistChosenThrough(): void;
  /** True while the log cannot be written. */
  readonly hasFailed: boolean;
  /** See LogStore.read(). A damaged slot is first repaired, if a connected peer has a copy. */
  read(fromSlot: Slot, throughSlot: Slot, bytesMax: number, done: Done<SlotEntry[]>): void;
  /** True while a damaged slot waits for a peer's copy, or for its truncation if there is none. */
  awaitsRepair(slot: Slot): boolean;
  /** Has the whole log checked for damage soon. */
  scrubSoon(): void;
}

/** How far the log is truncated, and what holds truncation back. RetentionPolicy (service.ts) influences it. */
export interface LogRetention {
  /** The log on disk is truncated through this slot. */
  readonly truncatedThrough: Slot;
  /** The same, once the current write has completed. */
  readonly truncatingThrough: Slot;
  /** In a cluster with a witness, nothing above this slot is truncated (W1). Otherwise Infinity. */
  readonly witnessBound: Slot;
  /** The first slot that the receiver of our snapshot needs, or Infinity if no snapshot is being sent. */
  readonly snapshotReceiverNeedsFrom: Slot;
  /**
   * On the leader: proposes the no-ops that must follow `slot` before it can be truncated, because every log keeps its
   * last alpha slots (S9). It leaves half of the pipeline to clients, so the service repeats the call after every input.
   */
  proposeNoopsAfter(slot: Slot): void;
}

/** How the log drives the service's state machine. */
export interface LogState {
  /** False after the state has failed or diverged, until it is repaired. */
  readonly isTrusted: boolean;
  /** Why the state is not trusted, or '' if it is. */
  readonly distrustReason: string;
  /** How often this process has found its state to differ from those of other replicas. */
  readonly divergences: number;
  /** True once the state after this slot has been compared with those of the other replicas (S12). */
  hasCompared(slot: Slot): boolean;
  /** True while a peer's snapshot is arriving. */
  readonly isReceivingSnapshot: boolean;
  /** True if the state includes every write that was acknowledged more than `maxStalenessMs` ago. */
  isFreshWithin(maxStalenessMs: number): boolean;
  /** Reports that the service could not read the state. The log then repairs it. */
  onReadFailure(error: Error): void;
  /** Takes a snapshot without waiting for the timer. */
  takeSnapshot(): void;
  readonly isTakingSnapshot: boolean;
  /** Applies no further slot, for good. The state machine may call this from inside any of its methods. */
  stopApplying(): void;
}

/** On the leader: cluster time (cluster-clock.ts). `stateMs` is the `clusterMs` of the state machine. */
export interface LogClusterTime {
  /** The time that the next batch carries. */
  read(stateMs: ClusterMs): ClusterMs;
  /** Must precede read() if this leadership may not have had a tick yet. */
  startLeadership(ballot: Ballot, stateMs: ClusterMs): void;
}

/** The console's live trace. It never influences behavior. */
export interface LogSteps {
  /** True while there is an observer. */
  readonly isRecording: boolean;
  /** A clock with a finer resolution than ticks, or 0 if the host records nothing. */
  nowMs(): number;
  /** Starts tracing a request that has just arrived, if it is sampled. Called only while isRecording. */
  onRequest(pending: PendingRequest, summarizer: RequestSummarizer): void;
  /** True if this replica leads, and not because of a leadership transfer. */
  readonly hasWonElection: boolean;
}
