/** Calls one of the application's machines, and compares all that it does with the reference. Its methods throw a Mistake. */
import { isDeepStrictEqual } from 'node:util';
import { crc32 } from 'node:zlib';
import {
  decodeValue,
  type Machine,
  type MigrationTable,
  type RestoreContext,
  type StatePosition,
  synchronous,
} from '@kvd/machine';
import type { Random } from '../run/random.js';
import type { Application } from './application.js';
import { show } from './fields.js';
import { type MachinePool, migrate, type OpenedMachine } from './machine-pool.js';
import { failedCall, Mistake } from './mistake.js';
import {
  applyTo,
  type Effects,
  eventsOf,
  hashOf,
  inTransaction,
  type Reference,
  showOutcome,
  timerOf,
} from './reference.js';
import { excerptOf, inRandomChunks, isEqualApartFromOrder, readAll } from './snapshot-bytes.js';

/** A state with more values is compared after each restore, but only after some of the commands. */
const SMALL_STATE_FIELDS = 40;
const LARGE_STATE_EVERY = 16;

export const CHANGED_RULES =
  '\nThe new program must follow the previous rules for commands of the previous version. A change of the rules takes a new `version`.';

export const REFERENCE_NAME = 'a replica that applied every command';

/** What the machines of a run share. */
export interface Checks {
  readonly application: Application;
  readonly pool: MachinePool;
  readonly reference: Reference;
  readonly random: Random;
  /** The first snapshot of each origin and index. */
  readonly snapshots: Map<string, { readonly who: string; readonly bytes: Buffer }>;
  /** What hash() returned for each snapshot, by its position and checksum. */
  readonly snapshotHashes: Map<string, string | null>;
}

const keyOf = ({ index, version }: StatePosition, bytes: Buffer): string =>
  `${index} ${version} ${crc32(bytes)}`;

export class CheckedMachine {
  readonly machine: Machine;
  index: number;
  /** The version of its state. It is ahead of that of its last command after a migration. */
  version: number;
  readonly migrations: MigrationTable;
  readonly program: number;
  private readonly name: string;
  private who: string;
  /**
   * Identifies the snapshot that it last restored. Only snapshots of the same origin are compared, because a restore may
   * change how an equal state is encoded.
   */
  private origin = '';
  private isInTransaction = false;

  constructor(
    name: string,
    { machine, migrations, index, firstVersion = 0, program }: OpenedMachine,
    private readonly checks: Checks,
  ) {
    this.machine = machine;
    this.index = index;
    this.version = Math.max(firstVersion, checks.reference.versionAt(index));
    this.migrations = migrations;
    this.program = program;
    this.name = this.isPrevious ? `${name} (with ${checks.pool.nameOf(program)})` : name;
    this.who = this.name;
  }

  private get isPrevious(): boolean {
    return this.program < this.checks.pool.lastProgram;
  }

  /** The state of another program than the reference's may have another shape, so only its results and hashes are compared. */
  private get hasOtherProgram(): boolean {
    return this.isPrevious || this.checks.reference.at(this.index).program !== this.program;
  }

  /** Applies a command that the reference has applied. A machine with aroundApply() must be inside aroundApply(). */
  apply(index: number): Effects {
    const reference = this.checks.reference.at(index);
    const { bytes, context, outcome: expected } = reference;
    const effects = applyTo(this.machine, bytes, context, this.who);
    const { outcome } = effects;
    this.index = index;
    this.version = context.version;
    if (!isDeepStrictEqual(outcome, expected))
      throw new Mistake(
        'result',
        `the result of apply(${show(decodeValue(bytes))}) differs at index ${index}\n  ${this.who}: ${showOutcome(outcome)}\n  ${REFERENCE_NAME}: ${showOutcome(expected)}${this.hasOtherProgram ? CHANGED_RULES : ''}`,
      );
    if (!isDeepStrictEqual(eventsOf(effects), eventsOf(reference)))
      throw new Mistake(
        'events',
        `the events of apply(${show(decodeValue(bytes))}) differ at index ${index}\n  ${this.who}: ${show(eventsOf(effects))}\n  ${REFERENCE_NAME}: ${show(eventsOf(reference))}${this.hasOtherProgram ? CHANGED_RULES : ''}`,
      );
    if (!this.isInTransaction) this.checkAfterCommand();
    return effects;
  }

  /** A machine may put off its changes until the commit, so its state is examined only after that. */
  aroundApply(run: () => number): void {
    this.isInTransaction = true;
    inTransaction(this.machine, this.who, run);
    this.isInTransaction = false;
    this.checkAfterCommand();
  }

  private checkAfterCommand(): void {
    const { index } = this;
    const isSmall = this.checks.reference.at(index).fields.size <= SMALL_STATE_FIELDS;
    if (isSmall || index % LARGE_STATE_EVERY === 0) this.checkState();
    this.checkInvariant();
  }

  applyThrough(index: number): void {
    while (this.index < index) {
      this.migrateForNext();
      this.aroundApply(() => {
        this.apply(this.index + 1);
        return this.index;
      });
    }
    this.checkState();
  }

