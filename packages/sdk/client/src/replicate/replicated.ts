/**
 * A replicated object: an application-defined state machine that has the same state in every process. Each process has
 * an instance of it. do() appends a command to the object's log, and every instance runs it through the application's
 * apply(). The log is a journal: an append-only log stored as one key per entry. A manifest points to the latest
 * snapshot (object-keys.ts). An instance follows both through a mirror, a watch-backed cache of a key range. "Version"
 * here means the version of apply(), which rises once all running instances support a newer one.
 *
 * Rule: every instance applies the same commands in the same order, each exactly once, or starts from the state that
 *   another instance had at one position in that order.
 * Why it holds: the log is a journal, so the cluster assigns each command its index exactly once. A mirror of the log
 *   delivers every new entry in that order. If the mirror had to reload the log, entries may have been trimmed; all
 *   trimmed entries are in the snapshot that the manifest points to, so the instance continues from there. Recent
 *   results are part of the snapshot. They answer a command whose idempotency key (`id`) is a duplicate, and a caller
 *   that was paused while its command was applied.
 * The test that catches a violation: replicate.nightly.test.ts replays what processes did while they were killed and paused,
 * and compares their states at equal log positions.
 */
import { closeTimeoutOf, Fifo, journalIndex, KvdError } from '@kvd/store-protocol';
import { performance, queueMicrotask, setTimeout } from '@kvd/socket';
import { badRequest, checkId, checkObject } from '../checks.js';
import { randomBytes } from 'node:crypto';
import type { Entry } from '../entry.js';
import { Membership } from '../groups/membership.js';
import { Mirror } from '../mirror/mirror.js';
import type { CloseOptions, MutationOptions, OperationOptions } from '../options.js';
import type { ClientContext } from '../client-context.js';
import { settlesWithin } from '../timeouts.js';
import { compare, op } from '../txn.js';
import { TimeSlice } from './time-slice.js';
import { ObjectSnapshotter } from './snapshotter.js';
import { ClusterClock } from './cluster-clock.js';
import { type Apply, type CommandOutcome, ObjectStateMachine, resultOf } from './machine.js';
import { withDeadline } from './with-deadline.js';
import { checkReplicateOptions, type DoOptions, type ReplicateOptions } from './options.js';
import {
  type SnapshotManifest,
  type LogEntry,
  parseEntry,
  parseManifest,
  ObjectKeys,
} from './object-keys.js';
import { deleteSnapshots, readSnapshot, writeSnapshot } from './snapshots.js';

/** A request, made by do(), that is waiting for its result. */
interface PendingRequest {
  /** The application's idempotency key, if it gave one. */
  readonly id: string | undefined;
  /** The command's index in the log, once it is known. */
  logIndex: number | null;
  /** Called with null if the result is no longer available. */
  readonly resolve: (applyResult: CommandOutcome | null) => void;
}

/** An entry of the log that waits to be applied. */
interface QueuedEntry {
  readonly logIndex: number;
  readonly logEntry: LogEntry;
  readonly bytes: number;
}

const DEFAULT_REGISTRATION_TTL_MS = 10_000;
const RETRY_MS = 100;
/** An instance that falls further behind than this skips ahead to the latest snapshot. */
const BACKLOG_BYTES_MAX = 64 * 1024 * 1024;

/**
 * This process's instance of a replicated state machine, as `kv.replicate()` returns it. Read its `state` locally, and
 * change it with do(). See docs/guide/OBJECTS.md for a guide.
 */
