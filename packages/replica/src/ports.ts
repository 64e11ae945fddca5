/**
 * The ports: the interfaces through which a replica reaches its log, state machine, network and trace. The host (the
 * program that runs the replica) implements them: the kvd daemon with LevelDB, WebSockets and pino, the simulator with
 * a virtual disk and network. References such as S6 are safety rules of PROTOCOL.md.
 *
 * A port completes through a callback, never through a promise, and completes synchronously only where that is
 * documented. The completion becomes an input of the replica. A replica has no clock, timer or randomness of its own.
 */
import type {
  ClusterId,
  ConfigurationAt,
  Identity,
  LogEntry,
  MarkerNumber,
  Persist,
  RecoveredLog,
  ReplicaId,
  Slot,
  Value,
} from '@kvd/paxos';
import type {
  AuthReport,
  ClusterMs,
  CommandResult,
  Entry,
  ErasedKeysRequest,
  Erasure,
  ResponseOf,
  ErasureId,
  GetRequest,
  HistoryBackRequest,
  HistoryPage,
  HistoryRequest,
  JobsPage,
  JobsRequest,
  JournalPage,
  JournalRequest,
  JournalsPage,
  JournalsRequest,
  QueuesPage,
  QueuesRequest,
  LeaseId,
  LeasesPage,
  LeasesRequest,
  RequiredPermission,
  Refusal,
  Revision,
  RevisionAt,
  RevisionAtRequest,
  RevisionEvents,
  AuthChange,
  ScanPage,
  ScanRequest,
  ScheduleTime,
  Timetable,
  TokenId,
} from '@kvd/protocol';
import type { ExpiryTime } from './expiry/expiry-time.js';
import type { SlotStage, Step } from './live-trace/step.js';
import type { LeaderBallot } from './wire/batch.js';
import type { LogEvent } from './log-events.js';

/**
 * The longest delay of `Transport.sendDelayed()`. It is also the most that a write is held up when a follower that the
 * leader relies on stalls.
 */
export const SEND_DELAY_MS = 10;

export type Done<T> = (error: Error | null, result: T) => void;

/** The acceptor's log. Every write is synced. At most one write is in flight at a time. */
export interface LogStore {
  /** What the last opening or reload found. */
  readonly recovered: RecoveredLog;
  /**
   * Writes a batch atomically, syncs it, and completes with its marker: the sequence number of the write. It is called
   * again only after `done`. After an error, every write fails with the same error until reload().
   */
  write(batch: Persist, done: Done<MarkerNumber>): void;
  /**
   * Reads entries from `fromSlot` through `throughSlot`, ascending and without gaps: as many as fit into
   * `bytesMax`, but at least one, and fewer or none where the log ends. A damaged record is an error.
   */
  read(fromSlot: Slot, throughSlot: Slot, bytesMax: number, done: Done<LogEntry[]>): void;
  /** Reads everything from disk again, as a new process would. Waits for a write that is in flight. */
  reload(done: Done<RecoveredLog>): void;
  close(done: Done<void>): void;
}

/** The authentication state: tokens and their permissions. */
export interface AuthState {
  readonly enabled: boolean;
  /** Changes whenever a token or `enabled` does. */
  readonly version: number;
  /** How many commands have changed tokens, roles or `enabled`. The same on all replicas. */
  readonly changeCount: number;
  /** The token's rate limit in requests per second; 0 means unlimited. */
  rateOf(token: TokenId): number;
  /** The token's rate limit in bytes written per second; 0 means unlimited. */
  rateBytesOf(token: TokenId): number;
  /** The token's name, or '' if there is no such token. */
  nameOf(token: TokenId): string;
  /** The cluster time at which the next token expires, or null if none does. */
  readonly nextExpiryMs: ClusterMs | null;
  /** What has changed since the last call. */
  takeAuditEvents(): readonly AuthChange[];
}

/** The erasure table (docs/internals/ERASURE.md). */
export interface ErasureState {
  /** The last erasure that was applied. */
  readonly lastId: ErasureId;
  /** All members have purged their files through this erasure, as recorded by `complete-erasures`. */
  readonly completedThrough: ErasureId;
  /**
   * The state on disk contains this erasure, and none of its records has a value that this or an earlier erasure has
   * erased. The files may still contain the deleted bytes. The state advances this by itself.
   */
  readonly scrubbedThrough: ErasureId;
  /** At most `limit` erasures with ids above `after`, in ascending order. */
  list(after: ErasureId, limit: number): readonly Erasure[];
  /** Tells which versions may not be restored (E5). */
  check(request: ErasedKeysRequest): ResponseOf<'erased-keys'>;
}

