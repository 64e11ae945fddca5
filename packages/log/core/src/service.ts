/**
 * How a service plugs into the replicated log. The service owns the state machine (ports.ts), and gives requests their
 * meaning. The log brings each request to the leader, where the service asks it for one of two things:
 * `requests.propose()` puts a command into a slot, and `requests.confirm()` makes the state up to date for a read
 * (handle.ts).
 *
 * There are two services: the key-value store (@kvd/store-service), and an application's own state machine (@kvd/machine).
 */
import type { ChosenEntry, Identity, ReplicaId, Slot } from '@kvd/paxos';
import type { LogRequest } from '@kvd/protocol';
import type { PeerCodec, ServiceMessage } from './wire/peer-codec.js';
import type { PendingRequest, ResponseSink } from './requests/pending-request.js';
import type { Divergence } from './state/digest-voting.js';
import type { RefusedSnapshot } from './state/snapshot-receiver.js';
import type { Scheduler } from './requests/scheduler.js';
import type { SnapshotInstaller } from './ports.js';

/** A service is given only requests that it has created, or that its codec has decoded. Every call is synchronous. */
export interface LogService {
  /** Encodes the messages between replicas, including the service's requests and responses. */
  readonly codec: PeerCodec;
  readonly hints: OperatorHints;
  /** One of the service's own messages, or a `catch-up-progress`. */
  onPeerMessage(from: Identity, message: ServiceMessage): void;

  // The path of a request

  /** A peer has forwarded a request. The service responds to `sink`, or passes the request to `requests.add()`. */
  onForwarded(from: Identity, forward: ForwardedRequest, sink: ResponseSink): void;
  /** Called for each attempt that has reached the leader. */
  handleAsLeader(pending: PendingRequest): void;
  /** Follows `requests.confirm()`. Everything acknowledged before the request is at or below `slot`, which is applied. */
  serve(pending: PendingRequest, slot: Slot): void;
  /** The wall-clock time to record in the next batch, or null while commands must wait for the clock to be checked. */
  batchTimeMs(): number | null;

  // The service's part in the main loop (loop.ts)

  /** Called on every tick, before waiting requests are retried or timed out. */
  onTick(wallMs: number): void;
  /** Tells observers what the applied slots have changed. Called before reads are served, whenever resumeQueuedWork() is. */
  publishChanges?(): void;
  /**
   * Passes the commands and reads that the service has queued to the log, and continues whatever has waited for a slot or
   * a response. Called at the end of a pass, unless only replication has moved on (loop.ts). If it gives the log work, another pass follows at once.
   */
  resumeQueuedWork(): void;
  /** True while queued work waits for something that changes outside the main loop. Every pass then resumes it. */
  needsEveryPass?(): boolean;
  slotUrgency(): SlotUrgency;
  /** Why the service cannot serve yet although the log could, or ''. */
  whyNotReady?(): string;

  // What happens to the state machine

  /** A slot was applied. Its commands have not been answered yet. */
  onApplied(entry: ChosenEntry): void;
  /** A reload or a snapshot has replaced the state. It may be older than before. */
  onStateReplaced(): void;
  /** The state must not be read until it is replaced. It has failed, or, if `divergence` is given, differs from others. */
  onStateDistrusted(reason: string, divergence?: Divergence): void;
  /** For a state that an application computes: why it differs from the majority's, although the slots do not. Otherwise the disk is suspected. */
  describeDivergence?(divergence: Divergence): string;

  // Retention (log/retention.ts)

  /** The first slot that the service's readers need, whatever the state covers, or Infinity. */
  retainFrom(): Slot;
  /** The slot through which the log should be truncated as soon as that is safe, regardless of all retention, or 0. */
  truncateThrough?(): Slot;

  // For a service that authenticates its clients, and shares the log among them

  /** Called before each attempt, on any replica. Returns true if the service has dealt with the request itself. */
  intercept?(pending: PendingRequest): boolean;
  /** False if the leader would refuse whatever this replica forwards, so that retrying is pointless. */
  mayForward?(): boolean;
  /** An id of the sender that is forwarded with the request, or undefined to forward it anonymously. */
  senderIdOf?(pending: PendingRequest): string | undefined;
  /** Who has sent the request, for log lines, or ''. */
  senderNameOf?(pending: PendingRequest): string;
  /** Without one, requests are served in the order of their arrival. */
  readonly scheduler?: Scheduler;

  // For a service that looks after its own snapshots, or puts conditions on those of peers

  /** The log needs a snapshot of the current state, sooner than the service would take one. */
  onSnapshotWanted?(): void;
  /**
   * One step of a scrub, which verifies about a megabyte of the service's files. The step after the last begins anew, with
   * the files that belong to the slots after `afterSlot`.
   */
  scrub?(afterSlot: Slot, done: (isFinished: boolean) => void): void;
  /** False while the service would refuse any peer's snapshot. */
  mayFetchSnapshot?(): boolean;
  /** Replaces the method of the state machine. */
  createInstaller?(): SnapshotInstaller;
  onSnapshotRefused?(snapshot: RefusedSnapshot): void;
}

export interface ForwardedRequest<Request extends LogRequest = LogRequest> {
  readonly forwardId: number;
  /** See LogService.senderIdOf(). */
  readonly senderId?: string;
  readonly request: Request;
}

/** How the service's users administer a cluster, as phrases for the log's messages. */
export interface OperatorHints {
  /** How to make this replica a member, such as "call addMember(4) at a member". */
  readonly howToAdd: string;
  /** How to start a replica that is to be added. */
  howToStart(replicaId: ReplicaId): string;
  /** How to go on without a command that no member has, such as "restore a backup". */
  readonly howToRecover: string;
  /** What readmits a replica if the option `readmit` is 'manual'. */
  readonly readmitCommand: string;
  /** The option that gives a replica its site. */
  readonly siteOption: string;
  /** True if an operator can force a change of members that endangers the quorum. */
  readonly mayForce: boolean;
}

/**
 * How soon a follower needs the chosen slots:
 * - `none`: it learns and applies several together.
 * - `learn`: the leader announces each at once, although applying it is not urgent.
 * - `apply`: something waits for every slot, so the follower also applies each at once.
 */
export type SlotUrgency = 'none' | 'learn' | 'apply';
