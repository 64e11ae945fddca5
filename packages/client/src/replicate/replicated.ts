/**
 * A replicated object: an application-defined state machine that has the same state in every process.
 *
 * Rule: every copy applies the same commands in the same order, each exactly once, or starts from the state that
 *   another copy had at one position in that order.
 * Why it holds: the log is a journal, so the cluster assigns each command its index exactly once. A mirror of the log
 *   delivers every new entry in that order. If the mirror had to reload the log, entries may have been trimmed; all
 *   trimmed entries are in the snapshot that the head points to, so the copy continues from there. A duplicate id gets
 *   its result from the state, and so does a caller that missed its result while paused.
 * The test that catches a violation: replicate.test.ts replays what processes did while they were killed and paused,
 * and compares their states at equal log positions.
 */
import { closeTimeoutOf, journalIndex, KvdError } from '@kvd/protocol';
import { bad, checkObject } from '../checks.js';
import { randomBytes } from 'node:crypto';
import type { Entry } from '../entry.js';
import { Membership } from '../groups/membership.js';
import { Mirror } from '../mirror/mirror.js';
import type { CloseOptions, MutationOptions, OperationOptions } from '../options.js';
import type { ClientContext } from '../client-context.js';
import { settlesWithin } from '../timeouts.js';
import { compare, op } from '../txn.js';
import type { ApplyResult } from './result-cache.js';
import { ObjectSnapshotter } from './snapshotter.js';
import { ClusterClock } from './cluster-clock.js';
import { type Apply, hashOf, ObjectStateMachine } from './machine.js';
import { withDeadline } from './with-deadline.js';
import { checkId, checkReplicateOptions, type DoOptions, type ReplicateOptions } from './options.js';
import { type SnapshotHead, type LogEntry, parseEntry, parseHead, ObjectKeys } from './object-keys.js';
import { deleteSnapshots, readSnapshot, writeSnapshot } from './snapshots.js';

/** A call of do() that is waiting for its result. */
interface PendingCall {
  readonly id: string | undefined;
  /** The command's index in the log, once it is known. */
  at: number | null;
  /** Called with null if the result is no longer available. */
  readonly resolve: (answer: ApplyResult | null) => void;
}

const TTL_MS = 10_000;
const RETRY_MS = 100;

export class Replicated<State extends object, Command, Result> {
  /**
   * Fires when this copy cannot continue. Its reason is a KvdError: KVD_LEVEL_TOO_LOW if a version takes effect that
   * this application does not support, KVD_STATE_DIVERGED if apply() produced a different state here than elsewhere.
   */
  readonly signal: AbortSignal;
  private readonly lost = new AbortController();
  private readonly places: ObjectKeys;
  private readonly clock: ClusterClock;
  private refusal: KvdError | null = null;
  private machine: ObjectStateMachine | null = null;
  /** The last entry of the log that was applied. */
  private through = -1;
  private head: SnapshotHead | null = null;
  /** The head was not compared with this copy's state yet. */
  private isHeadNew = false;
  /** Entries that have not been applied yet, by index. */
  private waiting = new Map<number, Entry>();
  /** The highest index that was deleted. */
  private deleted = 0;
  /** Whether entries may be missing before the waiting ones. */
  private hasGap = true;
  private isLoading = false;
  /** The pending calls of do(), by call id. */
  private readonly callers = new Map<string, PendingCall>();
  private me: Membership | null = null;
  private copies: Mirror | null = null;
  private log: Mirror | null = null;
  private caretaker: ObjectSnapshotter | null = null;
  private begin = (): void => undefined;
  private readonly begun = new Promise<void>((resolve) => (this.begin = resolve));

  private constructor(
    private readonly parts: ClientContext,
    readonly name: string,
    private readonly options: ReplicateOptions<State, Command, Result>,
  ) {
    this.signal = this.lost.signal;
    this.places = new ObjectKeys(name);
    this.clock = new ClusterClock(parts, this.places.entered);
  }

  /** @internal Resolves when this copy has applied all earlier commands. */
  static async open<State extends object, Command, Result>(
    parts: ClientContext,
    name: string,
    options: ReplicateOptions<State, Command, Result>,
  ): Promise<Replicated<State, Command, Result>> {
    if (typeof name !== 'string' || name === '') throw bad('a replicated object needs a name');
    checkReplicateOptions(options);
    const { timeoutMs, signal } = options;
    const copy = new Replicated(parts, name, options);
    const limits = { timeoutMs: timeoutMs ?? parts.timeoutMs, ...(signal !== undefined && { signal }) };
    try {
      const late = (why: string): KvdError => new KvdError('KVD_TIMEOUT', `${copy.what} ${why}`);
      await withDeadline(copy.start(limits), limits, late);
      return copy;
    } catch (error) {
      void copy.giveUp(error as KvdError);
      throw error;
    }
  }

