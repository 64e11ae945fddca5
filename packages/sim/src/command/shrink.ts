/**
 * Shrinks a failing run: leaves out faults, then operations, by halves, quarters and so on, as long as the
 * rest still fails in the same way. (Zeller and Hildebrandt, Simplifying and Isolating Failure-Inducing
 * Input)
 */
import { type Plan, select } from '../plan/plan.js';
import type { Outcome } from '../run/outcome.js';

export interface Shrunk {
  /** The faults and operations that are enough, by index. */
  readonly selection: Readonly<Record<'faults' | 'operations', readonly number[]>>;
  readonly outcome: Outcome;
  /** Number of runs that it took. */
  readonly runs: number;
}

/** `failed` is the outcome of the whole plan. */
export async function shrink(
  plan: Plan,
  failed: Outcome,
  run: (plan: Plan) => Promise<Outcome>,
  runsMax: number,
): Promise<Shrunk> {
  let selection = { faults: [...plan.faults.keys()], operations: [...plan.operations.keys()] };
  let outcome = failed;
  let runs = 0;
  for (const list of ['faults', 'operations', 'faults'] as const) {
    for (let size = selection[list].length; size >= 1; size = Math.floor(size / 2)) {
      for (let from = 0; from < selection[list].length && runs < runsMax; runs++) {
        const smaller = { ...selection, [list]: selection[list].toSpliced(from, size) };
        const tried = await run(select(plan, smaller));
        if (
          tried.violation?.kind === failed.violation?.kind &&
          tried.violation?.rule === failed.violation?.rule
        )
          [selection, outcome] = [smaller, tried];
        else from += size;
      }
    }
  }
  return { selection, outcome, runs };
}
