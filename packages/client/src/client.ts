/**
 * The client as programs see it. KvdClient documents every operation and hands each call to the part that
 * does it.
 */
import { checkNoOptions, closeTimeoutOf } from '@kvd/protocol';
import type { TxnParts } from '@kvd/protocol';
import { Belongings } from './belongings.js';
import type { Bytes } from './bytes.js';
import { Caller } from './dispatch/caller.js';
import { Dispatcher } from './dispatch/dispatcher.js';
import { Group } from './groups/group.js';
import { Election } from './ownership/election.js';
import type { Entry } from './entry.js';
import { ClusterVersion } from './jobs/cluster-version.js';
import { askJobs } from './jobs/operations.js';
import { Queue, type QueueOptions } from './jobs/queue.js';
import { Leases } from './lease.js';
import { type OpenSocket, openSocket as openClientSocket } from './connection/link.js';
import { Locks } from './ownership/lock.js';
import { Semaphore } from './ownership/semaphore.js';
import { WaitingRooms } from './ownership/waiting-room.js';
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
  bad,
  checkFields,
  checkFlag,
  checkObject,
  checkRevision,
  checkSignal,
  checkWhole,
  toSettings,
} from './checks.js';
import { askOutcome, type OperationName, type OperationOutcome } from './outcome.js';
import type { Parts } from './ownership/ownership.js';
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
 * How much history the cluster keeps. A revision is kept as long as either bound covers it; older ones are
 * compacted in the background. With both bounds 0 nothing is compacted. Until one is set, a cluster keeps
 * a week, within a size.
 */
export interface Retention {
  /** Number of latest revisions to keep. 0: no bound of this kind. */
  readonly keepRevisions: number;
  /** Age in ms, on the cluster's clock, up to which revisions are kept. 0: no bound of this kind. */
  readonly keepMs: number;
}

/** How long a replica may take to welcome the client before the next one is tried. */
const HANDSHAKE_MS = 2_000;

/**
 * A client of a kvd cluster. connect() makes one.
 *
 * Operations can be started without waiting for earlier ones; those under way at the same time take effect in
 * any order. Each is sent again, also to other replicas, until its timeout. A mutation takes effect at most
 * once, however often it is sent. Do not change a Uint8Array that you passed until the call's promise has
 * settled.
 *
 * Every method rejects with a KvdError:
 * - KVD_BAD_REQUEST, KVD_TOO_LARGE: the request can never be done.
 * - KVD_UNAVAILABLE (for reads also KVD_TIMEOUT): no quorum was reached in time. Nothing was done.
 * - KVD_OUTCOME_UNKNOWN: a mutation was sent and not answered in time. It was done once, was not done, or may
 *   yet be done once. Pass `error.operationId` to outcome() to find out.
 * - KVD_SESSION_EXPIRED: the cluster has forgotten this client's session, so it cannot tell whether it did
 *   the mutation.
 * - KVD_OVERLOADED: too many operations are under way. Await some of them first.
 * - KVD_WRONG_CLUSTER: another cluster has taken the place of this client's, as after a restore. The client
 *   is closed; call connect() again.
 * - KVD_CLOSED: the client was closed, or the AbortSignal fired before the request was sent.
 *
 * `error.outcome` is 'not-done' when certainly nothing was done, else 'unknown'. A mutation can end with
 * 'unknown' and any of these codes when an earlier attempt of it was lost.
 */
export class KvdClient {
  /** Leases: each ends with its keys unless it is kept alive. */
  readonly lease: Leases;
  /** Locks with fencing tokens. */
  readonly lock: Locks;
  private readonly caller: Caller;
  private readonly reads: Reads;
  private readonly writes: Writes;
  private readonly parts: Parts;
  private readonly belongings = new Belongings();
  private readonly rooms: WaitingRooms;
  private readonly clusterVersion: ClusterVersion;