  /** The current state. It is frozen: later commands produce a new state object. */
  get state(): Readonly<State> {
    return this.present().moment.state as State;
  }

  /** The number of commands passed to apply(). Copies with the same index have the same state. */
  get index(): number {
    return this.present().moment.index;
  }

  /** The version currently in effect. */
  get version(): number {
    return this.present().moment.version;
  }

  /**
   * Applies a command exactly once, and resolves with the result of apply().
   *
   * @throws KvdError KVD_REJECTED: apply() threw; the error has its message. Nothing has changed. KVD_BAD_REQUEST: the
   *   command is not JSON; or, with outcome 'unknown', the command was applied but its result is not JSON.
   *   KVD_OUTCOME_UNKNOWN: the result did not arrive in time, or this process was paused for too long. Retry with the
   *   same id.
   */
  async do(command: Command, options: DoOptions = {}): Promise<Result> {
    const { id, ...how } = checkObject('options', options);
    checkId(id);
    this.present();
    const call = randomBytes(16).toString('hex');
    const logEntry = {
      type: 'command',
      call,
      command,
      wallMs: this.clock.nowMs,
      ...(id !== undefined && { id }),
    } as const;
    const { timeoutMs = this.parts.timeoutMs, signal } = how;
    const limits = { timeoutMs, ...(signal !== undefined && { signal }) };
    const sinceMs = performance.now();
    const unknown = (why: string): KvdError =>
      new KvdError('KVD_OUTCOME_UNKNOWN', `the result of ${this.what} ${why}`);
    const answered = new Promise<ApplyResult | null>((resolve) => {
      this.callers.set(call, { id, at: null, resolve });
    });
    const untilAnswered = (): Promise<ApplyResult | null> => withDeadline(answered, limits, unknown, sinceMs);
    try {
      // A failed write ends the wait, because it has the same limits and reports whether anything was sent. The result
      // can still arrive only if the write's outcome is unknown.
      const written = this.write(logEntry, how).then(untilAnswered, (error: KvdError) =>
        error.outcome === 'unknown' ? untilAnswered() : Promise.reject(error),
      );
      const answer = await Promise.race([answered, written]);
      if (answer === null) throw unknown('is no longer available');
      if (answer.code !== 'done') throw new KvdError(answer.code, answer.text ?? '', 'not-done');
      if (answer.problem !== undefined)
        throw new KvdError(
          'KVD_BAD_REQUEST',
          `the command was applied, but its ${answer.problem}`,
          'unknown',
        );
      return (answer.text === null ? undefined : JSON.parse(answer.text)) as Result;
    } finally {
      this.callers.delete(call);
    }
  }

  /** Resolves when this copy has applied every command that completed before this call. */
  async sync(options: OperationOptions = {}): Promise<void> {
    this.present();
    // The log mirror closes when this copy ends, but only the copy has the real cause.
    await this.log?.sync(options).catch((error: unknown) => {
      throw this.refusal ?? error;
    });
    const late = (why: string): KvdError => new KvdError('KVD_TIMEOUT', `${this.what} ${why}`);
    await withDeadline(this.whole(), { timeoutMs: this.parts.timeoutMs, ...options }, late);
    this.present();
  }

  /**
   * Closes this copy. The object remains in the cluster. Waits for the cluster for up to `timeoutMs`, by default the
   * client's timeout. If that elapses, other copies see this one leave when its `ttlMs` expires.
   */
  async close(options: CloseOptions = {}): Promise<void> {
    const timeoutMs = closeTimeoutOf('close', options);
    await settlesWithin(this.giveUp(new KvdError('KVD_CLOSED', `${this.what} was closed`)), timeoutMs);
  }

  private get what(): string {
    return `object '${this.name}'`;
  }

  /** @throws KvdError This copy cannot continue */
  private present(): ObjectStateMachine {
    if (this.refusal !== null) throw this.refusal;
    if (this.machine === null) throw new KvdError('KVD_INTERNAL', `${this.what} has no state`, 'not-done');
    return this.machine;
  }

  // Startup

