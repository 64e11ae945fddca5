/**
 * The public client API: connect() and KvdClient. KvdClient documents every operation and delegates each call to the
 * module that implements it. A "mutation" is any write. All requests go through a `Caller`, which hands them to a
 * `SenderDriver`; the driver owns the connections, the timers and the retries.
 */
import { checkNoOptions, closeTimeoutOf } from '@kvd/store-protocol';
import type { PurgeProgress, TxnParts } from '@kvd/store-protocol';
import { requireRealTimers } from '@kvd/socket';
import { HeldResources } from './held-resources.js';
import type { Bytes } from './bytes.js';
import { Caller } from './requests/caller.js';
import { SenderDriver } from './requests/sender-driver.js';
import { Group } from './groups/group.js';
import { Election } from './ownership/election.js';
import type { Entry } from './entry.js';
import {
  erase,
  type EraseOptions,
  type EraseResult,
  type EraseResultOf,
  type ErasureCount,
  type EraseTarget,
  type ErasureReport,
  type ErasuresOptions,
  listErasures,
  toErasureTarget,
  waitForPurge,
} from './erasures.js';
import { ErasureRecords } from './erasure-records.js';
import { DeletedJobs } from './jobs/deleted-jobs.js';
import { eraseJob, type EraseJobOptions } from './jobs/erase-job.js';
import { ClusterVersionCache } from './jobs/cluster-version.js';
import { countJobs, listQueues, type QueueSummary } from './jobs/list-queues.js';
import { jobQueryFor } from './jobs/operations.js';
import { Queue } from './jobs/queue.js';
import type { TypedQueueOptions } from './jobs/queue-options.js';
import { Leases } from './lease.js';
import { HANDSHAKE_MS } from './connection/first-connection.js';
import { type OpenSocket, openSocket as openClientSocket } from './connection/link.js';
import { Locks } from './ownership/lock.js';
import { Semaphore } from './ownership/semaphore.js';
import { SemaphoreWaiters } from './ownership/semaphore-waiters.js';
import { Journal } from './journal/journal.js';
import { type JournalState, listJournals } from './journal/list-journals.js';
import { Mirror, type MirrorOptions } from './mirror/mirror.js';
import type {
  CloseOptions,
  ConnectOptions,
  CountOptions,
  DeleteOptions,
  DeleteRangeOptions,
  GetOptions,
  HistoryOptions,
  MutationOptions,
  OperationOptions,
  PutOptions,
  RangeOptions,
  ReadOptions,
  ScanOptions,
  WatchOptions,
} from './options.js';
import {
  badRequest,
  checkFields,
  checkFlag,
  checkObject,
  checkRevision,
  checkSignal,
  checkNonNegativeInteger,
  toSettings,
} from './checks.js';
import { queryOutcome, type OperationName, type OperationOutcome } from './outcome.js';
import type { ClientContext } from './client-context.js';
import type { Jsonified } from './jobs/json-types.js';
import type { ReplicateOptions } from './replicate/options.js';
import { Replicated } from './replicate/replicated.js';
import { type HistoryRevision, Reads } from './reads.js';
import { type RestoreOptions, type RestoreResult, restoreWith } from './restore.js';
import { settlesWithin } from './timeouts.js';
import type { TxnBuilder, TxnResult } from './txn.js';
import type { Watch } from './watch/watch.js';
import { toWatchRequest } from './watch/watch-request.js';
import { type KeyOrPrefix, Writes } from './writes.js';
import { type AddResult, asDone, type DeleteResult, type PutResult } from './results.js';

/**
 * The history retention policy. A revision is kept as long as either bound covers it; older revisions are compacted in
 * the background. If both bounds are 0, nothing is compacted. Until a policy is set, a cluster keeps one week of
 * history. The size limit of the history (`kvd --history-mib`) takes precedence, unless both bounds are 0.
 *
 * A policy replaces `kvd --history-days`, and also applies to the keys below `kvd/`. Without a policy, those keys have
 * a history of five minutes, and both kinds of keys keep at least the last 100,000 revisions. The history of the keys
 * below `kvd/` may take up to `--history-mib` in addition. `kvctl compact --keep-default` removes the policy.
 */
