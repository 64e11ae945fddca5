/**
 * The interface between a kvd replica and its host (the daemon or the simulator). It adds the key-value service to the
 * interface of the replicated log (api.ts in @kvd/log-core). A token is the credential that authenticates a client.
 */
import type { Slot } from '@kvd/paxos';
import type {
  RequiredPermission,
  NextTime,
  Refusal,
  Request,
  Response,
  Revision,
  TokenId,
  WatchMessage,
  WatchRequest,
} from '@kvd/store-protocol';
import type {
  ClockTrust,
  LogApi,
  LogOptions,
  LogPorts,
  Recorder,
  LogStatus,
  ResponseSink,
  WitnessState,
} from '@kvd/log-core';
import type { HistoryBounds, RetainedHistory } from './leadership/retention.js';
import type { Purger, KvStateMachine } from './ports.js';
import type { Trace } from './log-events.js';

/** Receives the responses to requests. There is one for each client connection, HTTP server or test. */
export interface ReplySink extends ResponseSink<Response> {
  /** The token that its requests are authenticated with, if any. */
  readonly token?: TokenId;
}

/** Receives the messages of watches. There is one for each client connection or HTTP stream. */
export interface WatchSink {
  /** See ReplySink.token. */
  readonly token?: TokenId;
  /** The bytes buffered for sending to this client, for watches and everything else. */
  readonly bufferedBytes: number;
  /** False while all clients together have left too much unread for this one to get more. */
  hasRoomFor?(bytes: number): boolean;
  /** True if its watches should stay open when this replica has been without a leader for a long time. */
  readonly staysWithoutLeader?: boolean;
  notify(watchId: number, message: WatchMessage): void;
}

export interface ReplicaOptions extends LogOptions {
  /** The history retention that applies until another one is set. Defaults to one week, limited to half a GiB. */
  readonly history?: HistoryBounds;
}

export interface KvRecorder extends Recorder {
  /** Like mark(), for a slot that was applied and has left the state at this revision. */
  markApplied(slot: Slot, revision: Revision): void;
}

export interface ReplicaPorts extends LogPorts {
  readonly state: KvStateMachine | WitnessState;
  readonly trace: Trace;
  readonly recorder?: KvRecorder;
  /** If absent, this replica never reports an erasure as purged. */
  readonly purger?: Purger;
  /** Evaluates cron expressions for job schedules. If absent, cron schedules add no jobs. */
  readonly nextTime?: NextTime;
}

/** A replica's own status. Its field names are those of GET /v1/status. */
export interface ReplicaStatus extends LogStatus {
  readonly revision: Revision;
  /** True if authentication is enabled, as far as this replica knows. A witness never knows. */
  readonly needsToken: boolean;
  /** The tokens with the highest load. Absent if no token has sent requests to this replica in the last few seconds. */
  readonly busiest?: readonly TokenUse[];
  readonly watches: number;
  /** The history through this revision is compacted. Reads below it are refused. */
  readonly compactRevision: Revision;
  readonly history?: RetainedHistory;
}

/** The methods that the host of a replica calls. */
export interface ReplicaApi extends LogApi {
  /**
   * `agreedMs` is the time recorded in the log, which is shown to users and determines when jobs
   * start. It defaults to `wallMs`. `clock` is its source; without one, `agreedMs` counts as confirmed.
   */
  tick(wallMs: number, agreedMs?: number, clock?: HostClock): void;
  request(sink: ReplySink, requestId: number, request: Request): void;
  /** Called when the sink is gone. Drops its pending requests, or only `requestId` if that is given. */
  dropRequests(sink: ReplySink, requestId?: number): void;
  /**
   * Opens a watch under an id that the client chose and that is not in use on this sink. The first message is `created`
   * or `ended`.
   */
  watch(sink: WatchSink, watchId: number, request: WatchRequest): void;
  /** Ends a watch without a message. */
  unwatch(sink: WatchSink, watchId: number): void;
  /** Called when the sink is gone. Its watches end. */
  dropWatches(sink: WatchSink): void;
  /** The revision through which all events were delivered to the sink, or null if one of its watches is behind. */
  deliveredThrough(sink: WatchSink): Revision | null;
  /**
   * Permission check: why the token lacks the required permissions, as far as this replica knows, or null if it has
   * them.
   */
  refusalOf(requiredPermissions: readonly RequiredPermission[], token: TokenId): Refusal | null;
  /**
   * Counts a request that the host serves itself against the token's rate limit. Returns the reason why it must wait,
   * or null if it may be served.
   */
  chargeRateLimit(token: TokenId): string | null;
  status(): ReplicaStatus;
  /**
   * Set by the host if archives copy the log: returns the first slot that the log must retain for them, or Infinity.
   * The host sets the limit.
   */
  logNeededFrom: () => Slot;
  /** The first slot that an archive needs which was active recently. Even a purge waits for those. */
  activeArchiveNeedsFrom: () => Slot;
}

/** A token's load on a replica during the last few seconds. */
export interface TokenUse {
  readonly token: string;
  readonly requestsPerSecond: number;
  /** Counts the bytes of its commands. */
  readonly bytesPerSecond: number;
  /** True if its requests were throttled so that those of other tokens could proceed. */
  readonly heldBack: boolean;
}

export type { ClockTrust };

/** The host's agreed clock, by which keys expire. */
export interface HostClock {
  readonly trust: ClockTrust;
  /** How far two disputed clocks are apart, or the size of a step that the peers have yet to confirm. */
  readonly disputedMs?: number;
  /** True in a test cluster whose clock moves only when the test advances it. */
  readonly isManual?: boolean;
  /** The agreed time now, between two ticks. */
  peekMs(): number;
}