  private async start(limits: OperationOptions): Promise<void> {
    try {
      await this.enter(limits);
    } finally {
      // The object may have failed while this call waited.
      if (this.refusal !== null) void this.giveUp(this.refusal);
    }
  }

  private async enter(limits: OperationOptions): Promise<void> {
    const { parts, places } = this;
    const { version, ttlMs = TTL_MS } = this.options;
    const id = randomBytes(8).toString('hex');
    const beside = [op.put(places.entered, '')];
    // A copy that was paused rejoins, and resets its clock when it does.
    const onEntered = (revision: number, options: OperationOptions) => this.clock.set(revision, options);
    const place = { id, key: places.copies + id, value: String(version), ttlMs, beside, onEntered };
    this.me = await Membership.enter(parts, place, limits);
    const onStep = (): void => this.raiseVersion();
    this.copies = await Mirror.open(parts, { prefix: places.copies, ...limits }, { onStep });
    this.log = await Mirror.open(
      parts,
      { prefix: places.log, ...limits },
      {
        onChange: (_, before, entry) => this.onChange(before, entry),
        onReplaced: () => (this.hasGap = true),
        onStep: () => this.onStep(),
      },
    );
    this.caretaker = new ObjectSnapshotter(parts, places, this.me, this.copies, this.log);
    this.me.signal.addEventListener('abort', () => this.fail(this.me?.signal.reason as KvdError));
    while (this.head === null && this.refusal === null) await this.found(this.caretaker, limits);
    this.onStep();
    await this.whole();
    await this.caretaker.raiseVersion(this.present().moment.version);
    await this.log.sync(limits);
    this.present();
  }

  /** Creates the object, unless another process does so first. */
  private async found(caretaker: ObjectSnapshotter, limits: OperationOptions): Promise<void> {
    const { parts, places } = this;
    const state = checkObject('initial()', this.options.initial());
    const machine = ObjectStateMachine.begin(this.applied, state, caretaker.knownByAll);
    const id = places.newSnapshot(0);
    const size = await writeSnapshot(parts, places, id, machine.toText(), limits);
    const head: SnapshotHead = { id, through: 0, ...size, hash: hashOf(machine.moment) };
    const made = await parts.writes.transact(
      {
        compares: [compare.absent(places.head), caretaker.nobodyEntered],
        success: [op.put(places.head, JSON.stringify(head))],
        failure: [],
      },
      limits,
    );
    if (!made.succeeded) await deleteSnapshots(parts, places, { only: id });
    await this.copies?.sync(limits);
    await this.log?.sync(limits);
  }

  private get applied(): Apply<object, unknown, unknown> {
    const { options } = this;
    return (state, command, context) => options.apply(state as State, command as Command, context);
  }

  /** Resolves when no snapshot load is pending, or when this copy has ended. */
  private async whole(): Promise<void> {
    await this.begun;
    while (this.hasGap && this.refusal === null)
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }

  // The log

  private onChange(before: Entry | undefined, entry: Entry | undefined): void {
    const { key = '' } = entry ?? before ?? {};
    if (key === this.places.head) {
      const head = entry === undefined ? null : parseHead(entry.text());
      if (entry !== undefined && head === null) return this.failAsEdited(`the key ${key} is not valid`);
      if (head === null || head.through < (this.head?.through ?? 0)) this.deleted = Number.POSITIVE_INFINITY;
      this.head = head ?? this.head;
      this.isHeadNew = true;
      return;
    }
    const number = journalIndex(this.places.log, key);
    if (number === null) return;
    if (entry === undefined) this.deleted = Math.max(this.deleted, number);
    else if (before === undefined) this.waiting.set(number, entry);
  }

  private onStep(): void {
    const { log, head, caretaker } = this;
    if (this.refusal !== null || log === null || caretaker === null || head === null) return;
    if (log.signal.aborted) return this.fail(log.signal.reason as KvdError);
    if (this.hasGap) {
      if (this.isLoading) return;
      if (head.through > this.through) return void this.load(head);
      this.hasGap = false;
    }
    const entries = [...this.waiting].sort(([a], [b]) => a - b);
    this.waiting.clear();
    for (const [number, entry] of entries) if (number > this.through) this.take(number, entry);
    if (this.refusal !== null) return;
    // Entries are trimmed only once a snapshot includes them, so something else deleted these.
    if (this.deleted > head.through)
      return this.fail(
        new KvdError('KVD_STATE_DIVERGED', `${this.what} was deleted or restored. Join it again`, 'not-done'),
      );
    if (this.isHeadNew && !caretaker.agreesWith(head))
      return this.fail(
        new KvdError(
          'KVD_STATE_DIVERGED',
          `${this.what} has diverged from the other copies: apply() is not deterministic`,
        ),
      );
    this.isHeadNew = false;
    this.begin();
    void caretaker.saveIfDue(head);
  }

