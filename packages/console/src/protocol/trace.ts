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

/** @throws Error that names the line */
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
  const head = parsed[0] as Partial<Trace & { readonly trace: number }> | undefined;
  if (head?.trace !== 1 || !Array.isArray(head.replicas))
    throw new Error('the first line is not a kvd-sim trace header');
  const steps = parsed.slice(1) as Step[];
  const broken = steps.findIndex(({ type, rule }) => type === 'verdict' && rule);
  return {
    name,
    seed: head.seed ?? '',
    scenario: head.scenario ?? '',
    replicas: head.replicas,
    steps,
    violationPosition: broken < 0 ? null : broken + 1,
  };
}

/** The board after the first `count` steps. */
export function boardAt({ replicas, steps }: Trace, count: number): Board {
  const board = new Board(replicas, 40);
  for (const step of steps.slice(0, count)) board.apply(step);
  return board;
}
