/**
 * The oracle of a run: one more machine of the application, which applies each command once, and is never restored.
 * Every replica must behave like it. It records the commands, with the outcome and the state after each.
 */
import { isPromise } from 'node:util/types';
import { type ApplyContext, decodeValue, encodeValue, type Machine, Rejection } from '@kvd/machine';
import type { Application } from './application.js';
import { differingPaths, type Fields, flatten, publicFieldsOf, show } from './fields.js';
import { failedCall } from './mistake.js';

export type Outcome =
  | { readonly type: 'returned'; readonly value: unknown }
  | { readonly type: 'rejected'; readonly message: string };

export interface AppliedCommand {
  readonly bytes: Uint8Array;
  readonly context: ApplyContext;
  readonly outcome: Outcome;
  readonly fields: Fields;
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

/** `who` names the replica in errors. @throws Mistake */
export function applyTo(machine: Machine, bytes: Uint8Array, context: ApplyContext, who: string): Outcome {
  try {
    return returned(synchronous(machine.apply(decodeValue(bytes), { ...context })));
  } catch (cause) {
    if (cause instanceof Rejection) return { type: 'rejected', message: cause.message };
    throw failedCall(`apply(${show(decodeValue(bytes))}) failed at index ${context.index} on ${who}`, cause);
  }
}

export function synchronous<T>(result: T): T {
  if (!isPromise(result)) return result;
  result.catch(() => undefined);
  throw new TypeError('it must be synchronous, but returned a promise');
}

export class Reference {
  /** The command of index N is at N - 1. */
  readonly commands: AppliedCommand[] = [];
  /** The paths that apply() has changed. The others, such as the name of a file, may differ between replicas. */
  private readonly changedPaths = new Set<string>();
  private fields: Fields;
  /** True if a command has thrown, and may have left the machine half changed. */
  hasFailed = false;

  constructor(
    private readonly application: Application,
    readonly machine: Machine,
  ) {
    this.fields = this.fieldsOf(machine);
  }

  at(index: number): AppliedCommand {
    const command = this.commands[index - 1];
    if (command === undefined) throw new Error(`no replica has applied index ${index}`);
    return command;
  }

  /** Applies the next command, which `who` is the first replica to get. */
  append(bytes: Uint8Array, context: ApplyContext, who: string): void {
    this.hasFailed = true;
    const outcome = applyTo(this.machine, bytes, context, who);
    const fields = this.fieldsOf(this.machine);
    for (const path of differingPaths(fields, this.fields)) this.changedPaths.add(path);
    this.fields = fields;
    this.hasFailed = false;
    this.commands.push({ bytes, context, outcome, fields });
  }

  /** True if a machine at `index` lacks no change through `through`. */
  isCurrent(index: number, through: number): boolean {
    return this.commands.slice(index, through).every(({ outcome }) => outcome.type === 'rejected');
  }

  /** The first difference between the machine's state and the one expected at `index`, if any. */
  differenceOf(machine: Machine, index: number): { path: string; actual: unknown; expected: unknown } | null {
    const actual = this.fieldsOf(machine);
    const expected = this.at(index).fields;
    const path = differingPaths(actual, expected).find(
      (each) =>
        this.application.state !== undefined ||
        (this.changedPaths.has(each) && !this.isShared(machine, each)),
    );
    return path === undefined ? null : { path, actual: actual.get(path), expected: expected.get(path) };
  }

  /** True if the path leads into an object that all machines were given, such as a test's counters. */
  private isShared(machine: Machine, path: string): boolean {
    return Object.entries(publicFieldsOf(machine)).some(
      ([name, value]) =>
        ['.', '['].some((next) => path.startsWith(`machine.${name}${next}`)) &&
        typeof value === 'object' &&
        value !== null &&
        value === Reflect.get(this.machine, name),
    );
  }

  private fieldsOf(machine: Machine): Fields {
    const { application } = this;
    // The fields of a machine with storage of its own are buffers and caches of that storage.
    if (application.state === undefined)
      return flatten('machine', machine.durableIndex === undefined ? publicFieldsOf(machine) : {});
    try {
      return flatten('state', synchronous(application.state(machine)));
    } catch (cause) {
      throw failedCall('state() failed', cause);
    }
  }
}