export interface Retention {
  /** Number of latest revisions to keep. 0: no bound of this kind. */
  readonly keepRevisions: number;
  /** Age in ms, on the cluster's clock, up to which revisions are kept. 0: no bound of this kind. */
  readonly keepMs: number;
}

/**
 * A client of a kvd cluster. Create one with connect().
 *
 * Operations can be started without waiting for earlier ones; concurrent operations take effect in any order. Each is
 * retried, on other replicas if necessary, until its timeout. A mutation takes effect at most once, however often it is
 * retried. Do not modify a Uint8Array that you passed until the call's promise has settled.
 *
 * Every method rejects with a KvdError:
 * - KVD_BAD_REQUEST, KVD_TOO_LARGE: the request can never succeed.
 * - KVD_UNAVAILABLE (for reads also KVD_TIMEOUT): no quorum was reached in time. Nothing was done.
 * - KVD_OUTCOME_UNKNOWN: a mutation was sent and no response arrived in time. It was applied once, was not applied, or
 *   may still be applied once. Pass `error.operationId` to outcome() to find out.
 * - KVD_SESSION_EXPIRED: the cluster no longer has this client's session, so it cannot determine whether it applied the
 *   mutation.
 * - KVD_OVERLOADED: too many operations are pending. Await some of them first.
 * - KVD_WRONG_CLUSTER: another cluster has replaced this client's cluster, as after a restore, or an endpoint that
 *   answered late belongs to another cluster. The client is closed; call connect() again.
 * - KVD_CLOSED: the client was closed, or the AbortSignal fired before the request was sent.
 *
 * `error.outcome` is 'not-done' if the operation definitely had no effect, and 'unknown' otherwise. A mutation can fail
 * with 'unknown' and any of these codes if an earlier attempt was lost.
 *
 * An unknown option, or a condition or range bound that a method cannot honor, is rejected with KVD_BAD_REQUEST before
 * anything is done. A misspelled condition therefore cannot turn into an unconditional write.
 */
export class KvdClient {
  /** Leases. Unless a lease is kept alive, it expires and its keys are deleted. */
  readonly lease: Leases;
  /** Locks with fencing tokens. */
  readonly lock: Locks;
  /** @internal */
  readonly erasureRecords: ErasureRecords;
  private readonly caller: Caller;
  private readonly reads: Reads;
  private readonly deletedJobs: DeletedJobs;
  private readonly writes: Writes;
  private readonly context: ClientContext;
  private readonly resources = new HeldResources();
  private readonly semaphoreWaiters: SemaphoreWaiters;
  private readonly clusterVersion: ClusterVersionCache;

  private constructor(caller: Caller) {
    this.caller = caller;
    this.clusterVersion = new ClusterVersionCache(caller);
    this.erasureRecords = new ErasureRecords(caller);
    this.reads = new Reads(caller);
    this.deletedJobs = new DeletedJobs(this.reads);
    this.writes = new Writes(caller, this.reads);
    this.lease = new Leases(caller);
    const { reads, writes, lease: leases } = this;
    const { closedSignal } = caller.driver;
    const { resources } = this;
    const { timeoutMs } = caller.settings;
    const watch = (options: WatchOptions): Watch => this.watch(options);
    this.context = { reads, writes, leases, closedSignal, timeoutMs, resources, watch };
    this.lock = new Locks(this.context);
    this.semaphoreWaiters = new SemaphoreWaiters(this.context);
  }