  /** Migrates the state if the next command has a later version. */
  migrateForNext(): void {
    const version = this.checks.reference.versionAt(this.index + 1);
    if (version > this.version) this.migrate({ index: this.index, version });
  }

  migrate(position: StatePosition): void {
    migrate(this.migrations, this.version, position, this.who);
    this.version = position.version;
    if (position.index === 0) return;
    this.who = `${this.who}, after the migration to version ${position.version}`;
    this.checkInvariant();
  }

  /** Calls snapshot() now, and returns the function that reads its chunks. */
  snapshot(position: StatePosition = { index: this.index, version: this.version }): () => Promise<Buffer> {
    const { index, who } = this;
    const origin = `${this.origin} ${position.version} ${this.program}`;
    const hash = this.hashIfKnown(position);
    const fail = (cause: unknown): never => {
      throw failedCall(`snapshot() failed at index ${index} on ${who}`, cause);
    };
    try {
      const chunks = synchronous(this.machine.snapshot(position));
      return async () => {
        const bytes = await readAll(chunks).catch(fail);
        this.checks.snapshotHashes.set(keyOf(position, bytes), hash);
        this.checkSnapshot(
          origin,
          index,
          bytes,
          this.index === index ? who : `${who}, read after index ${this.index}`,
        );
        return bytes;
      };
    } catch (cause) {
      return fail(cause);
    }
  }

  async restore(bytes: Buffer, context: RestoreContext): Promise<void> {
    const { index } = context;
    const before = this.index === 0 ? 'into a new machine' : `over its state of index ${this.index}`;
    this.who = `${this.name}, which restored the snapshot of index ${index} ${before}`;
    try {
      await this.machine.restore(inRandomChunks(bytes, this.checks.random.fork('chunks')), context);
    } catch (cause) {
      throw failedCall(`restore() failed on ${this.who}`, cause);
    }
    this.index = index;
    this.version = context.version;
    this.origin = `${index} ${crc32(bytes)}`;
    this.checkState();
    this.checkInvariant();
    const hashes = [this.checks.snapshotHashes.get(keyOf(context, bytes)) ?? null, this.hashIfKnown(context)];
    if (!hashes.includes(null) && hashes[0] !== hashes[1])
      throw new Mistake(
        'hash',
        `hash() differs at index ${index} on ${this.who} from what it was for that snapshot, so the replica would stop`,
      );
  }

  /** A program need not hash the states of versions that it has dropped. */
  hashIfKnown(position: StatePosition): string | null {
    return position.version < (this.machine.oldestVersion ?? 1)
      ? null
      : hashOf(this.machine, position, this.who);
  }

  checkState(): void {
    const {
      index,
      checks: { reference },
    } = this;
    if (index === 0 || this.version !== reference.versionAt(index)) return;
    // A machine that keeps its last index gets that of a rejected command from restore(), but not from apply().
    const isRejected = reference.at(index).outcome.type === 'rejected';
    const difference =
      isRejected || this.hasOtherProgram ? null : reference.differenceOf(this.machine, index);
    if (difference === null) return this.checkHashAndTimer();
    const { path, actual, expected } = difference;
    throw new Mistake(
      'state',
      `the state differs at index ${index}, in ${path}\n  ${this.who}: ${show(actual)}\n  ${REFERENCE_NAME}: ${show(expected)}`,
    );
  }

  private checkHashAndTimer(): void {
    const { machine, index, who } = this;
    const expected = this.checks.reference.at(index);
    const hash = hashOf(machine, expected.context, who);
    // A deployment may add or remove hash() and nextTimer().
    if (hash !== expected.hash && !(this.hasOtherProgram && (hash === null || expected.hash === null)))
      throw new Mistake(
        'hash',
        `hash() differs at index ${index} between ${who} and ${REFERENCE_NAME}, so the cluster would report a divergence`,
      );
    const timer = timerOf(machine, index, who);
    if (!this.hasOtherProgram && !isDeepStrictEqual(timer, expected.timer))
      throw new Mistake(
        'timer',
        `nextTimer() differs at index ${index}\n  ${who}: ${show(timer)}\n  ${REFERENCE_NAME}: ${show(expected.timer)}`,
      );
  }

  private checkInvariant(): void {
    if (this.isPrevious || !this.checks.reference.isExaminable(this.version)) return;
    try {
      if (synchronous(this.checks.application.invariant?.(this.machine)) === false)
        throw new Error('it returned false');
    } catch (cause) {
      throw failedCall(`the invariant failed at index ${this.index} on ${this.who}`, cause, 'invariant');
    }
  }

  private checkSnapshot(origin: string, index: number, bytes: Buffer, who: string): void {
    const { application, snapshots } = this.checks;
    if (application.state !== undefined) return;
    const key = `${origin} ${index}`;
    const first = snapshots.get(key);
    if (first === undefined) snapshots.set(key, { who, bytes });
    else if (!isEqualApartFromOrder(bytes, first.bytes))
      throw new Mistake(
        'snapshot',
        `the snapshot differs at index ${index}\n  ${who}: ${excerptOf(bytes, first.bytes)}\n  ${first.who}: ${excerptOf(first.bytes, bytes)}`,
      );
  }
}