export class Replicated<State extends object, Command, Result> {
  /**
   * Fires when this instance cannot continue. Its reason is a KvdError: KVD_LEVEL_TOO_LOW if a version takes effect
   * that this application does not support, KVD_STATE_DIVERGED if apply() produced a different state here than
   * elsewhere.
   */
  readonly signal: AbortSignal;
  private readonly failure = new AbortController();
  private readonly keys: ObjectKeys;
  /** Supplies the timestamp `wallMs` of the commands that this instance submits. */
  private readonly clock: ClusterClock;
  /** Why this instance has ended, whether it failed or was closed. Null while it runs. */
  private endError: KvdError | null = null;
  private machine: ObjectStateMachine | null = null;
  /** The index of the last log entry that was applied; -1 until the first snapshot is loaded. */
  private lastAppliedIndex = -1;
  /** Points to the latest snapshot. Its `through` is the index of the last log entry that the snapshot includes. */
  private manifest: SnapshotManifest | null = null;
  /** True while the state hash in a changed manifest has not been compared with this instance's state. */
  private isManifestNew = false;
  /** The entries that the mirror has delivered, in any order, and that are not in the backlog yet. */
  private readonly receivedEntries = new Map<number, Entry>();
  /** The entries to apply, in log order. */
  private readonly backlog = new Fifo<QueuedEntry>();
  private backlogBytes = 0;
  /** The highest index that has entered the backlog. */
  private lastQueuedIndex = -1;
  private readonly slice = new TimeSlice(() => this.onLogUpdate());
  /** The state hashes that the version entries in the backlog record, by log index. */
  private readonly expectedHashes = new Map<number, string>();
  /** Called once, after the next slice of the backlog has been applied or the instance has ended. */
  private readonly progressCallbacks: (() => void)[] = [];
  private readonly listeners = new Set<(index: number) => void>();
  /** The object's `index` when the listeners were last called. */
  private notifiedIndex = 0;
  /** True once the commands from before this instance joined have been applied. */
  private hasReplayed = false;
  /** The highest log index that was seen deleted. Infinity if the manifest was deleted or moved backward. */
  private highestDeletedIndex = 0;
  /**
   * True at startup and after the mirror has reloaded: entries may have been trimmed unseen, so a snapshot may be
   * needed.
   */
  private mayHaveGap = true;
  private isLoading = false;
  /** The pending requests, by request id. */
  private readonly pendingRequests = new Map<string, PendingRequest>();
  /** This instance's registration: a leased key that holds the highest version it supports. */
  private membership: Membership | null = null;
  /** Mirrors the registrations of all running instances. */
  private instances: Mirror | null = null;
  /** Mirrors the log's entries and the manifest key. */
  private log: Mirror | null = null;
  private snapshotter: ObjectSnapshotter | null = null;

  private constructor(
    private readonly context: ClientContext,
    /** The name of the object. */
    readonly name: string,
    private readonly options: ReplicateOptions<State, Command, Result>,
  ) {
    this.signal = this.failure.signal;
    this.keys = new ObjectKeys(name);
    this.clock = new ClusterClock(context, this.keys.joinMarker);
  }

  /** @internal Resolves when this instance has applied all earlier commands. */
  static async open<State extends object, Command, Result>(
    context: ClientContext,
    name: string,
    options: ReplicateOptions<State, Command, Result>,
  ): Promise<Replicated<State, Command, Result>> {
    if (typeof name !== 'string' || name === '') throw badRequest('a replicated object needs a name');
    checkReplicateOptions(options);
    const { timeoutMs, signal } = options;
    const instance = new Replicated(context, name, options);
    const limits = { timeoutMs: timeoutMs ?? context.timeoutMs, ...(signal !== undefined && { signal }) };
    try {
      const timeoutError = (reason: string): KvdError =>
        new KvdError('KVD_TIMEOUT', `${instance.description} ${reason}`);
      const startedMs = performance.now();
      await withDeadline(instance.start(limits), limits, timeoutError);
      // The client's timeout is for the cluster's responses. Only the caller's own limits cut a replay short.
      await withDeadline(instance.replay(limits), options, timeoutError, startedMs);
      // The object is usable without this snapshot, so a slow one does not fail the call.
      const upgradeSaved = instance.snapshotter?.upgradeSaved ?? Promise.resolve();
      await withDeadline(upgradeSaved, limits, timeoutError, startedMs).catch(() => undefined);
      return instance;
    } catch (error) {
      void instance.shutDown(error as KvdError);
      throw error;
    }
  }

  /**
   * The current state. It is frozen: later commands produce a new state object. For that, each object and array that
   * changes between two reads is copied once. select() avoids this cost.
   */
  get state(): Readonly<State> {
    return this.requireMachine().frozenState() as State;
  }

  /**
   * Returns a copy of what `selector` picks from the current state. It costs only what the selector reads, so use it
   * for frequent reads of a large state. The selector must be synchronous, and must not keep its argument.
   *
   * @throws KvdError KVD_BAD_REQUEST: the selector returned an object that is not JSON
   */
  select<T>(selector: (state: Readonly<State>) => T): T {
    if (typeof selector !== 'function') throw badRequest('select: expected a function');
    return this.requireMachine().select((state) => selector(state as State)) as T;
  }

