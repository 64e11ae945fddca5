/** Makes all calls of the application's machine, checks that it keeps its contract, and knows which index it is at. */
import { hash } from 'node:crypto';
import { Readable } from 'node:stream';
import { isPromise, isUint8Array } from 'node:util/types';
import { KvdError, messageOf } from '@kvd/protocol';
import { type EncodedEvents, encodeValue, type Outcome } from '@kvd/protocol/machine';
import { Outbox } from '../events/outbox.js';
import {
  type ApplyContext,
  type Machine,
  Rejection,
  type RestoreContext,
  type SnapshotChunks,
  type StatePosition,
  type Timer,
} from '../machine.js';
import type { MachineFiles } from '../ports.js';
import { untilAborted } from '../waiting.js';
import { FIRST_VERSION, MigrationTable, type RecordedMigrations, refuse } from './migrations.js';
import { feedRestore } from './restore-feed.js';

/** Exists while a machine with storage of its own is being restored. */
export const RESTORING = 'restoring';
/** The index of a machine whose restore has not finished. Every snapshot is ahead of it. */
const UNKNOWN_INDEX = -1;

/** The machines that this process may have changed. */
const usedMachines = new WeakSet<object>();

/** `preparedVersion` is the version that may directly follow the command, or 0. */
export type PreparedPosition = StatePosition & { readonly preparedVersion: number };

export interface EncodedTimer {
  readonly atMs: number;
  readonly bytes: Uint8Array;
}

/** The machine's part of a snapshot. */
export interface MachineSnapshot<Chunks = SnapshotChunks> {
  readonly chunks: Chunks;
  /** What hash() has returned for that state, or null. */
  readonly hash: string | null;
  /** The outbox. */
  readonly unpublished: EncodedEvents[];
}

/** A failure of the application's machine, as opposed to one of the disk. It stops the replica. */
export class MachineError extends KvdError {
  constructor(
    message: string,
    details: { readonly cause?: unknown; readonly index?: number } = {},
    remedy = '',
  ) {
    const problem = 'cause' in details ? `${message}: ${messageOf(details.cause)}` : message;
    super('KVD_MACHINE_FAILED', remedy === '' ? problem : `${problem}. ${remedy}`);
    Object.assign(this, details);
  }
}

/** @throws KvdError KVD_BAD_REQUEST */
export function checkMachine(machine: Machine<never>): void {
  if (typeof machine !== 'object' || machine === null)
    refuse('machine must be an object with apply(), snapshot() and restore()');
  for (const name of ['apply', 'snapshot', 'restore'] as const)
    if (typeof machine[name] !== 'function') refuse(`machine.${name} must be a function`);
  // The tag also reveals a generator function that was bound.
  if (Object.prototype.toString.call(Reflect.get(machine, 'snapshot')).endsWith('GeneratorFunction]'))
    refuse(
      'machine.snapshot must not be a generator function: its body would run after later commands, which a restart would then apply twice. Copy the state in a plain function, and return a generator over that copy',
    );
  for (const name of ['durableIndex', 'aroundApply'] as const)
    if (!['undefined', 'function'].includes(typeof machine[name]))
      refuse(`machine.${name} must be a function`);
  const { version = 1, oldestVersion = 1 } = machine;
  if (!Number.isSafeInteger(version) || version < 1) refuse('machine.version must be a positive integer');
  if (version > FIRST_VERSION && machine.oldestVersion === undefined)
    refuse(
      `machine.version is ${version}, so machine.oldestVersion must say which is the oldest version whose rules apply() still has. Without those rules, a replay would change the past. While you deploy a new version, keep the rules of the one in effect`,
    );
  if (!Number.isSafeInteger(oldestVersion) || oldestVersion < 1 || oldestVersion > version)
    refuse('machine.oldestVersion must be an integer from 1 to machine.version');
  void new MigrationTable(machine);
}

export class MachineDriver {
  /** The last command that the machine has. It is ahead of the metadata while that is being rebuilt from the log. */
  index = 0;
  /** The index that the machine has last reported, or was last restored to. */
  baseIndex = 0;
  /** The version whose shape this process has given the state. It is ahead of the metadata in the same way. */
  migratedVersion = 0;
  readonly version: number;
  readonly hasOwnStorage: boolean;
  readonly hasTransactions: boolean;
  readonly hasHash: boolean;
  readonly hasTimers: boolean;
  readonly migrations: MigrationTable;
  readonly hasMigrations: boolean;
  readonly oldestVersion: number;
  readonly outbox = new Outbox();
  /** Ends the wait for durableIndex() and restore(), which cannot be stopped. A restore then counts as interrupted. */
  readonly abandoned = new AbortController();

