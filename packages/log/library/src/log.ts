/** The object that an application holds: the calls and the events of its replica. */
import { AsyncResource } from 'node:async_hooks';
import { EventEmitter } from 'node:events';
import type { Readable } from 'node:stream';
import type {
  AddMemberOptions,
  BackupOptions,
  CallOptions,
  CommandEvents,
  EntriesOptions,
  EventsOptions,
  LeaderTask,
  LogEntry,
  MachineStatus,
  ReadContext,
  SubmitOptions,
  UncertainLogEntry,
} from '@kvd/machine';
import { checkNoOptions, type KvdError } from '@kvd/protocol';
import { setImmediate } from '@kvd/socket';

/** The events of a {@link Log}. Listeners run outside the log's main loop, so they may call any of its methods. */
export interface LogEvents {
  /**
   * This replica has become the leader, or has ceased to be it. The values alternate, beginning with true. A replica
   * that already leads when `openLog()` resolves reports that in the next turn of the event loop.
   */
  leadership: [isLeader: boolean];
  /** Commands were applied, or the state was restored or migrated. Several changes may be reported as one, with the latest index. */
  change: [index: number];
  /**
   * The replica has stopped, because its machine or its disk failed. Its directory and port are already released, so the
   * listener may open the log again, with a new machine. Without a listener, the error becomes a process warning.
   */
  error: [error: KvdError];
  /** The last event. It follows `close()`, an `error`, or the removal of this replica from the cluster. */
  close: [];
}

/** What a Log needs from log-host.ts. It is declared here to keep the internals out of the published types. */
interface RunningHost<Command, Result> {
  readonly replica: Pick<
    Log<Command, Result>,
    'submit' | 'read' | 'whileLeader' | 'backup' | 'addMember' | 'removeMember' | 'transferLeadership'
  > & {
    entries(options?: EntriesOptions<boolean>): AsyncGenerator<UncertainLogEntry<Command>>;
    events(options?: EventsOptions): AsyncGenerator<CommandEvents>;
    status(): MachineStatus;
    observer: { isActive(): boolean; onApplied(index: number): void } | null;
  };
  readonly address: string | null;
  readonly isLeader: boolean;
  readonly ended: Promise<KvdError | null>;
  onChange: () => void;
  metrics(): Promise<string>;
  close(): void;
}

/**
 * One replica of a replicated log, as returned by {@link openLog}. Its methods work at any replica, not only at the leader.
 * Once it is closed, all but `status()` and `close()` fail with KVD_CLOSED.
 */
export class Log<Command = unknown, Result = unknown, Event = unknown> extends EventEmitter<LogEvents> {
  /** The id of this replica. */
  readonly id: number;
  /** The HOST:PORT at which peers reach this replica, or null if it has no port. */
  readonly address: string | null;
  readonly #host: RunningHost<Command, Result>;
  readonly #replica: RunningHost<Command, Result>['replica'];
  readonly #closed: Promise<void>;
  #wasLeader = false;
  /** The index for the `change` event that is scheduled, if there is one. */
  #changedIndex: number | null = null;

  /** @internal */
  constructor(host: RunningHost<Command, Result>) {
    super();
    this.#host = host;
    this.#replica = host.replica;
    this.id = host.replica.status().id;
    this.address = host.address;
    this.#closed = host.ended.then((failure) => this.#reportEnd(failure));
    host.onChange = () => this.#reportLeadership();
    host.replica.observer = {
      isActive: () => this.listenerCount('change') > 0,
      onApplied: (index) => this.#reportChange(index),
    };
    this.#reportLeadership();
  }

  /**
   * Whether this replica believes that it leads. During a network partition, two replicas may believe so for a moment.
   * Use it to avoid duplicate work, and let a command decide whatever must happen only once.
   */
  get isLeader(): boolean {
    return this.#host.isLeader;
  }

  /**
   * Appends a command to the log. Resolves with the result of `apply()` once a quorum has the command on disk and this
   * replica has applied it. Commands that are submitted at one replica are applied in that order, each at most once.
   *
   * Commands and results are what MessagePack carries, including `Uint8Array`. `apply()` receives a copy, in which
   * a `Uint8Array` owns its `buffer`, and a small `Buffer` may share it with others.
   *
   * @throws KvdError KVD_REJECTED: `apply()` threw a Rejection. KVD_OUTCOME_UNKNOWN: the command may have been applied,
   *   or may still be; if it has an `id`, submit it again. KVD_RESULT_LOST: it was applied, but its result is too large,
   *   or a crash lost it.
   *   Nothing was done after KVD_UNAVAILABLE (no leader), KVD_OVERLOADED (too many pending commands), KVD_TOO_LARGE,
   *   KVD_BAD_REQUEST or KVD_IDEMPOTENCY_CONFLICT.
   */
  submit(command: Command, options?: SubmitOptions): Promise<Result> {
    return this.#replica.submit(command, options);
  }

