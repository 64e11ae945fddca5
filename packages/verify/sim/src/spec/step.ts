/** A step of a simulator run, in the terms of spec/Trace.tla. */
import type { Ballot, Identity, Value } from '@kvd/paxos';

/** `Infinity` stands for the last slot. */
export type Argument = number | string | Ballot | Value | readonly Argument[];

export interface Step {
  readonly action: string;
  readonly node: Identity;
  readonly args: readonly Argument[];
  /** The virtual time. */
  readonly atMs: number;
  /** Set while it is unknown whether the step counts. Such a step is left out. */
  isTentative?: boolean;
}

export function isBallot(argument: Argument): argument is Ballot {
  return typeof argument === 'object' && 'counter' in argument;
}

export function isValue(argument: Argument): argument is Value {
  return typeof argument === 'object' && 'type' in argument;
}
