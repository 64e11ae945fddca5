/**
 * The definition of a planted bug, and a helper that plants one in a class for the duration of a run.
 *
 * A planted bug is a deliberate defect that the simulator's invariant checkers must detect (mutation testing).
 */
import type { ReplicaOverrides } from '../overrides.js';
import { PlantError, wrap, type Wrapper } from './patch.js';

/** A planted bug: its name, a description, the runs that expose it, and the faulty components. Its seed is pinned (pins.ts). */
export interface Bug extends ReplicaOverrides {
  readonly name: string;
  readonly title: string;
  /** The cluster size that exposes the bug. Default: any size. */
  readonly replicas?: number;
  /** The scenario that exposes the bug. If absent, any seed may expose it. */
  readonly scenario?: string;
  /** Only the seeds from EXTENDED_SEEDS_FROM on have the features that expose it. */
  readonly needsExtendedSeed?: boolean;
}

/**
 * Replaces a method of a class from the start of the first replica until the run ends. The bug affects all replicas.
 * For example, `inClass(Foo, 'bar', (bar, foo) => (x) => bar(x + 1))` gets the original method and the instance, and
 * returns the replacement. The run throws a `PlantError` if the replacement was never installed.
 */
export function inClass<T, Name extends keyof T>(
  { prototype }: { readonly prototype: T },
  name: Name,
  wrapper: Wrapper<T, Name>,
): ReplicaOverrides {
  let restore: (() => void) | null = null;
  return {
    // This hook is used only for its timing: it runs whenever a replica's state machine is created.
    state: () => {
      restore ??= wrap(prototype, name, wrapper);
    },
    restore: () => {
      if (restore === null) throw new PlantError(`the replacement of ${String(name)} was never installed`);
      restore();
      restore = null;
    },
  };
}
