/** Defines what a drill is: its name, what it does to a cluster under load, and what must hold afterwards. */
import type { Stage } from './stage.js';

/** Thrown by `prepare` when this machine does not allow the drill, which is then skipped. */
export class NotHere extends Error {
  override name = 'NotHere';
}

export interface Drill {
  readonly name: string;
  /** Says in a sentence what it does and what must hold. */
  readonly about: string;
  /** The default number of replicas. */
  readonly replicas: number;
  /** The fewest replicas with which this drill makes sense. */
  readonly replicasMin: number;
  /** True when a majority is always up and connected, so that operations may only pause briefly. */
  readonly goesOn: boolean;
  /** Says why the drill cannot run on this machine, or null. */
  readonly whyNot?: () => string | null;
  /** More environment for the process of replica `id`. `dir` is the drill's scratch directory. */
  readonly environment?: (dir: string, id: number) => NodeJS.ProcessEnv;
  /** Runs before the replicas start. @throws NotHere */
  readonly prepare?: (stage: Stage) => void;
  /** Inflicts the fault until the drill's time is over, and at least once. */
  readonly inflict: (stage: Stage) => Promise<void>;
  /** Checks after the load what only this drill promises. The replicas still run. */
  readonly examine?: (stage: Stage) => Promise<void>;
  /** Runs at the end, whatever happened. */
  readonly cleanUp?: (stage: Stage) => void;
}

/** The set-up of most drills. */
export const FIVE_REPLICAS = { replicas: 5, replicasMin: 3, goesOn: true } as const;
export const THREE_REPLICAS = { replicas: 3, replicasMin: 3, goesOn: true } as const;

/** An `inflict` that repeats `round`. */
export function rounds(round: (stage: Stage) => Promise<void>): Drill['inflict'] {
  return async (stage) => {
    do await round(stage);
    while (!stage.isOver);
  };
}