  /**
   * Calls `listener` with the new `index` after commands have been applied to this instance. One call may cover several
   * commands, including rejected ones. An exception in the listener is an uncaught exception, and does not
   * affect the object.
   *
   * @returns the function that unsubscribes
   */
  onChange(listener: (index: number) => void): () => void {
    if (typeof listener !== 'function') throw badRequest('onChange: expected a function');
    this.requireMachine();
    const subscription = (index: number): void => listener(index);
    this.listeners.add(subscription);
    return () => void this.listeners.delete(subscription);
  }

  /** The number of commands passed to apply(). Instances with the same index have the same state. */
  get index(): number {
    return this.requireMachine().checkpoint.index;
  }

  /** The version currently in effect. */
  get version(): number {
    return this.requireMachine().checkpoint.version;
  }

  /**
   * Applies a command exactly once, and resolves with the result of apply().
   *
   * If a rejection comes from an earlier call with the same `id`, or from a snapshot, its `cause` has only the name and
   * message of the error.
   *
   * @throws KvdError KVD_REJECTED: apply() threw; that is the error's `cause`. Nothing has changed. KVD_BAD_REQUEST: the
   *   command is not JSON. KVD_RESULT_LOST: it was applied, but its result is not JSON. KVD_IDEMPOTENCY_CONFLICT: the `id`
   *   was used for a different command.
   *   KVD_OUTCOME_UNKNOWN: the result did not arrive in time, or this process was paused for too long. Retry with the
   *   same id.
   */
  async do(command: Command, options: DoOptions = {}): Promise<Result> {
    const { id, ...mutationOptions } = checkObject('options', options);
    checkId(id);
    this.requireMachine();
    const requestId = randomBytes(16).toString('hex');
    const logEntry = {
      type: 'command',
      call: requestId,
      command,
      wallMs: this.clock.nowMs,
      ...(id !== undefined && { id }),
    } as const;
    const { timeoutMs = this.context.timeoutMs, signal } = mutationOptions;
    const limits = { timeoutMs, ...(signal !== undefined && { signal }) };
    const startedMs = performance.now();
    const outcomeUnknownError = (reason: string): KvdError =>
      new KvdError('KVD_OUTCOME_UNKNOWN', `the result of ${this.description} ${reason}`);
    const resultPromise = new Promise<CommandOutcome | null>((resolve) => {
      this.pendingRequests.set(requestId, { id, logIndex: null, resolve });
    });
    const waitForResult = (): Promise<CommandOutcome | null> =>
      withDeadline(resultPromise, limits, outcomeUnknownError, startedMs);
    try {
      // The write enforces the timeout and the signal itself, and its error says whether anything was sent. So the
      // deadline for the result is checked only after the write has succeeded, or failed with an unknown outcome.
      const resultAfterWrite = this.appendCommand(logEntry, mutationOptions).then(
        waitForResult,
        (error: KvdError) => (error.outcome === 'unknown' ? waitForResult() : Promise.reject(error)),
      );
      const applyResult = await Promise.race([resultPromise, resultAfterWrite]);
      if (applyResult === null) throw outcomeUnknownError('is no longer available');
      return resultOf(applyResult) as Result;
    } finally {
      this.pendingRequests.delete(requestId);
    }
  }

  /** Resolves when this instance has applied every command that completed before this call. */
  async sync(options: OperationOptions = {}): Promise<void> {
    this.requireMachine();
    const startedMs = performance.now();
    // The log mirror closes when this instance ends, but only the instance has the real cause.
    await this.log?.sync(options).catch((error: unknown) => {
      throw this.endError ?? error;
    });
    const timeoutError = (reason: string): KvdError =>
      new KvdError('KVD_TIMEOUT', `${this.description} ${reason}`);
    await withDeadline(
      this.waitForSnapshotLoad(),
      { timeoutMs: this.context.timeoutMs, ...options },
      timeoutError,
    );
    await withDeadline(this.waitForBacklog(), options, timeoutError, startedMs);
    this.requireMachine();
  }

