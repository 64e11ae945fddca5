/**
 * The oracle of a run: one more machine of the application, which applies each command once. It is restored only where a deployment
 * begins, to continue with the new program. Every replica must behave like it. It records the commands, with the outcome and the state after each.
 */
import { isDeepStrictEqual } from 'node:util';
import {
  type CommandContext,
  decodeValue,
  digestOfHash,
  encodeTimer,
  encodeValue,
  type Machine,
  Outbox,
  Rejection,
  runInTransaction,
  type StatePosition,
  synchronous,
} from '@kvd/machine';
import { decodeEvents } from '@kvd/protocol/machine';
import type { Application } from './application.js';
import { differingPaths, type Fields, flatten, publicFieldsOf, show } from './fields.js';
import { type Handover, type MachinePool, migrate, type OpenedMachine } from './machine-pool.js';
import { failedCall, Mistake } from './mistake.js';

/** A timer after the year 10000 stands for never. */
const TIME_MS_MAX = Date.UTC(10_000, 0);

export type Outcome =
  | { readonly type: 'returned'; readonly value: unknown }
  | { readonly type: 'rejected'; readonly message: string };

export interface Effects {
  readonly outcome: Outcome;
  /** All that apply() has emitted, even if it has then rejected the command. */
  readonly emitted: readonly unknown[];
}

export interface ExpectedTimer {
  readonly atMs: number;
  readonly command: unknown;
}

export interface AppliedCommand extends Effects {
  readonly bytes: Uint8Array;
  readonly context: CommandContext;
  /** The program that has given the following results. */
  readonly program: number;
  readonly fields: Fields;
  /** The results of hash() and nextTimer() after the command. */
  readonly hash: string | null;
  readonly timer: ExpectedTimer | null;
}

/** The outcome as a caller of submit() gets it. */
export function returned(value: unknown): Outcome {
  return {
    type: 'returned',
    value: value === undefined ? value : decodeValue(encodeValue(value, 'its result')),
  };
}

export function showOutcome(outcome: Outcome): string {
  return outcome.type === 'returned' ? show(outcome.value) : `Rejection(${show(outcome.message)})`;
}

/** The events that consumers get. */
export function eventsOf({ outcome, emitted }: Effects): readonly unknown[] {
  return outcome.type === 'returned' ? emitted : [];
}

const outbox = new Outbox();

/** `who` names the replica in errors. @throws Mistake */
export function applyTo(machine: Machine, bytes: Uint8Array, context: CommandContext, who: string): Effects {
  let outcome: Outcome;
  outbox.reset(0, []);
  outbox.isOpen = true;
  try {
    outcome = returned(synchronous(machine.apply(decodeValue(bytes), { ...context, emit: outbox.emit })));
  } catch (cause) {
    if (!(cause instanceof Rejection))
      throw failedCall(
        `apply(${show(decodeValue(bytes))}) failed at index ${context.index} on ${who}`,
        cause,
      );
    outcome = { type: 'rejected', message: cause.message };
  } finally {
    outbox.isOpen = false;
  }
  const emitted =
    outbox.emitted.count > 0 ? decodeEvents({ ...context, bytes: outbox.emitted.finish() }).events : [];
  return { outcome, emitted };
}

/** Calls `applyCommands` inside aroundApply(), if the machine has that. It returns the index of its last command. @throws Mistake */
export function inTransaction(machine: Machine, who: string, applyCommands: () => number): void {
  if (machine.aroundApply === undefined) return void applyCommands();
  let isOwnError = false;
  try {
    runInTransaction(machine, () => {
      isOwnError = true;
      const index = applyCommands();
      isOwnError = false;
      return index;
    });
  } catch (cause) {
    throw isOwnError ? cause : failedCall(`aroundApply() failed on ${who}`, cause);
  }
}

/** @throws Mistake */
export function hashOf(machine: Machine, { index, version }: StatePosition, who: string): string | null {
  try {
    return typeof machine.hash === 'function' ? digestOfHash(machine.hash({ index, version })) : null;
  } catch (cause) {
    throw failedCall(`hash() failed at index ${index} on ${who}`, cause);
  }
}

/** @throws Mistake */
export function timerOf(machine: Machine, index: number, who: string): ExpectedTimer | null {
  try {
    const timer = typeof machine.nextTimer === 'function' ? encodeTimer(machine.nextTimer()) : null;
    return timer && { atMs: timer.atMs, command: decodeValue(timer.bytes) };
  } catch (cause) {
    throw failedCall(`nextTimer() failed at index ${index} on ${who}`, cause);
  }
}

export class Reference {
  /** The command of index N is at N - 1. */
  readonly commands: AppliedCommand[] = [];
  /** The paths that apply() has changed. The others, such as the name of a file, may differ between replicas. */
  private readonly changedPaths = new Set<string>();
  private fields: Fields;
  /** True if a command has thrown, and may have left the machine half changed. */
  hasFailed = false;

