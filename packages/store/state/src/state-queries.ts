/**
 * The read side of the state machine. Each query is passed to the feature that serves it. KvState (kv-state.ts) extends
 * this class with everything that writes.
 *
 * The queries read `model`, the in-memory state, and through it the disk (`store`). Those that scan the disk are
 * asynchronous and take a `done` callback. Besides etcd's keys, history and leases, the state has job queues and
 * journals (append-only logs). System keys are the keys below `kvd/`, in which those are stored.
 */
import type { ConfigurationAt, Slot } from '@kvd/paxos';
import {
  type AuthReport,
  type ClusterMs,
  type Entry,
  type GetRequest,
  hasOnlySystemKeys,
  type HistoryPage,
  type JobsPage,
  type JobsRequest,
  type JournalPage,
  type JournalRequest,
  type JournalsPage,
  type JournalsRequest,
  KvdError,
  type LeaseId,
  type LeasesPage,
  type LeasesRequest,
  queuePermission,
  type QueuesPage,
  type QueuesRequest,
  type Refusal,
  type RequiredPermission,
  type Revision,
  type RevisionAt,
  type RevisionAtRequest,
  type ScanPage,
  type ScanRequest,
  type TokenId,
} from '@kvd/store-protocol';
import type { Done, LeaderBallot } from '@kvd/log-core';
import type {
  HistoryBackQuery,
  HistoryMarks,
  HistoryQuery,
  ClockReading,
  WorkerPresenceState,
  DueQueueWork,
  ScheduleFilter,
  AuthState,
  ExpiredJournalEntries,
  ExpiryTime,
} from '@kvd/store-service';
import { keyBytes, keyText, type OrderedStore, run, type Coroutine, StoreError } from '@kvd/storage';
import { journalsPage } from './journal/list-journals.js';
import type { StateModel } from './apply/state-model.js';
import { authReport } from './auth/auth-report.js';
import type { AuthTable } from './auth/auth-table.js';
import { ExpiryFilter } from './expiry/expiry-filter.js';
import { type KeyChange, keyChangesAt, type KeyChangesQuery } from './history/key-changes.js';
import { BackwardHistoryPage } from './history/history-backward.js';
import { entryAt, pageForward } from './history/history-reader.js';
import { journalPage } from './journal/journal-page.js';
import { hashKeys, type KeysHash, type KeysHashQuery } from './kv/keys-hash.js';
import { NO_REVISION, revisionAt } from './history/revision-at.js';
import { timeOfRevision } from './history/revision-time.js';
import { scanState } from './kv/scan.js';
import { jobsPage } from './queue/jobs-page.js';
import { toKeyString } from './queue/queue-keys.js';
import { type QueueStatistics, queueStatistics } from './queue/queue-statistics.js';
import { queuesPage } from './queue/queues-page.js';
import { type BusyWorker, busyWorkersOf, timersOf } from './queue/upcoming-work.js';
import { keyStringRangeOf } from './kv/key-range.js';
import { entryOf, expiresMsOf } from './kv/kv-record.js';
import type { KvStateOptions } from './kv-state-options.js';
import type { Retention } from './persistence/state-records.js';
import { unreportedStartOf } from './queue/start-reports.js';

const STATE_REPLACED_MESSAGE = 'the state was replaced during the read, which must begin again';

/** See `failIfReplaced()`. */
const OPENS_SEVERAL_ITERATORS = true;

export abstract class StateQueries {
  /** Incremented when the whole state is replaced. This invalidates any read or install that began earlier. */
  protected epoch = 0;

  constructor(
    readonly store: OrderedStore,
    public model: StateModel,
    protected readonly options: KvStateOptions,
  ) {}

  get compactRevision(): Revision {
    return this.model.compactRevision;
  }

  /** The compact revision for a range. It depends on the range, because system keys are compacted separately. */
  compactRevisionOf(range: Pick<ScanRequest, 'from' | 'to'>): Revision {
    return this.model.compactRevisionOf(keyStringRangeOf(range));
  }

  /** Samples of the history's size over time, from which the leader decides what to compact (history-meter.ts). */
  get marks(): HistoryMarks {
    const { user, system } = this.model.keySpace.meters;
    return { user: user.marks, system: system.marks };
  }

  get retention(): Retention {
    return this.model.retention;
  }

  get isRetentionSizeLimited(): boolean {
    return this.model.isRetentionSizeLimited;
  }

  get appliedThrough(): Slot {
    return this.model.appliedThrough;
  }

  get revision(): Revision {
    return this.model.revision;
  }

  /** Cluster time: a clock in the log that only the leader advances. Leases and sessions expire by it. */
  get clusterMs(): ClusterMs {
    return this.model.clusterMs;
  }

  /** The highest ballot of any applied batch of commands. */
  get leader(): LeaderBallot {
    return this.model.leader;
  }