  /**
   * Closes this instance. The object remains in the cluster. Waits for the cluster for up to `timeoutMs`, by default
   * the client's timeout. If that elapses, other instances see this one leave when its `ttlMs` expires.
   */
  async close(options: CloseOptions = {}): Promise<void> {
    const timeoutMs = closeTimeoutOf('close', options);
    await settlesWithin(
      this.shutDown(new KvdError('KVD_CLOSED', `${this.description} was closed`)),
      timeoutMs,
    );
  }

  /** Calls `close()`, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  private get description(): string {
    return `object '${this.name}'`;
  }

  /** @throws KvdError This instance cannot continue */
  private requireMachine(): ObjectStateMachine {
    if (this.endError !== null) throw this.endError;
    if (this.machine === null)
      throw new KvdError('KVD_INTERNAL', `${this.description} has no state`, 'not-done');
    return this.machine;
  }

  // Startup

  private async start(limits: OperationOptions): Promise<void> {
    try {
      await this.join(limits);
    } finally {
      // The object may have failed while this call waited.
      if (this.endError !== null) void this.shutDown(this.endError);
    }
  }

  /** Registers this instance, opens the mirrors, creates the object if it is new, and loads its snapshot. */
  private async join(limits: OperationOptions): Promise<void> {
    const { context, keys } = this;
    const { version, ttlMs = DEFAULT_REGISTRATION_TTL_MS } = this.options;
    const id = randomBytes(8).toString('hex');
    // Every join rewrites this key, so that a transaction can check that no instance has joined (snapshotter.ts).
    const extraOperations = [op.put(keys.joinMarker, '')];
    // An instance that was paused rejoins, and resets its clock when it does.
    const onJoined = (revision: number, options: OperationOptions) => this.clock.set(revision, options);
    const spec = { id, key: keys.instances + id, value: String(version), ttlMs, extraOperations, onJoined };
    this.membership = await Membership.join(context, spec, limits);
    const opening = [this.mirrorInstances(limits), this.mirrorLog(limits)] as const;
    // If one fails, the other must have settled before shutDown() can close it.
    await Promise.allSettled(opening);
    const [instances, log] = await Promise.all(opening);
    this.snapshotter = new ObjectSnapshotter(context, keys, this.membership, instances, log);
    this.membership.signal.addEventListener('abort', () =>
      this.fail(this.membership?.signal.reason as KvdError),
    );
    while (this.manifest === null && this.endError === null)
      await this.createObject(this.snapshotter, limits);
    this.onLogUpdate();
    await this.waitForSnapshotLoad();
  }

  /** Applies the commands that follow the snapshot, and activates this program's version if it can. */
  private async replay(limits: OperationOptions): Promise<void> {
    await this.waitForBacklog();
    this.hasReplayed = true;
    const snapshotter = this.snapshotter as ObjectSnapshotter;
    const { oldestVersion = 1 } = this.options;
    const deadlineMs = performance.now() + (limits.timeoutMs ?? 0);
    // The log was read after this call began, so only a version that takes effect now can be missing from it.
    while (this.version < snapshotter.commonVersion) {
      // A program without the rules in effect cannot wait for the oldest instance. It retries if another one joins.
      if (snapshotter.isOldestInstance || this.version < oldestVersion)
        await withDeadline(
          snapshotter.raiseVersion(this.requireMachine(), this.lastAppliedIndex),
          limits,
          (reason) => new KvdError('KVD_TIMEOUT', `${this.description} ${reason}`),
        );
      await this.sync(limits);
      if (this.version >= oldestVersion || performance.now() > deadlineMs) break;
    }
    if (this.version < oldestVersion) throw this.missingRulesError();
  }

  private async mirrorInstances(limits: OperationOptions): Promise<Mirror> {
    const onUpdate = (): void => this.onInstancesUpdate();
    this.instances = await Mirror.open(
      this.context,
      { prefix: this.keys.instances, ...limits },
      { onUpdate },
    );
    return this.instances;
  }

  private async mirrorLog(limits: OperationOptions): Promise<Mirror> {
    this.log = await Mirror.open(
      this.context,
      { prefix: this.keys.log, ...limits },
      {
        onChange: (_, before, entry) => this.onKeyChange(before, entry),
        onReplaced: () => (this.mayHaveGap = true),
        onUpdate: () => this.onLogUpdate(),
      },
    );
    return this.log;
  }