/** What a purge removes: the values that the erasures through `erasureId` have erased, and the log through `slot`. */
export interface PurgeTarget {
  readonly erasureId: ErasureId;
  readonly slot: Slot;
}

/** Removes the bytes of deleted records from all files of the data directory. */
export interface Purger {
  /** The target of the last purge that succeeded. It survives restarts. */
  readonly purgedThrough: ErasureId;
  /** The revision of that erasure. 0 if there is none, and on a witness. */
  readonly purgedRevision: Revision;
  /** The quarantined directories, relative to the data directory. They are never purged. */
  readonly quarantined: readonly string[];
  /**
   * Called once the log on disk is truncated through the target's slot, and the state has scrubbed its erasure. The
   * replica keeps running meanwhile. It is called again only after `done`, and is retried after an error.
   */
  purge(target: PurgeTarget, done: Done<void>): void;
}

/**
 * The key-value state that chosen commands are applied to. Changes accumulate in memory, and are flushed to disk from
 * time to time with freeze() and writeFrozen().
 */
export interface StateMachine {
  /** The last slot applied in memory; 0: the state is empty. */
  readonly appliedThrough: Slot;
  /** The last slot whose effects are on disk. */
  readonly durableThrough: Slot;
  readonly revision: Revision;
  /** Cluster time: the clock by which leases expire. It advances with the timestamps of the applied batches. */
  readonly clusterMs: ClusterMs;
  /** The highest ballot of the applied batches. A batch of a lower ballot has no effect. */
  readonly leader: LeaderBallot;
  /** Running hash of what was applied, 16 hex digits. */
  readonly stateHash: string;
  /** The applied configurations (member lists) that still govern later slots, ascending. (S9) */
  readonly configurations: readonly ConfigurationAt[];
  readonly erasures: ErasureState;
  /** How many changed keys wait for a flush. */
  readonly dirtyKeys: number;
  /** About how many bytes the next flush writes. */
  readonly dirtyBytes: number;

  /**
   * Loads the data that apply() will need and cannot read synchronously (ranges). If it returns true, apply() may be
   * called immediately. If it returns false, apply() may be called after `done`, and for no other slot before that.
   * `done` may be called synchronously.
   */
  prepare(value: Value, done: Done<void>): boolean;
  /** True if the command reads so many keys, as a range delete may, that prefetch() should precede its proposal. */
  readsRanges(command: Uint8Array): boolean;
  /**
   * Loads the keys that the command will read, for a later prepare(). `done` receives an error result if the command
   * would currently delete too much, and null otherwise.
   */
  prefetch(command: Uint8Array, done: (refusal: CommandResult | null) => void): void;
  /**
   * Applies the next slot; any other slot violates rule S6 and throws. It reads nothing but the state and the value,
   * and gives the same results on every replica. A command that it cannot decode gets an error result.
   *
   * Returns one result for each command of a batch, in order, or none if the batch had no effect because its leader was
   * superseded.
   *
   * An ApplyError, from here or from prepare(), means a bug in the state machine. Any other error means that its disk
   * failed. After either, the state must be reloaded.
   */
  apply(slot: Slot, value: Value): readonly CommandResult[];