  /**
   * Implements connect(). Tests pass their own `openSocket` and `random`.
   *
   * @hidden
   */
  static async connect(
    options: ConnectOptions,
    openSocket: OpenSocket = openClientSocket,
    random: () => number = Math.random,
  ): Promise<KvdClient> {
    requireRealTimers();
    const settings = toSettings(options);
    const handshakeTimeoutMs = Math.min(HANDSHAKE_MS, settings.connectTimeoutMs);
    const { tls, insecure } = settings;
    const transport = tls === null ? { insecure } : { tls };
    const open: OpenSocket = (address, socketOptions, events) =>
      openSocket(address, { ...socketOptions, ...transport }, events);
    const driver = new SenderDriver({ ...settings, handshakeTimeoutMs, openSocket: open, random });
    try {
      await driver.connect({
        timeoutMs: settings.connectTimeoutMs,
        // Slow DNS lookups count toward the timeout only if the application set the timeout itself.
        countsLookups: options.connectTimeoutMs !== undefined,
        failsFast: checkFlag('failFast', options.failFast),
        signal: options.signal,
      });
    } catch (error) {
      await driver.close();
      throw error;
    }
    return new KvdClient(new Caller(driver, settings));
  }

  /**
   * Stores `value` (0 bytes to 1 MiB) under `key` (1 byte to 4 KiB). Strings are stored as UTF-8. A string with an
   * unpaired surrogate is rejected.
   *
   * @throws KvdError KVD_CONDITION_FALSE: a condition does not hold. KVD_LEASE_NOT_FOUND: there is
   *   no such lease.
   */
  async put(key: Bytes, value: Bytes, options?: PutOptions): Promise<PutResult> {
    return this.writes.put(key, value, options);
  }

  /**
   * Reads the entry of `key`. Resolves with undefined if the key does not exist, or did not exist at
   * `options.revision`.
   *
   * @throws KvdError KVD_COMPACTED: the revision has been compacted. KVD_FUTURE_REVISION: the cluster has not reached
   *   it.
   */
  async get(key: Bytes, options?: GetOptions): Promise<Entry | undefined> {
    return this.reads.get(key, options);
  }

  /**
   * Deletes one key, or with `{ prefix }` all keys that begin with it, as one mutation. `{ prefix: '' }`
   * means all your keys: jobs, journals and locks are deleted only by a prefix that begins with `kvd/`.
   *
   * @throws KvdError KVD_CONDITION_FALSE: a condition does not hold
   */
  async delete(key: KeyOrPrefix, options?: DeleteOptions): Promise<DeleteResult> {
    return this.writes.delete(key, options);
  }

  /**
   * Deletes all keys in a range as one mutation. `{ prefix: '' }` means all your keys; `{}` is rejected. Jobs, journals
   * and locks are deleted only by a range that lies entirely below `kvd/`.
   *
   * @throws KvdError KVD_TOO_LARGE: the range has more than 100,000 keys or 64 MiB. Nothing was done; the option
   *   `inParts` deletes it in several mutations.
   */
  async deleteRange(range: RangeOptions, options?: DeleteRangeOptions): Promise<DeleteResult> {
    return this.writes.deleteRange(range, options);
  }

  /**
   * Deletes a key, or all keys with a prefix, together with all their past values. The history of other keys is kept.
   * No read returns the values from then on, and the replicas purge them from their files in the background. This
   * cannot be undone. The key or prefix and the reason stay on record. See docs/guide/PERSONAL-DATA.md.
   *
   *     await kv.erase({ prefix: 'patient/17/' }, { reason: 'consent withdrawn', wait: true });
   *
   * Reads at earlier revisions omit the keys. The history omits their puts, and keeps their deletions without previous
   * values. Jobs, journals and locks match only a prefix that begins with `kvd/`.
   *
   * @throws KvdError KVD_TOO_LARGE: there are more keys than one range deletion allows. Delete them with `inParts` first,
   *   and then erase the prefix. KVD_BAD_REQUEST: the target is a part of a replicated object.
   *   KVD_FORBIDDEN: the token lacks the permission to erase. If the error has an `erasureId`, the erasure was applied, and only `wait` failed, as with KVD_TIMEOUT.
   */
  async erase<DryRun extends boolean = false>(
    target: EraseTarget,
    options: EraseOptions<DryRun> = {},
  ): Promise<EraseResultOf<DryRun>> {
    return erase(this.caller, toErasureTarget(target), options);
  }

