/** The result of a simulation run. */
import type { JsonFields } from '@kvd/store-protocol';
import type { Violation } from '../checkers/violation.js';
import type { Plan } from '../plan/plan.js';

export interface RunOutcome {
  /** The description of the run: its cluster, faults and client operations. */
  readonly plan: Plan;
  /** Null if no invariant was violated. */
  readonly violation: Violation | null;
  /** The virtual time at which the run ended. */
  readonly atMs: number;
  /** Hash of everything that happened. Equal runs have equal hashes. */
  readonly digest: string;
  /** The number of events scheduled on the virtual clock. */
  readonly events: number;
  /** The number of log slots applied. */
  readonly slots: number;
  readonly operations: { readonly ok: number; readonly failed: number; readonly unknown: number };
  readonly trace: readonly string[];
  /** The recording for playback in the console: one object for each line of the trace file. Absent unless requested. */
  readonly recording?: readonly JsonFields[];
}
