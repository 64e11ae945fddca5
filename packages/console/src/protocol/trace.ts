/** Parses a trace written by `kvd-sim --trace-file`: JSON lines, the first of which is a header. */
import { Board } from './board.js';
import type { Step } from './step.js';

export interface Trace {
  readonly name: string;
  readonly seed: number | string;
  readonly scenario: string;
  readonly replicas: readonly number[];
  readonly steps: readonly Step[];
  /** The position at which an invariant violation was detected, or null if there was none. */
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

/** The board after the first `count` steps. */
export function boardAt({ replicas, steps }: Trace, count: number): Board {
  const board = new Board(replicas, 40);
  for (const step of steps.slice(0, count)) board.apply(step);
  return board;
}