  /** Lists all erasures, with their author and reason, and how far each member has purged its files. */
  async erasures(options: ErasuresOptions = {}): Promise<ErasureReport> {
    return listErasures(this.caller, options);
  }

  /**
   * Waits until every member has purged an erasure from its files. `timeoutMs` defaults to 120,000. Resolves with the
   * members' progress, which names any quarantined directories. Those are never purged.
   *
   * @throws KvdError KVD_TIMEOUT: the message says which members are outstanding, and why. KVD_NOT_FOUND: there is no
   *   such erasure
   */
  async waitForPurge(id: number, options: OperationOptions = {}): Promise<readonly PurgeProgress[]> {
    return waitForPurge(this.caller, id, options);
  }

  /**
   * Atomically adds `delta` to the decimal integer stored under `key`. A missing key counts as 0.
   *
   * The key keeps its expiry time. An expired key is missing, so it is created again without a TTL.
   *
   * @throws KvdError KVD_NOT_AN_INTEGER: the value is not a 64-bit decimal integer, or the sum would overflow
   */
  async add(key: Bytes, delta: number | bigint, options?: MutationOptions): Promise<AddResult> {
    return this.writes.add(key, delta, options);
  }

  /**
   * Begins a transaction, which consists of conditions and two branches. One of the branches is applied atomically, as
   * one revision. See TxnBuilder.
   */
  txn(): TxnBuilder {
    // Options belong to commit(). Reject them if a plain JavaScript caller passes them here.
    checkNoOptions('txn', arguments[0]);
    return this.writes.txn();
  }

  /**
   * Runs a transaction that is given as data instead of being built with txn(). Rejects as TxnBuilder.commit() does.
   */
  async transact(parts: TxnParts, options?: MutationOptions): Promise<TxnResult> {
    return this.writes.transact(parts, options);
  }

  /**
   * Reads the entries of a range in bytewise key order. All entries are read at one revision: `options.revision`, or
   * else the revision at which the first page was read. Pages are fetched on demand; the timeout applies to each page.
   *
   * @throws KvdError KVD_COMPACTED: the revision was compacted before or during the scan
   */
  scan(options: ScanOptions = {}): AsyncGenerator<Entry, void, void> {
    return this.reads.scan(checkObject('scan', options));
  }

  /**
   * Reads the entries of a range as scan() does, into an array.
   *
   * @throws KvdError KVD_TOO_LARGE: there are more than 10,000, and no limit was given
   */
  async list(options: ScanOptions = {}): Promise<Entry[]> {
    return this.reads.list(checkObject('list', options));
  }

  /**
   * Restores a key or a prefix to its state at a revision or a point in time, as one new revision. Keys that were
   * changed or deleted since then are restored, and keys that were created since then are deleted.
   *
   * Leases:
   * - A restored key is attached to its former lease. An unchanged key always keeps its lease.
   * - If that lease has ended or belongs to another token, the key is not restored. `withoutLease` counts these keys,
   *   also in a dry run. But a key that was detached from its lease in time gets its former value.
   *
   * Keys with a TTL get their original expiry time. If that time has passed, or is less than a second away, the result
   * depends on what has happened to the key since:
   * - Its TTL was extended or removed in time. The key gets its former value, and keeps its current lifetime.
   * - Otherwise the value is not restored, and `expired` counts it. If the history shows that the key expired and was
   *   then created again, the new key is deleted.
   *
   * The system keyspace:
   * - Keys below `kvd/` are restored only if the prefix begins with `kvd/`. Job groups keep their order, and workflows
   *   keep the children that the prefix covers, also with `inParts`.
   * - Keys that stand for a running process are never restored or deleted. They are those of locks, elections (also
   *   etcd's), semaphores, group members, workers and instances of replicated objects.
   * - `system` counts the keys that differ, but that one of these two rules has left alone.
   *
   * An erased key is never brought back. Nor is any key of an erased job, and a newer job with its id is left as it is.
   *
   * @throws KvdError KVD_COMPACTED: the history does not go back that far. KVD_CONDITION_FALSE: one of the keys was
   *   changed or erased concurrently. KVD_TOO_LARGE: the changes do not fit in one transaction; see `inParts`
   */
  async restore(options: RestoreOptions): Promise<RestoreResult> {
    return restoreWith(this, checkObject('restore', options));
  }