  /** Null unless the machine has storage of its own, which outlasts an interrupted restore. */
  private readonly files: MachineFiles | null;

  constructor(
    private readonly machine: Machine,
    files: MachineFiles | null,
  ) {
    this.version = machine.version ?? 1;
    this.oldestVersion = machine.oldestVersion ?? 1;
    this.hasOwnStorage = machine.durableIndex !== undefined;
    this.files = this.hasOwnStorage ? files : null;
    this.hasTransactions = machine.aroundApply !== undefined;
    // A machine may have data in fields with these names.
    this.hasHash = typeof machine.hash === 'function';
    this.hasTimers = typeof machine.nextTimer === 'function';
    this.migrations = new MigrationTable(machine);
    this.hasMigrations = this.migrations.all.length > 0;
  }

  get isRestoring(): boolean {
    return this.index === UNKNOWN_INDEX;
  }

  async recover(): Promise<void> {
    if (this.files === null) return;
    const wasInterrupted = (await this.files.list()).includes(RESTORING);
    // The machine may open its storage in that call. After half a restore, neither its answer nor its failure counts.
    if (wasInterrupted) await this.readDurableIndex().catch(() => undefined);
    this.index = wasInterrupted ? UNKNOWN_INDEX : await this.readDurableIndex();
    this.baseIndex = this.index;
  }

  private async readDurableIndex(): Promise<number> {
    try {
      const index = await untilAborted(this.machine.durableIndex?.(), this.abandoned.signal);
      if (index !== undefined && Number.isSafeInteger(index) && index >= 0) return index;
      throw new TypeError(
        `it must return an integer of at least 0, but returned ${String(index)} (${typeof index})`,
      );
    } catch (cause) {
      throw new MachineError('durableIndex() failed', { cause });
    }
  }

  /** Called if no snapshot can replace the machine's state. @throws KvdError KVD_BAD_REQUEST */
  requireUnused(): void {
    if (!this.hasOwnStorage && usedMachines.has(this.machine))
      refuse(
        'machine has been used by a log before, and there is no snapshot that could replace its state; it was not changed: pass a new machine',
      );
  }

  /** @throws MachineError if the version in effect is newer than this program */
  requireVersion(version: number): void {
    if (version > this.version)
      throw new MachineError(
        `version ${version} of apply() is in effect, but this program has only version ${this.version}; run a program that has version ${version}`,
      );
  }

  /** @throws MachineError */
  apply(command: unknown, context: ApplyContext): Outcome {
    const { index, timeMs, version } = context;
    const { outbox } = this;
    if (version < this.oldestVersion)
      throw new MachineError(
        `command ${index} needs version ${version} of apply(), but oldestVersion is ${this.oldestVersion}; run a program that has both until the newer one is in effect`,
        { index },
      );
    this.index = index;
    outbox.isOpen = true;
    let outcome: Outcome;
    try {
      outcome = { type: 'returned', value: synchronous(this.machine.apply(command, context)) };
    } catch (cause) {
      if (!(cause instanceof Rejection))
        throw new MachineError(`apply() failed at index ${index}`, { cause, index });
      outcome = { type: 'failed', code: 'KVD_REJECTED', message: cause.message, cause };
    } finally {
      outbox.isOpen = false;
    }
    if (outbox.emitted.count > 0) outbox.endCommand(index, timeMs, outcome.type === 'returned');
    outbox.index = index;
    return outcome;
  }

  /** Runs `applyCommands`, which begins with command `index`, inside aroundApply(). @throws MachineError */
  inTransaction(index: number, applyCommands: () => void): void {
    const before = this.index;
    try {
      runInTransaction(this.machine, () => {
        applyCommands();
        return this.index;
      });
    } catch (cause) {
      this.index = before;
      throw cause instanceof MachineError
        ? cause
        : new MachineError(`aroundApply() failed for the commands from index ${index} on`, { cause, index });
    }
  }