  /** A running hash that is extended as the log is applied. Replicas compare it to detect divergence. */
  get stateHash(): string {
    return this.model.runningHash.toString();
  }

  /** The current number of keys. */
  get keys(): number {
    return this.model.keySpace.keyCount;
  }

  /** Hash of the contents at appliedThrough, independent of their order, 16 hex digits. */
  get contentHash(): string {
    return this.model.contentHash().toString();
  }

  /** The applied configurations (member lists) that still govern later slots. */
  get configurations(): readonly ConfigurationAt[] {
    return this.model.configurations;
  }

  get(key: Uint8Array, time?: () => ExpiryTime): Entry | null {
    const record = this.model.keySpace.lookup(keyText(key));
    if (record === null) return null;
    if (expiresMsOf(record) === 0) return entryOf(key, record);
    const expired = new ExpiryFilter(this.model.keySpace.revisionMs, time?.() ?? this.logTime(0));
    return expired.hides(record) ? null : entryOf(key, record);
  }

  getAt({ key, revision }: GetRequest, done: Done<Entry | null>): void {
    this.read(entryAt(this.model, key, revision), done);
  }

  scan(request: ScanRequest, done: Done<ScanPage>, time?: () => ExpiryTime): void {
    const mayMeetTtl = this.model.expiry.wasEverUsed && !hasOnlySystemKeys(keyStringRangeOf(request));
    const expiryTime = mayMeetTtl ? (time?.() ?? this.logTime(request.revision)) : undefined;
    this.read(scanState(this.model, request, this.options.countPageKeysMax, expiryTime), done);
  }

  /** A reader without a clock, such as an offline tool, sees the current state as the last command saw it. */
  private logTime(revision: Revision): ExpiryTime {
    return { expiredMs: revision === 0 ? this.expiryClockMs : 0, dueMs: 0 };
  }

  /** True if any key ever had an expiry time. */
  get hasUsedKeyTtls(): boolean {
    return this.model.expiry.wasEverUsed;
  }

  get expiryClockMs(): number {
    return this.model.expiry.clockMs;
  }

  isExpiryDecided(dueMs: number): boolean {
    return this.model.keySpace.revisionMs >= dueMs || !this.model.expiry.mayHaveDue(dueMs);
  }

  get hasExpiringKeys(): boolean {
    return this.model.expiry.keys > 0;
  }

  mayHaveExpiredKeys(nowMs: number): boolean {
    return this.model.expiry.mayHaveDue(Math.max(nowMs, this.expiryClockMs));
  }

  expiredKeys(nowMs: number, max: number, done: Done<readonly Uint8Array[]>): void {
    const { store, generation, expiry } = this.model;
    function* find(): Coroutine<readonly Uint8Array[]> {
      const keys = yield* expiry.index.findDue(store, generation, Math.max(nowMs, expiry.clockMs), max);
      return keys.map((key) => keyBytes(key));
    }
    this.read(find(), done);
  }

  /** Hashes all keys with their values. */
  hashKeys(query: KeysHashQuery, done: Done<KeysHash>): void {
    run(this.store, hashKeys(this.model, query), this.failIfReplaced(done, OPENS_SEVERAL_ITERATORS));
  }

  /**
   * Returns the key changes that one revision made, or null if they are no longer available. Where possible, this also
   * works for the compact revision itself.
   */
  keyChangesAt(query: KeyChangesQuery, done: Done<readonly KeyChange[] | null>): void {
    this.read(keyChangesAt(this.model, query), done);
  }

  history(query: HistoryQuery, done: Done<HistoryPage>): void {
    this.read(pageForward(this.model, query, this.options.initialScanEvents), done);
  }

  historyBack(query: HistoryBackQuery, done: Done<HistoryPage>): void {
    this.read(new BackwardHistoryPage(this.model, query).read(this.options.initialScanEvents), done);
  }

  /** Finds the revision that was current at a given time. */
  revisionAt(request: RevisionAtRequest, now: ClockReading, done: Done<RevisionAt>): void {
    const end = this.failIfReplaced(done, OPENS_SEVERAL_ITERATORS);
    revisionAt(this.model, request, now).then(
      (found) => end(null, found),
      (error: Error) => end(error, NO_REVISION),
    );
  }

  /** When the revision was created or, if it has been compacted, the next retained one. Null if there is none. */
  timeOfRevision(revision: Revision, done: Done<number | null>): void {
    this.read(timeOfRevision(this.model, revision), done);
  }

  leases({ lease, after }: LeasesRequest): LeasesPage {
    return this.model.leases.page(lease, after, this.model.clusterMs, this.model.revision);
  }

  journal(request: JournalRequest, done: Done<JournalPage>): void {
    this.read(journalPage(this.model, request), done);
  }

  journals(request: JournalsRequest, done: Done<JournalsPage>): void {
    this.read(journalsPage(this.model, request), done);
  }

