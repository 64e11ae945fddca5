/**
 * The ports of the key-value service, beyond those of the replicated log (ports.ts in @kvd/log-core): its state machine, and
 * the purging of files. They complete through callbacks too.
 */
import type { Slot, Value } from '@kvd/paxos';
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
} from '@kvd/store-protocol';
import type { Done, SnapshotInstaller, SnapshotReader, StateMachine } from '@kvd/log-core';
import type { ExpiryTime } from './expiry/expiry-time.js';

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
  readonly vacuumedThrough: ErasureId;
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
   * Called once the log on disk is truncated through the target's slot, and the state has vacuumed its erasure. The
   * replica keeps running meanwhile. It is called again only after `done`, and is retried after an error.
   */
  purge(target: PurgeTarget, done: Done<void>): void;
}

/** The key-value state that chosen commands are applied to. */
export interface KvStateMachine extends StateMachine {
  readonly revision: Revision;
  readonly erasures: ErasureState;

  /** True if the command reads so many keys, as a range delete may, that prefetch() should precede its proposal. */
  readsRanges(command: Uint8Array): boolean;
  /**
   * Loads the keys that the command will read, for a later prepare(). `done` receives an error result if the command
   * would currently delete too much, and null otherwise.
   */
  prefetch(command: Uint8Array, done: (refusal: CommandResult | null) => void): void;
  /** Loads the ranges that the slot reads. */
  prepare(value: Value, done: Done<void>): boolean;
  /** Always finishes the slot. A command that it cannot decode gets an error result. */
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

  /** If an erasure was applied, it waits until that has been flushed and vacuumed. (E2) */
  openSnapshot(done: Done<SnapshotReader>): void;
  /**
   * Unless the snapshot has vacuumed the erasures through `purgedRevision`, nothing is written, and the first write()
   * fails with an UnvacuumedSnapshotError. (E4)
   */
  createInstaller(purgedRevision?: Revision): SnapshotInstaller;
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

/** A schedule that is due, a new one, whose `atMs` is 0, or one to plan again, whose `atMs` is in the future (rule J13). */
export interface DueSchedule extends Omit<ScheduleTime, 'nextMs'> {
  /** The time of its latest run. */
  readonly lastMs?: number | undefined;
  readonly timetable: Timetable;
}

export type ScheduleFilter = (schedule: DueSchedule) => boolean;

/** The presence of a job worker. `absent` means that it takes no jobs in any case. */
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