  /**
   * Called where `position.version` takes the place of `earlierVersion`. A machine that has a later command has been through this.
   *
   * Rule: the migrations that run are those between the state's version and the one that takes effect, whatever later ones the
   *   program has, and they are the ones that the log has recorded.
   * Why: a replica may repeat this step from an earlier snapshot, with any later program, while others never repeat it.
   * @throws MachineError
   */
  migrate(earlierVersion: number, { index, version }: StatePosition, recorded: RecordedMigrations): void {
    this.requireVersion(version);
    // Every command follows this call or a restore.
    usedMachines.add(this.machine);
    const from = Math.max(FIRST_VERSION, earlierVersion, this.migratedVersion);
    if (this.index > index || version <= from) return;
    const difference = this.migrations.differenceFrom(recorded, from, version);
    if (difference !== null)
      throw new MachineError(
        `the cluster went from version ${from} to ${version} after index ${index}, and this replica must repeat that, but ${difference}`,
      );
    for (const migration of this.migrations.between(from, version)) {
      this.migratedVersion = version;
      try {
        synchronous(migration.run({ index, version: migration.version }));
      } catch (cause) {
        throw new MachineError(
          `migrations[${migration.version}] failed after index ${index}`,
          { cause },
          `Version ${version} has taken effect, so an older program cannot start: correct the migration, and open the log again`,
        );
      }
    }
  }

  /**
   * True if the machine must be restored from this snapshot, because its index does not say whether it has been migrated.
   *
   * Rule: a migration runs only on a state that this process has restored or built with commands.
   * Why it holds: a migration has no index of its own, and directly follows a snapshot that every member has
   *   (version-manager.ts). A machine without a later command may have done all, a part or nothing of it.
   */
  isMigrationInDoubt(head: PreparedPosition): boolean {
    const isPrepared = this.hasMigrations && head.preparedVersion !== 0;
    return this.index <= head.index && (isPrepared || this.mayJustHaveMigrated(head));
  }

  /** True if the machine has no command, and a cluster that begins with this program's version migrates it. */
  get mayMigrateFirstState(): boolean {
    return this.index === 0 && this.hasMigrations && this.version > FIRST_VERSION;
  }

  /** True if a migration may have followed the last command. */
  mayJustHaveMigrated({ index, version, preparedVersion }: PreparedPosition): boolean {
    return this.hasMigrations && version > FIRST_VERSION && (index === 0 || preparedVersion !== 0);
  }

  /** @throws MachineError */
  nextTimer(): EncodedTimer | null {
    try {
      return encodeTimer(this.machine.nextTimer?.());
    } catch (cause) {
      throw new MachineError(`nextTimer() failed after index ${this.index}`, { cause });
    }
  }

  /** Returns 16 hex digits, or null if the machine has no hash. @throws MachineError */
  hash(position: StatePosition): string | null {
    if (typeof this.machine.hash !== 'function') return null;
    try {
      return digestOfHash(this.machine.hash(position));
    } catch (cause) {
      throw new MachineError(`hash() failed after index ${position.index}`, { cause });
    }
  }

  /** @throws MachineError */
  snapshot(position: StatePosition): MachineSnapshot {
    const hash = this.hashIfAvailable(position);
    return { hash, chunks: this.snapshotChunks(position), unpublished: this.outbox.pending };
  }

  /** A program need not hash the states of versions that it has dropped. A failure is reported by the next comparison. */
  private hashIfAvailable(position: StatePosition): string | null {
    try {
      return position.version < this.oldestVersion ? null : this.hash(position);
    } catch {
      return null;
    }
  }

  /** @throws MachineError */
  snapshotChunks(position: StatePosition): SnapshotChunks {
    try {
      const chunks = this.machine.snapshot(position);
      // A stream may fail before it is read, which would end the process. Its iterator reports the error later.
      if (chunks instanceof Readable) chunks.on('error', () => undefined);
      const object: object = Object(chunks);
      if (Symbol.iterator in object || Symbol.asyncIterator in object) return chunks;
      throw new TypeError('it must return an iterable or an async iterable, and cannot be an async function');
    } catch (cause) {
      throw new MachineError('snapshot() failed', { cause });
    }
  }

  /** This process does not use the machine until it has been restored. */
  distrust(): void {
    this.index = UNKNOWN_INDEX;
  }

  /** Like distrust(), but it also holds after a crash. */
  async discard(): Promise<void> {
    this.distrust();
    if (this.files !== null) await (await this.files.createDraft()).commit(RESTORING);
  }