  /** Creates the object, unless another process does so first. */
  private async createObject(snapshotter: ObjectSnapshotter, limits: OperationOptions): Promise<void> {
    const { context, keys } = this;
    const state = checkObject('initial()', this.options.initial());
    const machine = ObjectStateMachine.create(this.applyFunction, state, snapshotter.commonVersion);
    // The initial state is stored as a snapshot that includes no log entries.
    const id = keys.newSnapshotId(0);
    const { text, hash } = machine.serialize();
    const size = await writeSnapshot(context, keys, id, text, limits);
    const manifest: SnapshotManifest = { id, through: 0, ...size, hash };
    const created = await context.writes.transact(
      {
        compares: [compare.absent(keys.manifest), snapshotter.noInstanceJoined],
        success: [op.put(keys.manifest, JSON.stringify(manifest))],
        failure: [],
      },
      limits,
    );
    if (!created.succeeded) await deleteSnapshots(context, keys, { only: id });
    await Promise.all([this.instances?.sync(limits), this.log?.sync(limits)]);
  }

  private get applyFunction(): Apply<object, unknown, unknown> {
    const { options } = this;
    return (state, command, context) => options.apply(state as State, command as Command, context);
  }

  /** Resolves when no snapshot load is pending, or when this instance has ended. */
  private async waitForSnapshotLoad(): Promise<void> {
    while (this.mayHaveGap && this.endError === null) await this.nextProgress();
  }

  /** Resolves when the entries that are in the backlog now have been applied, or when this instance has ended. */
  private async waitForBacklog(): Promise<void> {
    const { lastQueuedIndex } = this;
    while (this.lastAppliedIndex < lastQueuedIndex && this.endError === null) await this.nextProgress();
  }

  private nextProgress(): Promise<void> {
    return new Promise((resolve) => this.progressCallbacks.push(resolve));
  }

  // The log

  /** Records the change of one key in the log mirror: the manifest, or a log entry. onLogUpdate() then acts on it. */
  private onKeyChange(before: Entry | undefined, entry: Entry | undefined): void {
    const { key = '' } = entry ?? before ?? {};
    if (key === this.keys.manifest) {
      const manifest = entry === undefined ? null : parseManifest(entry.text());
      if (entry !== undefined && manifest === null) return this.failAsEdited(`the key ${key} is not valid`);
      if (manifest === null || manifest.through < (this.manifest?.through ?? 0))
        // The object was deleted or restored to an older state. This makes onLogUpdate() end the instance.
        this.highestDeletedIndex = Number.POSITIVE_INFINITY;
      this.manifest = manifest ?? this.manifest;
      this.isManifestNew = true;
      return;
    }
    const logIndex = journalIndex(this.keys.log, key);
    if (logIndex === null) return;
    if (entry === undefined) this.highestDeletedIndex = Math.max(this.highestDeletedIndex, logIndex);
    else if (before === undefined) this.receivedEntries.set(logIndex, entry);
  }

  /** Catches up: loads a snapshot if entries are missing, applies the new entries, and checks for divergence. */
  private onLogUpdate(): void {
    const { log, manifest, snapshotter } = this;
    if (this.endError !== null || log === null || snapshotter === null || manifest === null) return;
    if (log.signal.aborted) return this.fail(log.signal.reason as KvdError);
    if (this.backlogBytes > BACKLOG_BYTES_MAX) this.mayHaveGap = true;
    if (this.mayHaveGap) {
      if (this.isLoading) return;
      if (manifest.through > this.lastAppliedIndex) return void this.loadSnapshot(manifest);
      this.mayHaveGap = false;
    }
    this.queueReceivedEntries();
    while (this.backlog.length > 0 && this.endError === null && this.slice.hasTime())
      this.applyEntry(this.backlog.shift() as QueuedEntry);
    if (this.endError !== null) return;
    // Entries are trimmed only once a snapshot includes them, so something else deleted these.
    if (this.highestDeletedIndex > manifest.through)
      return this.fail(
        new KvdError(
          'KVD_STATE_DIVERGED',
          `${this.description} was deleted or restored. Join it again`,
          'not-done',
        ),
      );
    if (this.isManifestNew && manifest.through <= this.lastAppliedIndex) {
      this.isManifestNew = false;
      if (!snapshotter.verifyManifest(manifest)) return this.failAsDiverged();
    }
    this.saveAfterUpgrade();
    if (!this.isManifestNew) void snapshotter.saveIfDue(manifest);
    for (const callback of this.progressCallbacks.splice(0)) callback();
    this.notifyListeners();
  }