  /** Applies an entry of the log. */
  private take(number: number, entry: Entry): void {
    const { machine, caretaker } = this;
    if (machine === null || caretaker === null || this.refusal !== null) return;
    this.through = number;
    let logEntry: LogEntry;
    try {
      logEntry = parseEntry(entry.text());
    } catch (error) {
      return this.fail(error as KvdError);
    }
    caretaker.count(entry.value.length);
    if (logEntry.type === 'command') {
      const answer = machine.do(logEntry);
      this.callers.get(logEntry.call)?.resolve(answer);
    } else if (logEntry.type === 'mark') caretaker.mark(number, logEntry.writer, machine);
    else if (logEntry.version > machine.moment.version) {
      machine.setVersion(logEntry.version);
      this.checkVersion(machine);
    }
  }

  /** Loads a snapshot, because log entries have been trimmed. */
  private async load(head: SnapshotHead): Promise<void> {
    this.isLoading = true;
    try {
      const text = await readSnapshot(this.parts, this.places, head, {});
      if (text === null) {
        // A snapshot is deleted only after the head points to a newer one.
        await this.log?.sync();
        if (this.head?.id === head.id) this.failAsEdited('parts of its snapshot are missing');
      } else this.adopt(head, text);
    } catch {
      // The cluster may be unavailable. If that is permanent, the mirror ends.
    }
    this.isLoading = false;
    if (this.through < head.through) await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    this.onStep();
  }

  private adopt(head: SnapshotHead, snapshot: string): void {
    try {
      this.machine = ObjectStateMachine.parse(this.applied, snapshot);
    } catch {
      return this.failAsEdited('its snapshot is not valid');
    }
    this.through = head.through;
    this.caretaker?.loaded();
    this.checkVersion(this.machine);
    for (const caller of this.callers.keys()) this.answerFromState(caller);
  }

  private checkVersion({ moment }: ObjectStateMachine): void {
    const { version } = this.options;
    if (moment.version <= version) return;
    const message = `${this.what} has version ${moment.version} from command ${moment.index + 1} on, but this program supports only version ${version}`;
    this.fail(new KvdError('KVD_LEVEL_TOO_LOW', message, 'not-done'));
  }

  private raiseVersion(): void {
    const { machine, caretaker, copies } = this;
    if (machine === null || this.refusal !== null || copies?.signal.aborted !== false) return;
    void caretaker?.raiseVersion(machine.moment.version);
  }

  // Pending calls

  private async write(
    logEntry: LogEntry & { readonly call: string },
    options: MutationOptions,
  ): Promise<void> {
    const parts = { compares: [], success: [this.places.append(logEntry)], failure: [] };
    const [result] = (await this.parts.writes.transact(parts, options)).results;
    const caller = this.callers.get(logEntry.call);
    if (caller === undefined || result?.type !== 'appended') return;
    caller.at = result.index;
    if (caller.at <= this.through) this.answerFromState(logEntry.call);
  }

  /** Resolves a call from the result cache: its command may be in the snapshot that this copy loaded. */
  private answerFromState(call: string): void {
    const caller = this.callers.get(call);
    const answer = this.machine?.answerTo(call, caller?.id);
    if (answer !== undefined) caller?.resolve(answer);
    else if (caller?.at !== null && (caller?.at ?? 0) <= this.through) caller?.resolve(null);
  }

  // Shutdown

  private failAsEdited(why: string): void {
    const message = `${this.what} cannot be read: ${why}. Were its keys edited by hand? Restore or delete them`;
    this.fail(new KvdError('KVD_STATE_DIVERGED', message, 'not-done'));
  }

  private fail(error: KvdError): void {
    if (this.refusal !== null) return;
    void this.giveUp(error);
    this.lost.abort(error);
  }

  /** Ends everything. Never rejects. */
  private async giveUp(error: KvdError): Promise<void> {
    this.refusal ??= error;
    this.begin();
    this.log?.close();
    this.copies?.close();
    for (const caller of this.callers.values()) caller.resolve(null);
    await this.me?.leave().catch(() => undefined);
  }
}