  /**
   * Counts the keys of a range, now or at a revision.
   *
   * With `at`, it reads the keys in order to omit those that had expired, so it is slower than with `revision`.
   */
  async count(options: CountOptions = {}): Promise<number> {
    return this.reads.count(checkObject('count', options));
  }

  /** Reads the cluster's current revision, from which reads and watches can start. */
  async revision(options?: ReadOptions): Promise<number> {
    return this.reads.revision(options);
  }

  /**
   * Reads the wall-clock time on which the replicas agree, in ms since 1970. Keys with a TTL expire by this clock, so
   * `entry.expiresMs - (await kv.now())` is the time that a key has left.
   *
   * A cluster with a single replica trusts that replica's clock, and follows it at once when it is set or the machine
   * wakes. If the clock was ahead, new TTLs are exact again once it is corrected. Keys that were written meanwhile keep
   * their `expiresMs`.
   *
   * If only two replicas have been reachable since they started, and their clocks disagree, the earlier clock counts. A
   * put with a TTL then fails with KVD_UNAVAILABLE if the clocks are more than a second apart and also more than 5% of
   * the TTL. `kvctl status` reports the clocks.
   */
  async now(options?: OperationOptions): Promise<number> {
    return this.reads.now(options);
  }

  /**
   * Finds the last revision at or before a time. The lookup allows for clocks that were wrong.
   * Revision 0 means that nothing had been stored yet. `madeMs` is when the revision was created, in ms since 1970.
   *
   * Use it to start a watch or history() at the following revision. To read keys as of a time, pass `at` to the read
   * instead, because a read with `revision: 0` is refused if its keys exist by now.
   *
   * @throws KvdError KVD_COMPACTED: the history does not go back that far. KVD_BAD_REQUEST: the time is ambiguous; the
   *   message lists the candidate revisions
   */
  async revisionAt(
    time: Date | number,
    options?: ReadOptions,
  ): Promise<{ revision: number; madeMs: number }> {
    return this.reads.revisionAt(time, options);
  }

  /** @internal Tells a restore how far back a key can be read. */
  compactRevisionOf(key: Uint8Array, options: ReadOptions): Promise<number> {
    return this.reads.compactRevisionOf(key, options);
  }

  /** @internal Resolves a time once, so that kvctl can read several keys at it. */
  pointInTime(at: number): ReturnType<Reads['pointInTime']> {
    return this.reads.pointInTime({ at });
  }

  /**
   * Watches a key range for changes, starting at a revision. Events are delivered in order and exactly once, even when
   * replicas restart or the client fails over to another replica. See Watch.
   *
   *     for await (const event of kv.watch({ prefix: 'config/' })) console.log(event.type, event.keyText(), event.text());
   *
   * @throws KvdError KVD_OVERLOADED: 20,000 watches are open
   */
  watch(options: WatchOptions): Watch {
    const { request, bounds } = toWatchRequest(checkObject('watch', options));
    return this.caller.driver.watches.open(request, bounds, checkSignal(options.signal));
  }

  /**
   * Keeps a continuously updated in-memory copy (a local cache) of part of the keyspace. Resolves when the initial load
   * is complete. `timeoutMs` applies to each page of the initial load, and `signal` aborts only the initial load.
   *
   *     const config = await kv.mirror({ prefix: 'config/' });
   *     config.get('config/colour')?.text();
   */
  async mirror(options: MirrorOptions): Promise<Mirror> {
    return Mirror.open(this.context, options, {}, this.caller.settings.consistency);
  }