  private queueReceivedEntries(): void {
    const entries = [...this.receivedEntries].sort(([a], [b]) => a - b);
    this.receivedEntries.clear();
    for (const [logIndex, entry] of entries) {
      if (logIndex <= Math.max(this.lastAppliedIndex, this.lastQueuedIndex)) continue;
      let logEntry: LogEntry;
      try {
        logEntry = parseEntry(entry.text());
      } catch (error) {
        return this.fail(error as KvdError);
      }
      // A program may have dropped, or changed, rules that it is about to need.
      if (logEntry.type === 'version' && logEntry.before)
        this.expectedHashes.set(logEntry.before.through, logEntry.before.hash);
      this.backlog.push({ logIndex, logEntry, bytes: entry.value.length });
      this.backlogBytes += entry.value.length;
      this.lastQueuedIndex = logIndex;
    }
  }

  /** Applies an entry of the log: a command, a snapshot marker ('mark', see snapshotter.ts), or a new version. */
  private applyEntry({ logIndex, logEntry, bytes }: QueuedEntry): void {
    const { machine, snapshotter } = this;
    this.backlogBytes -= bytes;
    // A snapshot may have been loaded since the entry was queued.
    if (machine === null || snapshotter === null || logIndex <= this.lastAppliedIndex) return;
    const expectedHash = this.expectedHashes.get(this.lastAppliedIndex);
    if (expectedHash !== undefined && expectedHash !== machine.hash()) return this.failAsDiverged();
    this.lastAppliedIndex = logIndex;
    snapshotter.countAppliedEntry(bytes);
    if (logEntry.type === 'command') {
      const { oldestVersion = 1 } = this.options;
      if (machine.checkpoint.version < oldestVersion) return this.fail(this.missingRulesError());
      const outcome = machine.applyCommand(logEntry);
      this.pendingRequests.get(logEntry.call)?.resolve(outcome);
    } else if (logEntry.type === 'mark') snapshotter.onSnapshotMarker(logIndex, logEntry.writer, machine);
    else if (logEntry.version > machine.checkpoint.version) {
      machine.setVersion(logEntry.version);
      // An earlier release, whose entry has no hash, takes no snapshot. An instance that was running must do it instead.
      snapshotter.onVersion(logIndex, this.hasReplayed && logEntry.before === undefined);
      this.checkVersion(machine);
    }
  }

  private notifyListeners(): void {
    const { index } = this;
    if (index === this.notifiedIndex) return;
    this.notifiedIndex = index;
    // A listener may subscribe or unsubscribe others.
    for (const listener of Array.from(this.listeners)) {
      try {
        if (this.listeners.has(listener)) listener(index);
      } catch (error) {
        queueMicrotask(() => {
          throw error;
        });
      }
    }
  }

  /** Loads a snapshot, because log entries have been trimmed. */
  private async loadSnapshot(manifest: SnapshotManifest): Promise<void> {
    this.isLoading = true;
    try {
      const text = await readSnapshot(this.context, this.keys, manifest, {});
      if (text === null) {
        // A snapshot is deleted only after the manifest points to a newer one.
        await this.log?.sync();
        if (this.manifest?.id === manifest.id) this.failAsEdited('parts of its snapshot are missing');
      } else this.installSnapshot(manifest, text);
    } catch {
      // The cluster may be unavailable. If that is permanent, the mirror ends.
    }
    this.isLoading = false;
    if (this.lastAppliedIndex < manifest.through)
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    this.onLogUpdate();
  }

  private installSnapshot(manifest: SnapshotManifest, snapshot: string): void {
    try {
      this.machine = ObjectStateMachine.parse(this.applyFunction, snapshot);
    } catch {
      return this.failAsEdited('its snapshot is not valid');
    }
    this.lastAppliedIndex = manifest.through;
    this.snapshotter?.onSnapshotLoaded();
    this.checkVersion(this.machine);
    for (const requestId of this.pendingRequests.keys()) this.resolveFromCache(requestId);
  }