  /**
   * Reads below this revision are refused. Above it, every change is available, except that system keys (kvd's own,
   * below `kvd/`) may be compacted further.
   */
  readonly compactRevision: Revision;
  /** The compaction revision for any range of keys, including system keys. An empty `to` means no upper bound. */
  compactRevisionOf(range: { readonly from: Uint8Array; readonly to: Uint8Array }): Revision;
  readonly marks: HistoryMarks;
  /** How much history is kept; 0 disables a bound. */
  readonly retention: { readonly keepRevisions: number; readonly keepMs: number };
  /** True if `retention` was set in a cluster with capability `size-limited-retention`, and has a bound. */
  readonly isRetentionSizeLimited: boolean;
  /**
   * The changes made by each slot since the last call, in order. Empty unless `watchRevisions(true)` was called. After
   * a reload, revisions may be repeated.
   */
  takeRevisions(): readonly AppliedRevision[];
  /** Turns the collection of changes for takeRevisions() on or off. */
  watchRevisions(wanted: boolean): void;
  readonly authState: AuthState;
  /**
   * Permission check as of the last applied slot: why the token lacks the required permissions, or null if it has them.
   * `requiredPermissions` is not called while authentication is disabled, or for an admin.
   */
  refusalOf(
    requiredPermissions: () => readonly RequiredPermission[],
    token: TokenId,
    wallMs: number,
  ): Refusal | null;
  /** Describes the authentication state to the holder of `token`. */
  authReport(token: TokenId, wallMs: number, list: boolean): AuthReport;
  readonly hasLeases: boolean;
  /** True if more stored results have expired than the last slot could delete. Any slot deletes some more. */
  readonly hasExpiredResults: boolean;
  /** At most `max` leases that have expired by `nowMs`, selected fairly among their owners. */
  dueLeases(nowMs: ClusterMs, max: number): readonly LeaseId[];

  /** True if any key has an expiry time. */
  readonly hasExpiringKeys: boolean;
  /** The time by which commands see keys expire, or 0 if no key has an expiry time. (X2) */
  readonly expiryClockMs: number;
  /** True if it is known without reading the disk that the current revision contains no key that is due by then. */
  isExpiryDecided(dueMs: number): boolean;
  /** False if it is known without reading the disk that no key has expired by `nowMs`. */
  mayHaveExpiredKeys(nowMs: number): boolean;
  /** At most `max` keys that have expired by `nowMs` and are not deleted yet, earliest first. */
  expiredKeys(nowMs: number, max: number, done: Done<readonly Uint8Array[]>): void;

  /**
   * Reads from memory or disk; throws if the record is damaged. Like `getAt()` and `scan()`, it hides the keys that have
   * expired at the revision that it reads. With `time`, it may fail with an ExpiryUndecidedError.
   */
  get(key: Uint8Array, time?: () => ExpiryTime): Entry | null;
  /**
   * Historical reads, which are not affected by later changes. KVD_COMPACTED and KVD_FUTURE_REVISION are the caller's
   * errors; any other error means that the state failed.
   */
  getAt(request: GetRequest, done: Done<Entry | null>): void;
  /** Reads one page, of the current state or at a revision. */
  scan(request: ScanRequest, done: Done<ScanPage>, time?: () => ExpiryTime): void;
  history(request: HistoryQuery, done: Done<HistoryPage>): void;
  historyBack(request: HistoryBackQuery, done: Done<HistoryPage>): void;
  /** @param now the current cluster time and wall-clock time */
  revisionAt(request: RevisionAtRequest, now: ClockReading, done: Done<RevisionAt>): void;
  leases(request: LeasesRequest): LeasesPage;
  /** Reads a page of a journal: an append-only stream of entries that clients write. */
  journal(request: JournalRequest, done: Done<JournalPage>): void;
  journals(request: JournalsRequest, done: Done<JournalsPage>): void;
  /** Returns null if a long poll has no result yet. takeJobChanges() reports when to retry. */
  jobs(request: JobsRequest): JobsPage | null;
  /** True if any job queue exists. */
  readonly hasQueues: boolean;
  /** Lists the queues that the token may read, with the number of jobs in each state at the time `wallMs`. */
  queues(request: QueuesRequest, token: TokenId, wallMs: number): QueuesPage;
  /**
   * The workers and jobs that have changed since the last call, as keys from longPollKeyOf(), so that their long polls
   * can be retried. Null if the changes are unknown, because they were not being collected or the state was replaced.
   * Pass `isWanted` as true to collect changes from now on, and as false when no long poll is waiting.
   */
  takeJobChanges(isWanted: boolean): Iterable<string> | null;
  presenceOf(queue: string, worker: string): WorkerPresenceState;
  /** The highest claim that this replica may report as started for a worker that has received its jobs up to a revision. */
  unreportedStartOf(queue: string, worker: string, receivedRevision: Revision): Revision | null;
  /**
   * The job queues that have timed work due, such as delayed jobs and schedules. The amount is bounded, and shared
   * fairly among the queues. Schedules that `isWanted` rejects are left out.
   */
  dueQueueWork(now: ClockReading, isWanted?: ScheduleFilter): DueQueueWork;
  /** The journal entries that are outside their retention at this time. `prefixes` restricts this to those journals. */
  expiredJournalEntries(nowMs: ClusterMs, prefixes?: readonly string[]): Iterable<ExpiredJournalEntries>;

