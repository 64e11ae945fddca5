/**
 * The machine that a simulated replica is given. It checks the log's calls, and passes them on to the application's
 * machine. That one's asynchronous work runs while virtual time stands still, so real I/O cannot change a run.
 */
import {
  type ApplyContext,
  type Machine,
  type Migrations,
  Rejection,
  type RestoreContext,
  type SnapshotChunks,
  type StatePosition,
  type Timer,
} from '@kvd/machine';
import { KvdError } from '@kvd/protocol';
import { safety } from '../checkers/violation.js';
import type { CheckedMachine, Checks } from './checked-machine.js';
import { type CommandChecker, type NumberedCommand, TIMER } from './command-checker.js';
import { hashOf, type Outcome, timerOf } from './reference.js';
import { readAll } from './snapshot-bytes.js';

/** The key in a machine's storage that exists from the beginning of a restore to its end. */
const RESTORING = 'half restored';
/** The key in a machine's storage that exists while its state is corrupt. */
const CORRUPT = 'corrupt';
/** The key in a machine's storage that exists from a wrong outcome until the next restore. */
const WRONG_OUTCOME = 'wrong outcome';
/** The key in a machine's storage with the initial state that a restore has brought. */
const INITIAL_STATE = 'initial state';
/** The key in a machine's storage with the last version to which its state was migrated, in whole or in part. */
const MIGRATED = 'migrated to';

export interface HostingProcess {
  readonly name: string;
  readonly storage: Map<string, unknown>;
  readonly checks: Checks;
  readonly commands: CommandChecker;
  /** Stands for a part of the initial state that only snapshots show. */
  readonly initialState: number;
  /** False if this process's program lacks the application's hash(). */
  readonly hasHash: boolean;
  isHashFailing(): boolean;
  /** True if the machine is to accept this command, which it has rejected. */
  acceptsWrongly(index: number): boolean;
  /** True if this command is to leave another state than it did before a restart. */
  changesRule(): boolean;
  /** False while the log is being opened and replayed. */
  hasStarted(): boolean;
  guard(run: () => void): void;
  /** Runs `work` between two events, a little later. Never settles if the process ends first, or the work fails. */
  perform<T>(work: () => Promise<T>): Promise<T>;
}

export class HostedMachine implements Machine<NumberedCommand> {
  readonly version: number;
  readonly oldestVersion: number;
  readonly durableIndex?: () => number;
  readonly aroundApply?: (run: () => number) => void;
  readonly migrations: Migrations;
  readonly hash?: (position: StatePosition) => string | undefined;
  readonly nextTimer?: () => Timer<NumberedCommand> | undefined;
  private wasAskedForIndex = false;
  private readonly unreadSnapshots = new Set<() => Promise<Buffer>>();

  constructor(
    readonly checked: CheckedMachine,
    private readonly process: HostingProcess,
  ) {
    const { machine, index } = checked;
    this.version = machine.version ?? 1;
    this.oldestVersion = machine.oldestVersion ?? 1;
    if (machine.durableIndex !== undefined)
      this.durableIndex = () => {
        this.wasAskedForIndex = true;
        return index;
      };
    if (machine.aroundApply !== undefined) this.aroundApply = (run) => this.inTransaction(run);
    const migrate = (position: StatePosition): void => process.guard(() => this.migrate(position));
    this.migrations = Object.fromEntries(checked.migrations.all.map(({ version }) => [version, migrate]));
    if (typeof machine.hash === 'function' && process.hasHash)
      this.hash = (position) => {
        if (process.isHashFailing()) throw new Error('the database is busy');
        const hash = this.call(() => hashOf(machine, position, process.name) ?? undefined);
        return this.isCorrupt ? `corrupt ${hash}` : hash;
      };
    if (typeof machine.nextTimer === 'function')
      this.nextTimer = () =>
        this.call(() => {
          const timer = timerOf(machine, this.index, process.name);
          return timer === null
            ? undefined
            : { atMs: timer.atMs, command: [TIMER, timer.command, timer.atMs] };
        });
  }

  private get initialState(): number {
    return Number(this.process.storage.get(INITIAL_STATE) ?? this.process.initialState);
  }

  get hasWrongOutcome(): boolean {
    return this.process.storage.has(WRONG_OUTCOME);
  }

  /** A part of the state beside the application's, which a fault changes. Hashes, snapshots and storage contain it. */
  get isCorrupt(): boolean {
    return this.process.storage.has(CORRUPT);
  }

  set isCorrupt(isCorrupt: boolean) {
    if (isCorrupt) this.process.storage.set(CORRUPT, true);
    else this.process.storage.delete(CORRUPT);
  }

  /** The log may stop for a reason of its own inside the transaction. That error goes back to it, as it does without one. */
  private inTransaction(run: () => number): void {
    const failure = this.call(() => {
      try {
        return this.checked.aroundApply(run);
      } catch (error) {
        if (error instanceof KvdError) return error;
        throw error;
      }
    });
    if (failure instanceof KvdError) throw failure;
  }

