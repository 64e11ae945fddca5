/**
 * Parses a trace, the record of a simulator run that `kvd-sim --trace-file` writes, so that the console can replay it.
 * The file is JSON lines: a header, then one protocol event (step) on each line.
 */
import { Board } from './board.js';
import type { Step } from './step.js';

export interface Trace {
  readonly name: string;
  readonly seed: number | string;
  readonly scenario: string;
  readonly replicas: readonly number[];
  readonly steps: readonly Step[];
  /** The number of steps up to and including the verdict that reports a violated safety rule. Null if there is none. */
  readonly violationPosition: number | null;
}

/** @throws Error if a line is not a JSON object, or the header is missing */
export function readTrace(text: string, name: string): Trace {
  const lines = text.split('\n').filter((line) => line.trim() !== '');
  const parsed = lines.map((line, i) => {
    try {
      const value: unknown = JSON.parse(line);
      if (typeof value === 'object' && value !== null) return value;
    } catch {
      // Reported below.
    }
    throw new Error(`line ${i + 1} is not a JSON object`);
  });
  const header = parsed[0] as Partial<Trace & { readonly trace: number }> | undefined;
  // A header is marked by `"trace": 1`.
  if (header?.trace !== 1 || !Array.isArray(header.replicas))
    throw new Error('the first line is not a kvd-sim trace header');
  const steps = parsed.slice(1) as Step[];
  const violationIndex = steps.findIndex(({ type, rule }) => type === 'verdict' && rule);
  return {
    name,
    seed: header.seed ?? '',
    scenario: header.scenario ?? '',
    replicas: header.replicas,
    steps,
    violationPosition: violationIndex < 0 ? null : violationIndex + 1,
  };
}

/** Builds the board (the table of log slots by replica) from the first `count` steps, keeping at most 40 columns. */
export function boardAt({ replicas, steps }: Trace, count: number): Board {
  const board = new Board(replicas, 40);
  for (const step of steps.slice(0, count)) board.apply(step);
  return board;
}