  /** Sets aside the unflushed changes through the last applied slot for writeFrozen(), and returns that slot. */
  freeze(): Slot;
  /** Writes what was frozen, with its appliedThrough, as one atomic, synced batch. One at a time. */
  writeFrozen(done: Done<void>): void;

  /**
   * Opens a reader of the state as it is on disk, to send it to a peer. It does not flush first, because that could put
   * the state on disk ahead of the log, which would be mistaken for an installed snapshot. If an erasure was
   * applied, it waits until that has been flushed and scrubbed. (E2)
   */
  openSnapshot(done: Done<SnapshotReader>): void;
  /**
   * Opens a writer for a peer's snapshot. The current state stays in use until finish() replaces it. (S10)
   *
   * Unless the snapshot has scrubbed the erasures through `purgedRevision`, nothing is written, and the first write()
   * fails with an UnscrubbedSnapshotError. (E4)
   */
  createInstaller(purgedRevision?: Revision): SnapshotInstaller;
  /** Drops what is in memory and reads everything from disk again, as a new process would. */
  reload(done: Done<void>): void;
  close(done: Done<void>): void;
}

export interface ClockReading {
  readonly clusterMs: ClusterMs;
  readonly wallMs: number;
  /** True if `wallMs` comes from the manual clock of a test cluster. */
  readonly isManual?: boolean;
}

export interface DueQueueWork {
  readonly queues: readonly string[];
  readonly schedules: readonly DueSchedule[];
}

/** A schedule that is due, or a new one, whose `atMs` is 0. */
export interface DueSchedule extends Omit<ScheduleTime, 'nextMs'> {
  readonly timetable: Timetable;
}

export type ScheduleFilter = (schedule: DueSchedule) => boolean;

/**
 * The presence of a job worker. `absent` means that it takes no jobs in any case, or that the cluster version is too
 * low to mark it as offline.
 */
export type WorkerPresenceState = 'online' | 'offline' | 'absent';

/** A sample of the history's position and size at a point in time. Retention is computed from these. */
export interface HistoryMark {
  readonly revision: Revision;
  readonly clusterMs: ClusterMs;
  /** The number of revisions so far, and their approximate size in bytes. Compacted revisions are included. */
  readonly revisions: number;
  readonly bytes: number;
}

/** The marks for system keys and for all other keys, ascending. The last one is for the latest change. */
export interface HistoryMarks {
  readonly user: readonly HistoryMark[];
  readonly system: readonly HistoryMark[];
}

/** The entries of a journal whose sequence numbers are below `before`. */
export interface ExpiredJournalEntries {
  /** The prefix of their keys. */
  readonly prefix: string;
  readonly before: number;
}

/** The changes of a revision, as watchers need them. */
export interface AppliedRevision extends RevisionEvents {
  /**
   * Set if the revision has too many changes to be delivered at once, or if an erasure has removed some of its events.
   * `events` is then empty, and its changes within this key range are read from the history.
   */
  readonly overflowRange?: { readonly from: Uint8Array; readonly to: Uint8Array } | undefined;
}

/** A read of the history, newest first. Each event includes the key's previous value. */
export type HistoryBackQuery = Pick<HistoryBackRequest, 'from' | 'to' | 'before' | 'limit'>;

export type HistoryQuery = Pick<HistoryRequest, 'from' | 'to' | 'start' | 'limit'> & {
  /** Adds the key's previous value to each event. */
  readonly previous: boolean;
};

export interface SnapshotReader {
  readonly slot: Slot;
  readonly configurations: readonly ConfigurationAt[];
  /** Reads the next chunk, or null after the last. */
  next(bytesMax: number, done: Done<Uint8Array | null>): void;
  close(): void;
}

export interface SnapshotInstaller {
  write(records: Uint8Array, done: Done<void>): void;
  /**
   * Checks the hash of the contents, then replaces the whole state in one synced step. After an error (damaged or
   * incomplete contents) the current state is kept. Otherwise appliedThrough and durableThrough are `slot`.
   */
  finish(slot: Slot, done: Done<void>): void;
  abort(): void;
}

