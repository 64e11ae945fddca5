/** Defines what a drill is: its name, what it does to a cluster under load, and what must hold afterwards. */
import type { Effect } from './cluster/link-proxy.js';
import type { Stage } from './stage.js';

/** Thrown by `prepare` when this machine does not allow the drill, which is then skipped. */
export class NotHere extends Error {}

export interface DrillRow {
  readonly name: string;
  /** Says in a sentence what it does and what must hold. */
  readonly about: string;
  /** The default number of replicas. Absent: 5. */
  readonly replicas?: number;
  /** The fewest replicas with which this drill makes sense. Absent: 3. */
  readonly replicasMin?: number;
  /** True when no majority may be there for a while. In other drills, operations may only pause briefly. */
  readonly mayStall?: boolean;
  /** What the links must have done in the end. Without that the drill would prove nothing. */
  readonly links?: readonly Effect[];
  /** Says why the drill cannot run on this machine, or null. */
  readonly whyNot?: () => string | null;
  /** Runs before the replicas start. @throws NotHere */
  readonly prepare?: (stage: Stage) => void;
  /** Inflicts the fault until the drill's time is over, and at least once. */
  readonly inflict: (stage: Stage) => Promise<void>;
  /** Checks after the load what only this drill promises. The replicas still run. */
  readonly examine?: (stage: Stage) => Promise<void>;
  /** Runs at the end, whatever happened. */
  readonly cleanUp?: (stage: Stage) => void;
}

export interface Drill extends DrillRow {
  readonly replicas: number;
  readonly replicasMin: number;
}

/** An `inflict` that repeats `round`. */
export function rounds(round: (stage: Stage) => Promise<void>): Drill['inflict'] {
  return (stage) => stage.repeat(() => round(stage));
}