  /**
   * Reads the change history of a key range, with the author and reason of each change, from a revision up to the
   * current one. If none of key, prefix, from and to is given, it covers all keys.
   *
   * @throws KvdError KVD_COMPACTED: fromRevision has been compacted
   */
  history(options: HistoryOptions = {}): AsyncGenerator<HistoryRevision, void, void> {
    return this.reads.history(checkObject('history', options));
  }

  /**
   * Returns the journal with this name: an ordered, durable log. It is created by its first append. The name has at
   * most 256 bytes and no slash.
   *
   *     const { index } = await kv.journal('orders').append('…');
   */
  journal(name: string): Journal {
    checkNoOptions('journal', arguments[1]);
    return new Journal(name, this.caller, this.context);
  }

  /** Lists the existing journals in name order. */
  async *journals(options?: ReadOptions): AsyncGenerator<JournalState, void, void> {
    yield* listJournals(this.caller, options);
  }

  /** Returns a handle for the leader election with this name. No request is sent yet. */
  election(name: string): Election {
    checkNoOptions('election', arguments[1]);
    return new Election(this.context, name);
  }

  /**
   * Joins a replicated state machine: an object that is the same in every process, because each process passes the same
   * commands to `apply` in the same order. Resolves when the local copy has applied all earlier commands.
   *
   * A new process loads the latest snapshot and replays the commands since, yielding to the event loop every 10 ms. The
   * client's default timeout does not cut a replay short, but a `timeoutMs` or `signal` of this call does. A snapshot
   * is taken about every 1,000 commands, or sooner if they are large. For a large state, it waits until the log has a
   * quarter of the last snapshot's size.
   */
  // A caller that does not declare its command type gets no type checking for commands, but no compile errors either.
  // oxlint-disable-next-line typescript/no-explicit-any
  async replicate<State extends object, Command = any, Result = unknown>(
    name: string,
    options: ReplicateOptions<State, Command, Result>,
  ): Promise<Replicated<State, Command, Result>> {
    return Replicated.open(this.context, name, options);
  }

  /** Returns a handle for the group with this name, which tracks group membership. No request is sent yet. */
  group(name: string): Group {
    checkNoOptions('group', arguments[1]);
    return new Group(this.context, name);
  }

  /**
   * Returns a handle for the semaphore with this name, which allows `n` holders at a time. No request is sent yet. If
   * clients pass different values of `n`, a waiter obeys the smallest `n` among the holders and the waiters ahead of
   * it.
   */
  semaphore(name: string, n: number): Semaphore {
    checkNoOptions('semaphore', arguments[2]);
    return new Semaphore(this.context, this.semaphoreWaiters, name, n);
  }

  /**
   * Returns a handle for the job queue with this name. No request is sent yet. `Data` and `Result` are the types of the jobs'
   * data and results. With a `schema`, the type of the data is inferred.
   */
  queue<Data = unknown, Result = unknown, Parsed = Jsonified<Data>>(
    name: string,
    options: TypedQueueOptions<Data, Parsed> = {},
  ): Queue<Data, Result, Parsed> {
    const { caller, resources, clusterVersion } = this;
    const eraseById = (
      id: string,
      eraseOptions: EraseJobOptions<boolean>,
    ): Promise<EraseResult | ErasureCount> =>
      eraseJob(caller, this, this.clusterVersion, { type: 'job', queue: name, id }, eraseOptions);
    return new Queue<Data, Result, Parsed>(
      this,
      jobQueryFor(caller, name),
      (keys, readOptions) => countJobs(caller, keys, readOptions),
      eraseById,
      this.deletedJobs,
      resources,
      clusterVersion,
      name,
      options,
    );
  }

  /**
   * Lists the queues that this client may read, in name order, with the number of jobs in each state. A queue is listed
   * while it has a job, a worker, a schedule or a setting.
   */
  async queues(options?: ReadOptions): Promise<QueueSummary[]> {
    return listQueues(this.caller, options);
  }