  /**
   * A linearizable read, which writes nothing. Waits until this replica has applied every command that was acknowledged
   * before the call, then calls `reader` and resolves with its result. `reader` must not change the state. If it awaits
   * anything, later commands may be applied meanwhile. It gets the state's position in the log, after which `entries()` can continue.
   *
   * @throws KvdError KVD_TIMEOUT: no quorum confirmed the read in time, or this replica did not catch up.
   *   KVD_OVERLOADED: too many reads are pending. An error of `reader` is passed on.
   */
  read<T>(reader: (context: ReadContext) => T, options?: CallOptions): Promise<Awaited<T>> {
    if (typeof reader !== 'function') return this.#replica.read(reader, options);
    // Reads are served in batches, but each reader must see its own caller's AsyncLocalStorage.
    const caller = new AsyncResource('kvd-log-read');
    return this.#replica.read((context) => caller.runInAsyncScope(reader, undefined, context), options);
  }

  /**
   * Yields exactly what `apply()` has received, in order and leaving out nothing, including the commands that it rejected, and then
   * waits for more. All replicas yield the same, so a reader can continue at another. The commands are read from disk, so a
   * slow reader costs no memory and delays nothing.
   *
   * @example
   * for await (const { index, command } of log.entries({ from: 41 })) console.log(index, command);
   *
   * @throws KvdError KVD_COMPACTED: the next command is no longer at this replica (`firstIndex`, `retainBytes`), or
   *   a restore or a recovery has undone a command before `from`. Start again from `read()`.
   *   KVD_CLOSED: the signal has fired, or the log is closed. KVD_STATE_DIVERGED: this replica differs from the majority.
   *   KVD_STORAGE: the log on this replica's disk cannot be read. If only some commands are missing, the error's `nextIndex`
   *   is the first one after them. KVD_OUTCOME_UNKNOWN: it is not known whether the command at the error's `index` was rejected.
   */
  entries(options?: EntriesOptions): AsyncGenerator<LogEntry<Command>>;
  /** With `unknownOutcomes`, an entry may lack `rejected`. */
  entries(options: EntriesOptions<boolean>): AsyncGenerator<UncertainLogEntry<Command>>;
  entries(options?: EntriesOptions<boolean>): AsyncGenerator<UncertainLogEntry<Command>> {
    return this.#replica.entries(options);
  }

  /**
   * Yields the events that `apply()` has emitted, one item for each command that has any, in order, and then waits for more. An index has
   * the same events at every replica and at every time. So a consumer that stores its last index with its own changes gets each exactly once.
   *
   * @example
   * for await (const { index, events } of log.events({ from: 41 })) console.log(index, events);
   *
   * @throws KvdError as `entries()` does. KVD_COMPACTED means that events from that index on are gone, or that a restore has undone some.
   */
  events(options?: EventsOptions): AsyncGenerator<CommandEvents<Event>> {
    return this.#replica.events(options) as AsyncGenerator<CommandEvents<Event>>;
  }

  /**
   * Runs `task` whenever this replica has become the leader, and has applied all that earlier leaders have committed. Its
   * signal fires when that leadership ends or the log closes. The task is not started again before its last run has ended.
   * If it throws while it should still run, that becomes a process warning, and it is started again after a second.
   *
   * A deposed leader's task may overlap with its successor's for a moment, so give side effects an idempotency key.
   *
   * @returns the function that stops the task for good
   * @throws KvdError KVD_CLOSED if the log is closed
   */
  whileLeader(task: LeaderTask): () => void {
    return this.#replica.whileLeader(typeof task === 'function' ? AsyncResource.bind(task) : task);
  }

  /** This replica's view of the cluster. It asks no other replica, so it also works without a quorum. */
  async status(): Promise<MachineStatus> {
    const status = this.#replica.status();
    return this.address === null
      ? { ...status, members: status.members.map((member) => ({ ...member, address: '' })) }
      : status;
  }