  private constructor(caller: Caller) {
    this.caller = caller;
    this.clusterVersion = new ClusterVersion(caller);
    this.reads = new Reads(caller);
    this.writes = new Writes(caller, this.reads);
    this.lease = new Leases(caller);
    const { reads, writes, lease: leases } = this;
    const { over } = caller.dispatcher;
    const { belongings } = this;
    const { timeoutMs } = caller.settings;
    const watch = (options: WatchOptions): Watch => this.watch(options);
    this.parts = { reads, writes, leases, over, timeoutMs, belongings, watch };
    this.lock = new Locks(this.parts);
    this.rooms = new WaitingRooms(this.parts);
  }

  /** As connect(). Tests pass `openSocket` and `random`. */
  static async connect(
    options: ConnectOptions,
    openSocket: OpenSocket = openClientSocket,
    random: () => number = Math.random,
  ): Promise<KvdClient> {
    const settings = toSettings(options);
    const handshakeTimeoutMs = Math.min(HANDSHAKE_MS, settings.connectTimeoutMs);
    const { tls } = settings;
    const open: OpenSocket =
      tls === null
        ? openSocket
        : (address, socketOptions, events) => openSocket(address, { ...socketOptions, tls }, events);
    const dispatcher = new Dispatcher({ ...settings, handshakeTimeoutMs, openSocket: open, random });
    try {
      await dispatcher.connect({
        timeoutMs: settings.connectTimeoutMs,
        countsLookups: options.connectTimeoutMs !== undefined,
        failsFast: checkFlag('failFast', options.failFast),
        signal: options.signal,
      });
    } catch (error) {
      await dispatcher.close();
      throw error;
    }
    return new KvdClient(new Caller(dispatcher, settings));
  }

  /**
   * Stores `value` (0 bytes to 1 MiB) under `key` (1 byte to 4 KiB). Strings are stored as UTF-8.
   *
   * @throws KvdError KVD_CONDITION_FALSE: a condition does not hold. KVD_LEASE_NOT_FOUND: there is
   *   no such lease.
   */
  async put(key: Bytes, value: Bytes, options?: PutOptions): Promise<PutResult> {
    return this.writes.put(key, value, options);
  }

  /**
   * Reads the entry of `key`. Resolves with undefined when the key is absent, or was at `options.revision`.
   *
   * @throws KvdError KVD_COMPACTED: the revision is no longer kept. KVD_FUTURE_REVISION: the cluster has not
   *   reached it.
   */
  async get(key: Bytes, options?: GetOptions): Promise<Entry | undefined> {
    return this.reads.get(key, options);
  }

  /**
   * Deletes one key, or with `{ prefix }` all keys that begin with it, as one mutation. `{ prefix: '' }`
   * means every key.
   *
   * @throws KvdError KVD_CONDITION_FALSE: a condition does not hold
   */
  async delete(key: KeyOrPrefix, options?: DeleteOptions): Promise<DeleteResult> {
    return this.writes.delete(key, options);
  }

  /**
   * Deletes all keys of a range as one mutation. `{ prefix: '' }` means every key; `{}` is refused.
   *
   * @throws KvdError KVD_TOO_LARGE: the range has more than 100,000 keys or 64 MiB. Nothing was done; the
   *   option `inParts` deletes it in several mutations.
   */
  async deleteRange(range: RangeOptions, options?: DeleteRangeOptions): Promise<DeleteResult> {
    return this.writes.deleteRange(range, options);
  }

  /**
   * Adds `delta` to the decimal number that is the value of `key`. An absent key counts as 0.
   *
   * @throws KvdError KVD_NOT_AN_INTEGER: the value is not a decimal number of 64 bits, or the sum would not
   *   be
   */
  async add(key: Bytes, delta: number | bigint, options?: MutationOptions): Promise<AddResult> {
    return this.writes.add(key, delta, options);
  }

  /**
   * Begins a transaction: conditions, and two branches. One of them is done, completely or not at all, as one
   * revision. See TxnBuilder.
   */
  txn(): TxnBuilder {
    checkNoOptions('txn', arguments[0]);
    return this.writes.txn();
  }

  /** Runs a transaction given as data, as parseTxnJson() of @kvd/protocol returns it. */
  async transact(parts: TxnParts, options?: MutationOptions): Promise<TxnResult> {
    return this.writes.transact(parts, options);
  }