/** A replica to stay connected with. */
export interface PeerAddresses {
  readonly id: ReplicaId;
  /** HOST:PORT. */
  readonly address: string;
  /** Fallback addresses, tried in turn while the replica is not found. */
  readonly fallbacks?: readonly string[];
}

/** The network. Sending never blocks and may fail silently. Messages sent with send() arrive in order. */
export interface Transport {
  /**
   * Sends one or more encoded peer messages (peer-codec). Returns false if they were definitely not sent, because there
   * is no connection or too much is queued. True does not mean that they arrive.
   */
  send(to: ReplicaId, bytes: Uint8Array): boolean;
  /**
   * Like send(), but the message may wait for up to SEND_DELAY_MS, to travel together with later ones. The order is
   * kept: the next send() to the same peer releases it.
   */
  sendDelayed(to: ReplicaId, bytes: Uint8Array): boolean;
  /**
   * True if so much is in flight to this peer that further messages must queue. Always false for a peer whose release
   * does not support sendPriority().
   */
  isBacklogged(to: ReplicaId): boolean;
  /**
   * Sends an urgent message ahead of everything in flight. Returns false if it was not sent, for instance when nothing
   * else is in flight.
   */
  sendPriority(to: ReplicaId, bytes: Uint8Array): boolean;
  /** The peers from which a frame has begun to arrive since the last call, and is not complete. */
  peersWithPartialFrames(): readonly ReplicaId[];
  /** Sets the replicas to stay connected with. Called again when the configuration changes. */
  setPeers(peers: readonly PeerAddresses[]): void;
  /**
   * From now on, the handshake identifies this cluster, and requires that a peer belongs to it and supports its cluster
   * version.
   */
  setCluster(clusterId: ClusterId, clusterVersion: number): void;
  /**
   * True if a replica of another cluster was found at the peer's address, and the peer has not been found since. If
   * absent, always false.
   */
  isReplaced?(id: ReplicaId): boolean;
  /** Why peers ignore this replica, or '' if they do not. If absent, they never do. */
  whyMuted?(): string;
}

/** What a transport reports to the replica. */
export interface TransportHandler {
  /**
   * Handles a frame and returns the number of messages in it. Throws KvdError(KVD_BAD_FRAME) if the bytes are not a
   * valid frame; the connection is then closed.
   */
  onPeerFrame(from: Identity, bytes: Uint8Array): number;
  /**
   * `clusterId` is the cluster that the peer knows, or '' if it knows none yet. `supportedVersion` is the highest
   * cluster version that it supports. `holdsUpgrade` is true if it was started with --hold-upgrade.
   */
  onPeerConnected(
    from: Identity,
    address: string,
    clusterId: ClusterId,
    supportedVersion: number,
    holdsUpgrade?: boolean,
  ): void;
  onPeerDisconnected(from: Identity): void;
  /** Does this replica lead, with a responsive quorum? */
  isLeading(): boolean;
  /**
   * Called when two processes have run on copies of the peer's data directory, and only one is left. The survivor does
   * not know what the other promised, so its votes must no longer count. (S5)
   */
  onDuplicateGone(from: Identity): void;
}

/** Records events, for operators and for the simulator. It never influences behavior. */
export interface Trace {
  event(
    level: 'debug' | 'info' | 'warn' | 'error',
    name: LogEvent,
    fields: Readonly<Record<string, unknown>>,
  ): void;
}

/**
 * Records the steps of the replica's work for observers. Unlike the replica, it has a clock. It never influences
 * behavior.
 */
export interface Recorder {
  /** True while there is an observer. Otherwise step() receives only elections, which are rare. */
  readonly isRecording: boolean;
  /** Sampling: should the steps of the next request be recorded? Called once for each request while isRecording. */
  shouldSampleRequest(): boolean;
  step(step: Step): void;
  /**
   * Records that a slot has reached this stage. It is called for every slot at all times, so it must be cheap.
   *
   * @param revision the state's revision, once the slot is applied
   * @param atMs the time of the event, if that is not now
   */
  mark(stage: SlotStage, slot: Slot, revision?: Revision, atMs?: number): void;
  /** Records the votes, besides its own, that this replica had counted when the slot was chosen. */
  recordVotes(slot: Slot, votes: readonly ReplicaId[]): void;
  nowMs(): number;
}

/** Returns numbers from 0 (inclusive) to 1. The host seeds the generator. */
export type Random = () => number;
