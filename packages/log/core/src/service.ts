/**
 * How a service plugs into the replicated log. The service owns the state machine (ports.ts), and gives requests their
 * meaning. The log brings each request to the leader, where the service asks it for one of two things:
 * `requests.propose()` puts a command into a slot, and `requests.confirm()` makes the state up to date for a read
 * (handle.ts).
 *
 * There are two services: the key-value store (@kvd/store-service), and an application's own state machine (@kvd/machine).
 */
import type { ChosenEntry, Identity, ReplicaId, Slot } from '@kvd/paxos';
import type { ClusterMs, LogRequest } from '@kvd/protocol/base';
import type { PeerCodec, ServiceMessage } from './wire/peer-codec.js';
import type { PendingRequest, ResponseSink } from './requests/pending-request.js';
import type { Divergence } from './state/digest-voting.js';
import type { RefusedSnapshot } from './state/snapshot-receiver.js';
import type { Scheduler } from './requests/scheduler.js';
import type { SnapshotInstaller } from './ports.js';

/** A service is given only requests that it has created, or that its codec has decoded. Every call is synchronous. */
export interface LogService {
  // Every service has these.

  /** Encodes the messages between replicas, including the service's requests and responses. */
  readonly codec: PeerCodec;
  /** A peer has forwarded a request. The service responds to `sink`, or passes the request to `requests.add()`. */
  onForwarded(from: Identity, forward: ForwardedRequest, sink: ResponseSink): void;
  /** Called for each attempt that has reached the leader. */
  handleAsLeader(pending: PendingRequest): void;
  /** Follows `requests.confirm()`. Everything acknowledged before the request is at or below `slot`, which is applied. */
  serve(pending: PendingRequest, slot: Slot): void;
  /** The wall-clock time to record in the next batch. */
  batchTimeMs(): number;
  readonly hints: OperatorHints;

  // The rest is optional.

  readonly admission?: AdmissionControl;
  /** Without one, requests are served in the order of their arrival. */
  readonly scheduler?: Scheduler;
  readonly senders?: RequestSenders;
  readonly loopHooks?: LoopHooks;
  readonly stateHooks?: StateHooks;
  readonly urgency?: SlotUrgency;
  readonly retention?: RetentionPolicy;
  readonly snapshots?: SnapshotPolicy;
  /** One of the service's own messages, or a `catch-up-progress`. */
  onPeerMessage?(from: Identity, message: ServiceMessage): void;
}

export interface ForwardedRequest<Request extends LogRequest = LogRequest> {
  readonly forwardId: number;
  /** See RequestSenders.idOf(). */
  readonly senderId?: string;
  readonly request: Request;
}

/** How the service's users administer a cluster, as phrases for the log's messages. */
export interface OperatorHints {
  /** How to make this replica a member, such as "call addMember(4) at a member". */
  readonly howToAdd: string;
  /** How to start a replica that is to be added. */
  howToStart(replicaId: ReplicaId): string;
  /** What readmits a replica if the option `readmit` is 'manual'. */
  readonly readmitCommand: string;
  /** The option that gives a replica its site. */
  readonly siteOption: string;
  /** True if an operator can force a change of members that endangers the quorum. */
  readonly mayForce: boolean;
}

/** Holds requests back, or keeps them from the leader. */
export interface AdmissionControl {
  /** Called before each attempt, on any replica. Returns true if the service has dealt with the request itself. */
  intercept?(pending: PendingRequest): boolean;
  /** False while queued commands must wait. */
  mayPropose?(): boolean;
  /** False if the leader would refuse whatever this replica forwards, so that retrying is pointless. */
  mayForward?(): boolean;
}

/** For a service that authenticates its clients. */
export interface RequestSenders {
  /** An id of the sender that is forwarded to that peer with the request, or undefined to forward it anonymously. */
  idOf(pending: PendingRequest, to: ReplicaId): string | undefined;
  /** Who has sent the request, for log lines, or ''. */
  nameOf(pending: PendingRequest): string;
}

/** The points in the log's work at which a service may do its own. */
export interface LoopHooks {
  /** A tick of a leader that knows everything chosen under older ballots. `nowMs` is its cluster time. */
  onLeaderTick?(nowMs: ClusterMs): void;
  /** Every tick, before and after waiting requests are retried or timed out. */
  onTick?(): void;
  afterTick?(): void;
  /** The phases of each pass of the main loop: requests go to the core, slots are applied, and reads are served. */
  afterSubmit?(): void;
  afterApply?(): void;
  afterReads?(): void;
  /** Shutdown has begun. Requests that are in progress may still be answered. */
  onStopping?(): void;
}

/** What happens to the state machine. */
export interface StateHooks {
  /** A slot was applied. Its commands have not been answered yet. */
  onApplied?(entry: ChosenEntry): void;
  /** A reload or a snapshot has replaced the state. It may be older than before. */
  onReplaced?(): void;
  /** The state has failed or diverged, and must not be read until it is replaced. */
  onDistrusted?(reason: string): void;
  /** Precedes onDistrusted() if the state differs from those of other replicas. */
  onDiverged?(divergence: Divergence): void;
}

/** How soon a follower needs the chosen slots. By default, it learns and applies several together. */
export interface SlotUrgency {
  /** True if something waits for every slot, so that a follower learns and applies each at once. */
  isFollowingLog(): boolean;
  /** True if the leader should announce each chosen slot at once, although applying it is not urgent. */
  wantsChosenNotice?(): boolean;
}

/** Keeps slots for longer than the log would, or has them deleted sooner. */
export interface RetentionPolicy {
  /** The first slot that the service wants to keep in the log, whatever the state covers. */
  retainFrom?(): Slot;
  /** The slot through which the log should be truncated as soon as that is safe, regardless of its retention. */
  truncateThrough?(): Slot;
}

/** Looks after the service's own snapshots, and puts conditions on those of peers. */
export interface SnapshotPolicy {
  /** The log needs a snapshot of the current state, sooner than the service would take one. */
  onWanted?(): void;
  /** One step of a scrub, which verifies about a megabyte of the service's files. The step after the last begins anew. */
  scrub?(done: (isFinished: boolean) => void): void;
  /** False while the service would refuse any peer's snapshot. */
  mayFetch?(): boolean;
  /** Replaces the method of the state machine. */
  createInstaller?(): SnapshotInstaller;
  onRefused?(snapshot: RefusedSnapshot): void;
}
