/** The engines and the cases of the comparison. */
import type { Engine, WorkflowInput } from './engine.js';
import { dbosEngine } from './engines/dbos.js';
import { kvdEngine } from './engines/kvd.js';
import { restateEngine } from './engines/restate.js';

export const ENGINES: Readonly<Record<string, Engine>> = {
  kvd: kvdEngine,
  restate: restateEngine,
  dbos: dbosEngine,
};

export interface Case {
  readonly name: string;
  readonly input: WorkflowInput;
  /** If set, the result is the workflows per second with this many in flight. Otherwise it is the ms that one takes. */
  readonly inFlight?: number;
}

/** `size` is the number of calls of the shorter chain. */
export function casesOf(size: number): Case[] {
  const timed = (what: string, shape: WorkflowInput['shape'], factor: number): Case => ({
    name: `${(size * factor).toLocaleString('en')} ${what}, ms`,
    input: { shape, size: size * factor },
  });
  return [
    ...[1, 64].map(
      (inFlight): Case => ({
        name: `three steps, ${inFlight} in flight, per second`,
        input: { shape: 'steps', size: 3 },
        inFlight,
      }),
    ),
    timed('steps in a row', 'steps', 10),
    timed('children in a row', 'chain', 1),
    timed('children in a row', 'chain', 10),
    timed('children at once', 'fan-out', 5),
    timed('children at once', 'fan-out', 50),
  ];
}