  private migrate(position: StatePosition): void {
    const { storage, name } = this.process;
    const { version } = position;
    if (Number(storage.get(MIGRATED) ?? 0) >= version)
      throw safety('migration', `${name} migrates one state to version ${version} twice`);
    this.checkShape(version - 1, `migration ${version}`);
    storage.set(MIGRATED, version);
    this.checked.migrate(position);
  }

  /** @throws Violation unless the state has the shape of this version */
  checkShape(version: number, user: string): void {
    const { migrations, version: own } = this.checked;
    if (version < 1 || migrations.between(Math.min(own, version), Math.max(own, version)).length > 0)
      throw safety(
        'migration',
        `${this.process.name} gives a state of version ${own} to ${user}, which expects version ${version}`,
      );
  }

  private call<T>(method: () => T): T | undefined {
    let result: T | undefined;
    this.process.guard(() => {
      result = method();
    });
    return result;
  }

  /** The last command that the machine has. @throws Violation if the machine must not be used now */
  get index(): number {
    const { storage, name } = this.process;
    if (storage.has(RESTORING)) throw safety('S10', `${name} uses a machine whose restore has not finished`);
    return this.checked.index;
  }

  apply(command: NumberedCommand, { emit, ...context }: ApplyContext): unknown {
    const { process } = this;
    // After a violation, the outcome no longer matters.
    let outcome = { type: 'returned', value: undefined } as Outcome;
    process.guard(() => {
      this.checkIsNext(context.index);
      this.checkShape(context.version, 'a command');
      process.commands.checkInitialState(process.name, this.initialState);
      process.commands.onApply(process.name, command, context);
      const effects = this.checked.apply(context.index);
      ({ outcome } = effects);
      for (const event of effects.emitted) emit(event);
    });
    if (this.hash !== undefined && process.changesRule()) this.isCorrupt = true;
    if (outcome.type === 'returned') return outcome.value;
    if (!process.acceptsWrongly(context.index)) throw new Rejection(outcome.message);
    process.storage.set(WRONG_OUTCOME, true);
    return undefined;
  }

  /** A machine with storage of its own need not store the index of a rejected command, and is not restored for that. */
  private checkIsNext(next: number): void {
    const { index, process } = this;
    if (next === index + 1) return;
    if (
      this.durableIndex === undefined ||
      next <= index ||
      !process.checks.reference.isCurrent(index, next - 1)
    )
      throw safety('S6', `${process.name} got index ${next} after index ${index}`);
  }

  snapshot(position: StatePosition): SnapshotChunks {
    // The log does without this one, as it does if the machine needs the migrated shape. Here no half migration can survive.
    const isUnmigrated =
      this.checked.migrations.all.length > 0 && this.checked.version === 0 && position.version < this.version;
    if (
      isUnmigrated &&
      this.durableIndex !== undefined &&
      position.index === 0 &&
      !this.process.hasStarted() &&
      this.process.checks.application.usesStorage !== true
    )
      throw new Error('the storage is new at each start');
    let chunks: SnapshotChunks = [];
    this.process.guard(() => {
      if (this.unreadSnapshots.size > 0)
        throw safety('snapshot', `${this.process.name} takes a snapshot while another is open`);
      const read = this.checked.snapshot(position);
      this.unreadSnapshots.add(read);
      chunks = this.readLater(this.index, Number(this.isCorrupt) + 2 * this.initialState, read);
    });
    return chunks;
  }

  private async *readLater(
    index: number,
    marks: number,
    read: () => Promise<Buffer>,
  ): AsyncGenerator<Uint8Array> {
    const bytes = await this.process.perform(() => {
      this.unreadSnapshots.delete(read);
      return read();
    });
    this.process.commands.onSnapshot(index, bytes);
    yield Buffer.concat([Buffer.of(marks), bytes]);
  }

  async restore(chunks: AsyncIterable<Uint8Array>, context: RestoreContext): Promise<void> {
    const { process, checked } = this;
    process.storage.set(RESTORING, true);
    const snapshot = await readAll(chunks);
    const bytes = snapshot.subarray(1);
    await process.perform(() => {
      if (this.durableIndex !== undefined && !this.wasAskedForIndex)
        throw safety('start', `${process.name} calls restore() before durableIndex()`);
      if (this.unreadSnapshots.size > 0)
        throw safety('S10', `${process.name} restores its machine while a snapshot of it is open`);
      process.commands.onRestore(process.name, { from: checked.index, to: context.index }, bytes);
      return checked.restore(bytes, context);
    });
    process.storage.delete(RESTORING);
    process.storage.set(MIGRATED, context.version);
    const [marks = 0] = snapshot;
    this.isCorrupt = marks % 2 === 1;
    process.storage.set(INITIAL_STATE, marks >> 1);
    process.storage.delete(WRONG_OUTCOME);
  }

  /** A simulated crash closes no real file. Reading a snapshot to its end does. */
  async dispose(): Promise<void> {
    for (const read of this.unreadSnapshots) await read();
    await this.process.checks.pool.dispose(this.checked.machine);
  }
}
