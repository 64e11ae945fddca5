/**
 * Shrinks a failing run by delta debugging: removes faults, then operations, in halves, quarters and so on, as long as
 * the remainder still fails in the same way. (Zeller and Hildebrandt, Simplifying and Isolating Failure-Inducing Input)
 */
import { type Plan, select } from '../plan/plan.js';
import type { RunOutcome } from '../run/outcome.js';

export interface ShrinkResult {
  /** The indices of the faults and operations that suffice to reproduce the failure. */
  readonly selection: Readonly<Record<'faults' | 'operations', readonly number[]>>;
  readonly outcome: RunOutcome;
  /** The number of runs that shrinking took. */
  readonly runs: number;
}

/** `failed` is the outcome of the whole plan. */
export async function shrink(
  plan: Plan,
  failed: RunOutcome,
  run: (plan: Plan) => Promise<RunOutcome>,
  runsMax: number,
): Promise<ShrinkResult> {
  let selection = { faults: [...plan.faults.keys()], operations: [...plan.operations.keys()] };
  let outcome = failed;
  let runs = 0;
  // Faults get a second pass, because fewer of them may be needed once operations have been removed.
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