  /**
   * Reads the entries of a range in the order of their keys' bytes. All are read at one revision:
   * `options.revision`, or else the one at which the first page was read. Pages are fetched as they are
   * needed; the timeout is for each page.
   *
   * @throws KvdError KVD_COMPACTED: the revision is no longer kept, or was compacted before the scan was
   *   complete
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
   * Makes a key or a folder what it was at a revision or a time, as one new revision: puts back what was changed or
   * deleted, and deletes what is new.
   *
   * @throws KvdError KVD_COMPACTED: the history does not go back so far. KVD_CONDITION_FALSE: one of the keys was changed
   *   meanwhile. KVD_TOO_LARGE: it does not fit into one transaction; see `inParts`
   */
  async restore(options: RestoreOptions): Promise<RestoreResult> {
    return restoreWith(this, checkObject('restore', options));
  }

  /** Counts the keys of a range, now or at a revision. */
  async count(options: CountOptions = {}): Promise<number> {
    return this.reads.count(checkObject('count', options));
  }

  /** Reads the cluster's current revision, from which reads and watches can start. */
  async revision(options?: ReadOptions): Promise<number> {
    return this.reads.revision(options);
  }

  /**
   * Finds the last revision up to a time, although clocks may have been wrong: to read what was there then. Revision 0:
   * nothing had been stored yet.
   *
   * @throws KvdError KVD_COMPACTED: the history does not go back so far. KVD_BAD_REQUEST: several revisions may be meant, and
   *   the message names them
   */
  async revisionAt(
    time: Date | number,
    options?: ReadOptions,
  ): Promise<{ revision: number; madeMs: number }> {
    return this.reads.revisionAt(time, options);
  }

  /**
   * Follows the changes to the keys of a range from a revision on. Events come in order and once each, also
   * when replicas restart or the client goes to another one. See Watch.
   *
   *     for await (const event of kv.watch({ prefix: 'config/' })) console.log(event.type, event.keyText(), event.text());
   *
   * @throws KvdError KVD_OVERLOADED: 20,000 watches are open
   */
  watch(options: WatchOptions): Watch {
    const { request, bounds } = toWatchRequest(checkObject('watch', options));
    return this.caller.dispatcher.watches.open(request, bounds, checkSignal(options.signal));
  }

  /**
   * Keeps a part of the data in memory, always up to date. Resolves when it is whole. `timeoutMs` is for each page
   * that is read until then, and `signal` gives up until then.
   *
   *     const config = await kv.mirror({ prefix: 'config/' });
   *     config.get('config/colour')?.text();
   */
  async mirror(options: MirrorOptions): Promise<Mirror> {
    return Mirror.open(this.parts, options);
  }

  /**
   * Reads what was done to the keys of a range, by whom and why, from a revision on up to the current one.
   * Without any of key, prefix, from and to it covers all keys.
   *
   * @throws KvdError KVD_COMPACTED: fromRevision is no longer kept
   */
  history(options: HistoryOptions = {}): AsyncGenerator<HistoryRevision, void, void> {
    return this.reads.history(checkObject('history', options));
  }

  /**
   * Returns the journal with this name: an ordered, durable log. It begins with its first entry. The name has up to
   * 256 bytes and no slash.
   *
   *     const { index } = await kv.journal('orders').append('…');
   */
  journal(name: string): Journal {
    checkNoOptions('journal', arguments[1]);
    return new Journal(name, this.caller, this.parts);
  }

  /** Lists the journals that have begun, in the order of their names. */
  async *journals(options?: ReadOptions): AsyncGenerator<JournalState, void, void> {
    yield* listJournals(this.caller, options);
  }

  /** Returns the election with this name. It sends nothing yet. */
  election(name: string): Election {
    checkNoOptions('election', arguments[1]);
    return new Election(this.parts, name);
  }