  /** Returns null if the request is a long poll that has nothing to return yet. */
  jobs(request: JobsRequest): JobsPage | null {
    return jobsPage(this.model, request);
  }

  queues(request: QueuesRequest, token: TokenId, wallMs: number): QueuesPage {
    const mayRead = (name: string): boolean =>
      this.refusalOf(() => [queuePermission('read', name)], token, wallMs) === null;
    return queuesPage(this.model, request, wallMs, mayRead);
  }

  queueStatistics(wallMs: number): QueueStatistics[] {
    return queueStatistics(this.model, wallMs);
  }

  /**
   * Returns the workers and jobs that have changed since the previous call, so that the long polls that wait for them
   * can be retried. Null if changes were not being collected. `isWanted` says whether to collect them from now on.
   */
  takeJobChanges(isWanted: boolean): Iterable<string> | null {
    return this.model.queues.takeWakeups(isWanted);
  }

  /**
   * Whether a queue's worker is registered, and whether its connection is open. `absent` is also returned for a
   * registration without a concurrency, which takes no jobs.
   */
  presenceOf(queue: string, worker: string): WorkerPresenceState {
    const { queues } = this.model;
    const found = queues.get(toKeyString(queue))?.workers.get(toKeyString(worker));
    if (found === undefined || !found.isRegistered || found.concurrency === 0) return 'absent';
    return found.isOffline ? 'offline' : 'online';
  }

  unreportedStartOf(queue: string, worker: string, receivedRevision: Revision): Revision | null {
    return unreportedStartOf(this.model, queue, worker, receivedRevision);
  }

  /** Returns the queues and schedules whose timers are due, for the leader to propose. `isWanted` filters schedules. */
  dueQueueWork(now: ClockReading, isWanted: ScheduleFilter = () => true): DueQueueWork {
    const { queues, keySpace } = this.model;
    return queues.timers.nextRound(now, keySpace, isWanted);
  }

  get hasQueues(): boolean {
    return !this.model.queues.isEmpty;
  }

  /** The first wall-clock time after `nowMs` at which a queue's timer or a key's expiry may be due, or null. */
  nextTimerMs(nowMs: number): number | null {
    const { queues, expiry } = this.model;
    const times = [...queues.values()].flatMap(timersOf);
    if (expiry.keys > 0) times.push(expiry.index.earliestMs);
    const nextMs = times.reduce((min, ms) => (ms > nowMs && ms < min ? ms : min), Number.POSITIVE_INFINITY);
    return Number.isFinite(nextMs) ? nextMs : null;
  }

  *busyWorkers(): Generator<BusyWorker> {
    for (const queue of this.model.queues.values()) yield* busyWorkersOf(queue);
  }

  expiredJournalEntries(nowMs: ClusterMs, prefixes?: readonly string[]): Iterable<ExpiredJournalEntries> {
    return this.model.journals.expiredEntries(nowMs, prefixes);
  }

  get authState(): AuthState {
    return this.model.auth;
  }

  /** The passwords, and the keys that verify logins. */
  get logins(): Pick<AuthTable, 'loginKeys' | 'passwordOf'> {
    return this.model.auth;
  }

  /** Authorizes a read. Returns the reason for denying it, or null if it is allowed. */
  refusalOf(
    requiredPermissions: () => readonly RequiredPermission[],
    token: TokenId,
    wallMs: number,
  ): Refusal | null {
    return this.model.permissionChecker.authorize(requiredPermissions, token, wallMs);
  }

  authReport(token: TokenId, wallMs: number, list: boolean): AuthReport {
    return authReport(this.model, token, wallMs, list);
  }

  get hasExpiredResults(): boolean {
    return this.model.results.hasBacklog;
  }

  get hasLeases(): boolean {
    return this.model.leases.size > 0;
  }

  dueLeases(nowMs: ClusterMs, max: number): readonly LeaseId[] {
    return this.model.leases.due(nowMs, max);
  }

  /** Runs a read that is written as a coroutine: a generator that yields whenever it waits for the disk. */
  private read<T>(steps: Coroutine<T>, done: Done<T>): void {
    run(this.store, steps, this.failIfReplaced(done));
  }

  /**
   * Wraps `done` to report KVD_UNAVAILABLE if the whole state was replaced during the read, as by a snapshot. A storage
   * error then means only that the old records were removed, not that the disk is corrupt. A read that opens several
   * disk iterators over time may have seen part of each state, so it fails even without an error.
   */
  private failIfReplaced<T>(done: Done<T>, opensSeveralIterators = false): Done<T> {
    const { epoch } = this;
    return (error, result) => {
      const isReplaced = epoch !== this.epoch && (opensSeveralIterators || error instanceof StoreError);
      done(isReplaced ? new KvdError('KVD_UNAVAILABLE', STATE_REPLACED_MESSAGE) : error, result);
    };
  }
}