  /**
   * Finds out whether an operation that failed with outcome 'unknown' was applied. `operation` is its
   * `error.operationId`, or `{ idempotencyKey }`. The answer is final: if the operation has not been applied when the
   * cluster handles this query, it never will be. Any client can call this, until about ten minutes after the client
   * that sent the operation has gone away.
   *
   * The query needs a majority of the replicas. If the cluster uses tokens, it needs the token that sent the operation.
   */
  async outcome(operation: OperationName, options?: OperationOptions): Promise<OperationOutcome> {
    return queryOutcome(this.caller, operation, options);
  }

  /**
   * Compacts the history: discards the versions that were superseded at or before a revision. The state at that
   * revision can still be read, also by time. Earlier states cannot, and a watch can start only after it.
   *
   * @throws KvdError KVD_FUTURE_REVISION: the cluster has not reached the revision
   */
  async compact(revision: number, options?: OperationOptions): Promise<void> {
    if (checkRevision('revision', revision) === 0)
      throw badRequest('revision: compact() needs a revision above 0');
    await this.caller.submitIdempotent({ type: 'compact', revision }, asDone, options);
  }

  /**
   * Sets how much history the cluster keeps. The policy applies to all replicas.
   *
   * @throws KvdError KVD_BAD_REQUEST: a bound is missing, or is not a non-negative integer
   */
  async setRetention(retention: Retention, options?: MutationOptions): Promise<void> {
    const { keepRevisions, keepMs } = checkObject('retention', retention);
    checkFields('setRetention has no option', retention, ['keepRevisions', 'keepMs']);
    checkNonNegativeInteger('keepRevisions', keepRevisions);
    checkNonNegativeInteger('keepMs', keepMs);
    await this.caller.mutate({ type: 'set-retention', keepRevisions, keepMs }, asDone, options);
  }

  /**
   * Waits up to a second for in-flight mutations, releases semaphore permits, leaves groups, returns running jobs to
   * their queues, and disconnects. Leases are no longer kept alive, but are not revoked. So a lock or a leadership stays
   * held until its lease expires, unless you release it first.
   *
   * Other operations reject with KVD_CLOSED. Loops over watches, mirrors, journals and groups end without an error.
   * The call resolves even while the cluster is down. Afterward, no timers or sockets remain.
   *
   * With `timeoutMs`, mutations get half of that time instead of one second, and releasing gets the other half. Closing
   * the connections takes at most another half second.
   */
  async close(options: CloseOptions = {}): Promise<void> {
    const timeoutMs = closeTimeoutOf('close', options);
    const stageMs = Number.isFinite(timeoutMs) ? timeoutMs / 2 : undefined;
    // If close() was called before, releaseAll() returns the promise of that call, which may have a longer timeout.
    await settlesWithin(
      this.resources.releaseAll(() => this.caller.finishWrites(), stageMs),
      timeoutMs,
    );
    await this.caller.driver.close();
  }

  /** Calls `close()`, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }
}

/**
 * Connects to a cluster. Resolves as soon as one of the endpoints has responded; the client discovers the leader
 * automatically. Create one client and share it, and call its close() when the program ends.
 *
 *     const kv = await connect({ endpoints: ['127.0.0.1:15000', '127.0.0.1:15001'] });
 *     await kv.put('greeting', 'hello');
 *     console.log((await kv.get('greeting'))?.text());
 *     await kv.close();
 *
 * @throws KvdError KVD_UNAVAILABLE: no endpoint responded in time; the message gives the result for each.
 *   KVD_BAD_REQUEST: an option is invalid, or TLS is needed: every endpoint requires it, or the token would cross
 *   the network. KVD_UNAUTHENTICATED, KVD_WRONG_CLUSTER,
 *   KVD_PROTOCOL_VERSION: every endpoint rejected the client.
 */
export function connect(options: ConnectOptions): Promise<KvdClient> {
  return KvdClient.connect(options);
}