  /**
   * Joins an object that is the same in every process: what `apply` makes of the commands, in one order. Resolves when this
   * copy has everything that was done before.
   */
  // A program that does not say what its commands are gets no help with them, but no errors either.
  // oxlint-disable-next-line typescript/no-explicit-any
  async replicate<State extends object, Command = any, Result = unknown>(
    name: string,
    options: ReplicateOptions<State, Command, Result>,
  ): Promise<Replicated<State, Command, Result>> {
    return Replicated.open(this.parts, name, options);
  }

  /** Returns the group with this name: who is there? It sends nothing yet. */
  group(name: string): Group {
    checkNoOptions('group', arguments[1]);
    return new Group(this.parts, name);
  }

  /**
   * Returns the semaphore with this name, which `n` may hold at once. It sends nothing yet. If others ask for another n at
   * the same time, the smallest n of those who hold it or are before them counts.
   */
  semaphore(name: string, n: number): Semaphore {
    checkNoOptions('semaphore', arguments[2]);
    return new Semaphore(this.parts, this.rooms, name, n);
  }

  /** Returns the queue of jobs with this name. It sends nothing yet. */
  queue<Data = unknown>(name: string, options: QueueOptions = {}): Queue<Data> {
    const { caller, belongings, clusterVersion } = this;
    return new Queue<Data>(this, askJobs(caller, name), belongings, clusterVersion, name, options);
  }

  /**
   * Asks what became of an operation that ended with outcome 'unknown'. An operation that was not done by
   * then never will be. Any client can ask, until about ten minutes after the client that sent the operation
   * is gone.
   */
  async outcome(operation: OperationName, options?: OperationOptions): Promise<OperationOutcome> {
    return askOutcome(this.caller, operation, options);
  }

  /**
   * Forgets old versions at or below a revision. After that no read can ask for them, and no watch can start
   * there.
   *
   * @throws KvdError KVD_FUTURE_REVISION: the cluster has not reached the revision
   */
  async compact(revision: number, options?: OperationOptions): Promise<void> {
    if (checkRevision('revision', revision) === 0) throw bad('revision: compact() needs a revision above 0');
    await this.caller.repeat({ type: 'compact', revision }, asDone, options);
  }

  /** Sets how much history the cluster keeps. */
  async setRetention(retention: Retention, options?: MutationOptions): Promise<void> {
    const { keepRevisions, keepMs } = checkObject('retention', retention);
    checkFields('a retention has no bound', retention, ['keepRevisions', 'keepMs']);
    checkWhole('keepRevisions', keepRevisions);
    checkWhole('keepMs', keepMs);
    await this.caller.mutate({ type: 'set-retention', keepRevisions, keepMs }, asDone, options);
  }

  /**
   * Gives mutations under way a second to finish, gives back permits and memberships, and disconnects. Other operations
   * reject with KVD_CLOSED, watches end, and leases are no longer kept alive.
   * When it resolves, no timer and no socket is left. Leases are not revoked, so a
   * lock stays held until its lease ends: release locks first.
   *
   * With `timeoutMs`, mutations get half of that time in place of the second, and giving back gets the other half. Closing
   * the connections takes at most half a second more.
   */
  async close(options: CloseOptions = {}): Promise<void> {
    const timeoutMs = closeTimeoutOf('close', options);
    const stageMs = Number.isFinite(timeoutMs) ? timeoutMs / 2 : undefined;
    // An earlier call may have begun this with a longer time.
    await settlesWithin(
      this.belongings.giveBackAll(() => this.caller.finishWrites(), stageMs),
      timeoutMs,
    );
    await this.caller.dispatcher.close();
  }
}

/**
 * Connects to a cluster. Resolves as soon as one of the endpoints has answered; the client finds the leader
 * by itself.
 *
 * @throws KvdError KVD_UNAVAILABLE: no endpoint answered in time; the message says what each did.
 *   KVD_BAD_REQUEST: an option is not valid, or every endpoint takes only TLS. KVD_UNAUTHENTICATED,
 *   KVD_WRONG_CLUSTER, KVD_PROTOCOL_VERSION: every endpoint refused the client.
 */
export function connect(options: ConnectOptions): Promise<KvdClient> {
  return KvdClient.connect(options);
}
