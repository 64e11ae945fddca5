/**
 * How a service plugs into the replicated log. The service owns the state machine (ports.ts), and gives requests their
 * meaning. The log brings each request to the leader, where the service asks it for one of two things:
 * `requests.propose()` puts a command into a slot, and `requests.confirm()` makes the state up to date for a read.
 *
 * There are two services: the key-value store (@kvd/store-service), and an application's own state machine (@kvd/machine).
 */
import type { Identity, ReplicaId, Slot } from '@kvd/paxos';
import type { ClusterMs, LogRequest } from '@kvd/protocol/base';
import type { PeerCodec, ServiceMessage } from './wire/peer-codec.js';
import type { PendingRequest, ResponseSink } from './requests/pending-request.js';
import type { Divergence } from './state/digest-voting.js';
import type { RefusedSnapshot } from './state/snapshot-receiver.js';
import type { Scheduler } from './requests/scheduler.js';
import type { SnapshotInstaller } from './ports.js';

export interface LogService extends RequestHandler {
  /** Encodes the messages between replicas, including the service's requests and responses. */
  readonly codec: PeerCodec;
  readonly hooks: LogHooks;
  /** Without one, requests are served in the order of their arrival. */
  readonly scheduler?: Scheduler;
}

/** Handles the requests of a service. It is given only requests that it has created, or that its codec has decoded. */
export interface RequestHandler {
  /** A peer has forwarded a request. The service responds to `sink`, or passes the request to `requests.add()`. */
  onForwarded(from: Identity, forward: ForwardedRequest, sink: ResponseSink): void;
  /** Called before each attempt, on any replica. Returns true if the service has dealt with the request itself. */
  intercept?(pending: PendingRequest): boolean;
  /** Called for each attempt that has reached the leader. */
  handleAsLeader(pending: PendingRequest): void;
  /** Follows `requests.confirm()`. Everything acknowledged before the request is at or below `slot`, which is applied. */
  serve(pending: PendingRequest, slot: Slot): void;
  /** The wall-clock time to record in the next batch. */
  batchTimeMs(): number;
  /** False while queued commands must wait. */
  mayPropose?(): boolean;
  /** False if the leader would refuse whatever this replica forwards, so that retrying is pointless. */
  mayForward?(): boolean;
  /** The id under which the request's tenant is forwarded to that peer. Without one, it is forwarded anonymously. */
  forwardedTenantOf?(pending: PendingRequest, to: ReplicaId): string | undefined;
  /** Who has sent the request, for log lines, or ''. */
  senderOf?(pending: PendingRequest): string;
}

export interface ForwardedRequest<Request extends LogRequest = LogRequest> {
  readonly forwardId: number;
  readonly tenant?: string;
  readonly request: Request;
}

/** The points in the log's work at which a service may do its own. All are optional, and are called synchronously. */
export interface LogHooks {
  /** A tick of a leader that knows everything chosen under older ballots. `nowMs` is its cluster time. */
  onLeaderTick?(nowMs: ClusterMs): void;
  /** Every tick, before and after waiting requests are retried or timed out. */
  onTick?(): void;
  afterTick?(): void;

  /** The phases of each pass of the main loop: requests go to the core, slots are applied, and reads are served. */
  afterSubmit?(): void;
  afterApply?(): void;
  afterReads?(): void;

  /** A slot was applied. Its commands have not been answered yet. */
  onApplied?(slot: Slot): void;
  /** A reload or a snapshot has replaced the state. It may be older than before. */
  onStateReplaced?(): void;
  /** The state has failed or diverged, and must not be read until it is replaced. */
  onStateDistrusted?(reason: string): void;
  /** Precedes onStateDistrusted() if the state differs from those of other replicas. */
  onDiverged?(divergence: Divergence): void;
  /** True if something waits for every slot, so that a follower learns and applies each at once. */
  isFollowingLog?(): boolean;
  /** True if the leader should announce each chosen slot at once, although applying it is not urgent. */
  wantsChosenNotice?(): boolean;

  /** The slot through which the log should be truncated as soon as that is safe, regardless of its retention. */
  truncateThrough?(): Slot;
  /** The first slot that the service wants to keep in the log, whatever the state covers. */
  retainFrom?(): Slot;
  /** False while the service would refuse any peer's snapshot. */
  mayFetchSnapshot?(): boolean;
  /** Replaces the state's method, to put conditions on a snapshot. */
  createInstaller?(): SnapshotInstaller;
  onSnapshotRefused?(snapshot: RefusedSnapshot): void;

  /** One of the service's own messages, or a `catch-up-progress`. */
  onPeerMessage?(from: Identity, message: ServiceMessage): void;
  /** Shutdown has begun. Requests that are in progress may still be answered. */
  onStopping?(): void;
}