  /**
   * This replica's metrics in the Prometheus text format (docs/reference/METRICS.md). It asks no other replica. Metrics of
   * the process are left to the application.
   */
  async metrics(): Promise<string> {
    checkNoOptions('metrics()', arguments[0]);
    return this.#host.metrics();
  }

  /**
   * Returns a backup for {@link restoreLog}, as a stream. It has every command that was acknowledged before the call, and
   * commands go on meanwhile. The replica first writes a snapshot, unless its latest is current.
   *
   * Read the stream to its end, or destroy it. It fails with KVD_CLOSED if the log closes first.
   *
   * @example
   * await pipeline(await log.backup(), fs.createWriteStream('ledger.backup', { mode: 0o600, flush: true }));
   *
   * @throws KvdError KVD_TIMEOUT: no quorum confirmed the call in time, this replica did not catch up, or no snapshot can
   *   be written. KVD_BAD_REQUEST: this replica is a witness.
   */
  backup(options?: BackupOptions): Promise<Readable> {
    return this.#replica.backup(options);
  }

  /**
   * Adds the replica `id`, which was opened with `join`. Call it at a member. Resolves once `id` has caught up and votes.
   * If `id` is a learner, this promotes it.
   *
   * With `learner`, it resolves once `id` is a member and, unless it is down, has applied the cluster's commands. A voter is never demoted.
   *
   * @throws KvdError KVD_MEMBERS_REFUSED: the change is not possible now, a running member has that id, or the replica has
   *   stopped itself, as a program does whose `version` is too old. The message says why. A learner that this call has added
   *   is then removed again. KVD_UNAVAILABLE: no quorum was connected for five seconds before the change began.
   */
  addMember(id: number, options?: AddMemberOptions): Promise<void> {
    return this.#replica.addMember(id, options);
  }

  /**
   * Removes the member `id`, which may be down. Its log closes itself, and its directory cannot be opened again. If
   * `id` is not a member, there is nothing to do, so the call can be repeated.
   *
   * @throws KvdError KVD_MEMBERS_REFUSED: the cluster would lose its quorum, or another change must finish first.
   *   KVD_UNAVAILABLE: no quorum was connected for five seconds before the change began.
   */
  removeMember(id: number, options?: CallOptions): Promise<void> {
    return this.#replica.removeMember(id, options);
  }

  /**
   * Makes the voter `id` the leader. Resolves when it leads, at once if it does already.
   *
   * @throws KvdError if `id` is not a voter, does not take over in time, or no quorum is connected for five seconds
   */
  transferLeadership(id: number, options?: CallOptions): Promise<void> {
    return this.#replica.transferLeadership(id, options);
  }

  /**
   * Stops this replica, which remains a member. A leader first hands over its leadership. Resolves once the directory
   * and the port are released, after which the machine is not called. It never rejects, and may be called again.
   *
   * A running `snapshot()` or `restore()` is ended at its next chunk. One that takes more than three seconds for that is
   * left running, except for the `restore()` of a machine with its own storage, which is always awaited.
   *
   * If the snapshot was deleted, or the replica has found a later command damaged, it first takes a snapshot, and waits
   * up to a minute for that.
   */
  close(): Promise<void> {
    this.#host.close();
    return this.#closed;
  }

  /** Calls `close()`, for `await using`. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #reportLeadership(): void {
    const { isLeader } = this;
    if (isLeader === this.#wasLeader) return;
    this.#wasLeader = isLeader;
    setImmediate(() => this.emit('leadership', isLeader));
  }

  #reportChange(index: number): void {
    if (this.#changedIndex === null) setImmediate(() => this.#emitChange());
    this.#changedIndex = index;
  }

  #emitChange(): void {
    const index = this.#changedIndex;
    this.#changedIndex = null;
    if (index !== null) this.emit('change', index);
  }

  /** Each event has a callback of its own, so that a listener that throws cannot suppress what follows. */
  #reportEnd(failure: KvdError | null): Promise<void> {
    if (failure !== null) setImmediate(() => this.#reportFailure(failure));
    setImmediate(() => this.emit('close'));
    return new Promise((resolve) => setImmediate(resolve));
  }

  #reportFailure(failure: KvdError): void {
    if (this.listenerCount('error') > 0) this.emit('error', failure);
    else process.emitWarning(failure);
  }
}