  private constructor(
    private readonly application: Application,
    private readonly pool: MachinePool,
    /** Of the program that is being deployed. */
    public opened: OpenedMachine,
    /** The state with which that machine has begun. Null without a previous program. */
    public handover: Handover | null,
  ) {
    this.fields = this.fieldsOf(opened.machine, handover?.position.version ?? 0);
  }

  /** @throws Mistake */
  static async open(application: Application, pool: MachinePool): Promise<Reference> {
    if (pool.lastProgram === 0) return new Reference(application, pool, await pool.openAt(0, null), null);
    const { older, newer, ...handover } = await pool.openPair(1);
    await pool.dispose(older.machine);
    return new Reference(application, pool, newer, handover);
  }

  get machine(): Machine {
    return this.opened.machine;
  }

  /** Continues with the next program. @throws Mistake */
  async deployNext(): Promise<void> {
    const { pool, opened: older } = this;
    const index = this.commands.length;
    this.handover = await pool.snapshot(older, { index, version: this.versionAt(index) });
    this.opened = await pool.openAt(older.program + 1, this.handover);
    this.fields = this.fieldsOf(this.machine, this.versionAt(index));
    this.changedPaths.clear();
    await pool.dispose(older.machine);
  }

  at(index: number): AppliedCommand {
    const command = this.commands[index - 1];
    if (command === undefined) throw new Error(`no replica has applied index ${index}`);
    return command;
  }

  /** The version of the command at this index, or 0 before the first. */
  versionAt(index: number): number {
    return this.commands[index - 1]?.context.version ?? 0;
  }

  /** The earliest timer after the last command, unless it is never due. */
  get timer(): ExpectedTimer | null {
    const timer = this.commands.at(-1)?.timer ?? null;
    return timer !== null && timer.atMs < TIME_MS_MAX ? timer : null;
  }

  /** Applies the next command, which `who` is the first replica to get. */
  append(bytes: Uint8Array, context: CommandContext, who: string): void {
    const { index, version } = context;
    const earlierTimer = this.timer;
    this.hasFailed = true;
    const { migrations, program, firstVersion = 1 } = this.opened;
    migrate(
      migrations,
      Math.max(firstVersion, this.versionAt(index - 1)),
      { index: index - 1, version },
      who,
    );
    let effects: Effects = { outcome: returned(undefined), emitted: [] };
    inTransaction(this.machine, who, () => {
      effects = applyTo(this.machine, bytes, context, who);
      return index;
    });
    const fields = this.fieldsOf(this.machine, version);
    for (const path of differingPaths(fields, this.fields)) this.changedPaths.add(path);
    this.fields = fields;
    const timer = timerOf(this.machine, index, who);
    const isTimerCommand =
      timer !== null && timer.atMs <= context.timeMs && isDeepStrictEqual(timer.command, decodeValue(bytes));
    if (isTimerCommand && isDeepStrictEqual(timer, earlierTimer))
      throw new Mistake(
        'timer',
        `apply(${show(timer.command)}) at index ${index} on ${who} does not clear its timer, which nextTimer() still returns`,
      );
    this.commands.push({
      bytes,
      context,
      program,
      ...effects,
      fields,
      hash: hashOf(this.machine, context, who),
      timer,
    });
    this.hasFailed = false;
  }

  /** True if a machine at `index` lacks no change through `through`. */
  isCurrent(index: number, through: number): boolean {
    return this.commands.slice(index, through).every(({ outcome }) => outcome.type === 'rejected');
  }

  /** The first difference between the machine's state and the one expected at `index`, if any. */
  differenceOf(machine: Machine, index: number): { path: string; actual: unknown; expected: unknown } | null {
    const actual = this.fieldsOf(machine, this.versionAt(index));
    const expected = this.at(index).fields;
    const path = differingPaths(actual, expected).find(
      (each) =>
        this.application.state !== undefined ||
        (this.changedPaths.has(each) && !this.isShared(machine, each)),
    );
    return path === undefined ? null : { path, actual: actual.get(path), expected: expected.get(path) };
  }

  /** True if the path leads into an object that all machines were given, such as a test's counters. */
  isShared(machine: Machine, path: string): boolean {
    return Object.entries(publicFieldsOf(machine)).some(
      ([name, value]) =>
        ['.', '['].some((next) => path.startsWith(`machine.${name}${next}`)) &&
        typeof value === 'object' &&
        value !== null &&
        value === Reflect.get(this.machine, name),
    );
  }

  /** False for the states before the upgrade from a previous program, whose shape state() and invariant() need not know. */
  isExaminable(version: number): boolean {
    const { lastProgram } = this.pool;
    return (
      lastProgram === 0 || (this.opened.program === lastProgram && version >= (this.machine.version ?? 1))
    );
  }

  fieldsOf(machine: Machine, version: number): Fields {
    const { application } = this;
    // The fields of a machine with storage of its own are buffers and caches of that storage.
    if (application.state === undefined)
      return flatten('machine', machine.durableIndex === undefined ? publicFieldsOf(machine) : {});
    if (!this.isExaminable(version)) return new Map();
    try {
      return flatten('state', synchronous(application.state(machine)));
    } catch (cause) {
      throw failedCall('state() failed', cause);
    }
  }
}
