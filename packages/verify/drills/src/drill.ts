/**
 * The definition of a drill (a fault-injection test): its name, the faults it injects into a cluster under load, and
 * what must hold afterward.
 */
import { type LinkEffect } from '@kvd/processes';
import type { DrillContext } from './drill-context.js';

/** Thrown by `prepare` if this machine does not support the drill, which is then skipped. */
export class DrillUnsupportedError extends Error {}

export interface DrillDefinition {
  readonly name: string;
  /** One sentence on what the drill does and what must hold. */
  readonly about: string;
  /** The default number of replicas. 5 if omitted. */
  readonly replicas?: number;
  /** The minimum number of replicas for which the drill makes sense. 3 if omitted. */
  readonly replicasMin?: number;
  /** True if the cluster may lack a majority for a while. In other drills, operations may pause only briefly. */
  readonly mayStall?: boolean;
  /**
   * What the proxies between the replicas must have done by the end, such as blocking or delaying data. This proves
   * that the network fault really happened.
   */
  readonly expectedLinkEffects?: readonly LinkEffect[];
  /** Returns the reason that the drill cannot run on this machine, or null. */
  readonly unsupportedReason?: () => string | null;
  /**
   * Runs before the replicas start.
   * @throws `DrillUnsupportedError`
   */
  readonly prepare?: (context: DrillContext) => void;
  /** Injects the fault until the drill's time is up, and at least once. */
  readonly injectFaults: (context: DrillContext) => Promise<void>;
  /** Runs the checks specific to this drill, after the load has stopped. The replicas are still running. */
  readonly verify?: (context: DrillContext) => Promise<void>;
  /** Runs at the end, whatever happened. */
  readonly cleanUp?: (context: DrillContext) => void;
}

/** A definition with the defaults filled in. */
export interface Drill extends DrillDefinition {
  readonly replicas: number;
  readonly replicasMin: number;
}

/** An `injectFaults` that repeats `round`. */
export function repeatedly(round: (context: DrillContext) => Promise<void>): Drill['injectFaults'] {
  return (context) => context.repeat(() => round(context));
}