  /** Ends this instance if the version in effect is newer than the application supports. */
  private checkVersion({ checkpoint }: ObjectStateMachine): void {
    const { version } = this.options;
    if (checkpoint.version <= version) return;
    const message = `${this.description} has version ${checkpoint.version} from command ${checkpoint.index + 1} on, but this program supports only version ${version}`;
    this.fail(new KvdError('KVD_LEVEL_TOO_LOW', message, 'not-done'));
  }

  /** Called when instances join or leave. Activates a newer version if all of them now support it. */
  private onInstancesUpdate(): void {
    const { machine, snapshotter } = this;
    if (machine === null || !this.hasReplayed || this.endError !== null || !snapshotter?.isOldestInstance)
      return;
    void snapshotter.raiseVersion(machine, this.lastAppliedIndex);
    this.saveAfterUpgrade();
  }

  private saveAfterUpgrade(): void {
    const { manifest, machine } = this;
    // A state that has yet to be compared with the current snapshot must not replace it.
    if (manifest === null || machine === null || this.endError !== null || this.isManifestNew) return;
    this.snapshotter?.saveAfterUpgrade(manifest, machine, this.lastAppliedIndex, () =>
      this.saveAfterUpgrade(),
    );
  }

  private missingRulesError(): KvdError {
    const { version, index } = this;
    const message = `${this.description} needs the rules of version ${version} for command ${index + 1}, but this program's oldestVersion is ${this.options.oldestVersion}. Stop the programs of version ${version}, and open the object once with a program that has both the old and the new rules`;
    return new KvdError('KVD_LEVEL_TOO_LOW', message, 'not-done');
  }

  // Pending requests

  /** Appends the command to the log, and records its index in the pending request. `call` is the request id. */
  private async appendCommand(
    logEntry: LogEntry & { readonly call: string },
    options: MutationOptions,
  ): Promise<void> {
    const txn = { compares: [], success: [this.keys.append(logEntry)], failure: [] };
    const [result] = (await this.context.writes.transact(txn, options)).results;
    const pendingRequest = this.pendingRequests.get(logEntry.call);
    if (pendingRequest === undefined || result?.type !== 'appended') return;
    pendingRequest.logIndex = result.index;
    if (pendingRequest.logIndex <= this.lastAppliedIndex) this.resolveFromCache(logEntry.call);
  }

  /**
   * Resolves a request from the result cache, because its command may be in the snapshot that this instance loaded.
   * Resolves it with null if the command is known to be applied but its result is no longer cached.
   */
  private resolveFromCache(requestId: string): void {
    const pendingRequest = this.pendingRequests.get(requestId);
    const applyResult = this.machine?.cachedResult(requestId, pendingRequest?.id);
    if (applyResult !== undefined) pendingRequest?.resolve(applyResult);
    else if (pendingRequest?.logIndex !== null && (pendingRequest?.logIndex ?? 0) <= this.lastAppliedIndex)
      pendingRequest?.resolve(null);
  }

  // Shutdown

  private failAsDiverged(): void {
    const message = `${this.description} has diverged from the other copies: apply() is not deterministic, or the rules of a version were changed or removed while commands still needed them`;
    this.fail(new KvdError('KVD_STATE_DIVERGED', message));
  }

  private failAsEdited(reason: string): void {
    const message = `${this.description} cannot be read: ${reason}. Were its keys edited by hand? Restore or delete them`;
    this.fail(new KvdError('KVD_STATE_DIVERGED', message, 'not-done'));
  }

  private fail(error: KvdError): void {
    if (this.endError !== null) return;
    void this.shutDown(error);
    this.failure.abort(error);
  }

  /** Ends everything. Never rejects. */
  private async shutDown(error: KvdError): Promise<void> {
    this.endError ??= error;
    for (const callback of this.progressCallbacks.splice(0)) callback();
    this.listeners.clear();
    this.log?.close();
    this.instances?.close();
    for (const pendingRequest of this.pendingRequests.values()) pendingRequest.resolve(null);
    await Promise.all([
      this.membership?.leave().catch(() => undefined),
      this.snapshotter && settlesWithin(this.snapshotter.upgradeSaved, this.context.timeoutMs),
    ]);
  }
}
