import type { Migrations, StatePosition } from '@kvd/machine';

/** A table in which every version up to `newest` has the same migration. */
export function migrationsThrough(newest: number, migrate: (position: StatePosition) => void): Migrations {
  return Object.fromEntries(Array.from({ length: newest - 1 }, (_, at) => [at + 2, migrate]));
}