  /** @throws MachineError, or the error with which the chunks have failed */
  async restore(
    snapshot: MachineSnapshot<AsyncIterable<Uint8Array>>,
    context: RestoreContext,
  ): Promise<void> {
    await this.discard();
    usedMachines.add(this.machine);
    await feedRestore(
      snapshot.chunks,
      (chunks) => untilAborted(this.machine.restore(chunks, context), this.abandoned.signal),
      (cause) => new MachineError(`restore() failed for the snapshot at index ${context.index}`, { cause }),
    );
    // Replicas that all restore a snapshot wrongly agree with each other, so only the stored hash can tell.
    const actual = snapshot.hash === null ? null : this.hashIfAvailable(context);
    if (actual !== null && actual !== snapshot.hash)
      throw new MachineError(
        `restore() has not brought back the state of the snapshot at index ${context.index}: hash() differs from what it returned then. Correct restore(). If snapshot() has left something out, correct that, and rebuild the state with replayLog(). If only hash() has changed, remove it until every replica has taken a new snapshot`,
      );
    await this.files?.remove(RESTORING);
    this.index = context.index;
    this.outbox.reset(context.index, snapshot.unpublished);
    this.baseIndex = context.index;
    this.migratedVersion = context.version;
  }
}

/** Calls aroundApply(), and checks that it keeps its contract. An error of `run` is thrown even if the machine has caught it. */
export function runInTransaction(machine: Pick<Machine, 'aroundApply'>, run: () => number): void {
  const errors: unknown[] = [];
  let mayRun = true;
  try {
    synchronous(
      machine.aroundApply?.(() => {
        try {
          if (!mayRun) throw new TypeError('aroundApply() must call run() exactly once, before it returns');
          mayRun = false;
          return run();
        } catch (error) {
          errors.push(error);
          throw error;
        }
      }),
    );
    if (mayRun) throw new TypeError('it has returned without calling run()');
  } catch (error) {
    errors.push(error);
  }
  mayRun = false;
  if (errors.length > 0) throw errors[0];
}

/** Checks and encodes a result of nextTimer(). @throws TypeError, KvdError */
export function encodeTimer(result: Timer | null | undefined): EncodedTimer | null {
  const timer = synchronous(result);
  if (timer === undefined || timer === null) return null;
  if (typeof timer.atMs !== 'number' || Number.isNaN(timer.atMs) || !('command' in timer))
    throw new TypeError('it must return { atMs, command } with a number as atMs, or undefined');
  return { atMs: Math.ceil(timer.atMs), bytes: encodeValue(timer.command) };
}

/** Turns a result of hash() into 16 hex digits. @throws TypeError */
export function digestOfHash(result: unknown): string | null {
  const value = synchronous(result);
  if (value === undefined) return null;
  if (
    typeof value !== 'string' &&
    typeof value !== 'number' &&
    typeof value !== 'bigint' &&
    !isUint8Array(value)
  )
    throw new TypeError('it must return a string, a number, a Uint8Array or undefined');
  return hash('sha256', isUint8Array(value) ? value : Buffer.from(String(value), 'utf16le')).slice(0, 16);
}

/** @throws TypeError */
export function synchronous<T>(result: T): T {
  if (typeof result !== 'object' || !isPromise(result)) return result;
  result.catch(() => undefined);
  throw new TypeError('it must be synchronous, but returned a promise');
}

/**
 * Regroups a machine's chunks into blocks of `blockBytes`. Each is valid until the next is requested. `checkWanted` is
 * called for every chunk, however small, and ends the iteration by throwing.
 * @throws MachineError
 */
export async function* inBlocks(
  chunks: SnapshotChunks,
  blockBytes: number,
  checkWanted?: () => void,
): AsyncGenerator<Uint8Array> {
  const block = Buffer.allocUnsafe(blockBytes);
  let used = 0;
  try {
    for await (const chunk of chunks) {
      checkWanted?.();
      if (!isUint8Array(chunk))
        throw new TypeError(`each chunk must be a Uint8Array, but one is of type ${typeof chunk}`);
      for (let offset = 0; offset < chunk.length;) {
        const part = chunk.subarray(offset, offset + blockBytes - used);
        block.set(part, used);
        offset += part.length;
        used = (used + part.length) % blockBytes;
        if (used === 0) yield block;
      }
    }
  } catch (cause) {
    throw new MachineError('snapshot() failed', { cause });
  }
  if (used > 0) yield block.subarray(0, used);
}
