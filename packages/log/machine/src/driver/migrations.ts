/** A machine's table of migrations, and its comparison with what the log has recorded. */
import { isPlainObject, KvdError } from '@kvd/protocol';
import type { Machine, StatePosition } from '../machine.js';

/** The version of an initial state. No state precedes it, so it has no migration. */
export const FIRST_VERSION = 1;

/** The migrations that ran where a version took effect. Before the capability `listed-migrations`, the log says less. */
export type RecordedMigrations = readonly number[] | 'at-least-one' | 'unknown';

export interface Migration {
  readonly version: number;
  readonly run: (position: StatePosition) => unknown;
}

const EXAMPLE = 'migrations = { 2() { … }, 3() { … } }';

export class MigrationTable {
  /** In ascending order. They are read once, because a restore() may assign all fields of its machine. */
  readonly all: readonly Migration[];

  /** @throws KvdError KVD_BAD_REQUEST */
  constructor(machine: Machine<never>) {
    const { version: newest = FIRST_VERSION, migrations = {} } = machine;
    if (typeof Reflect.get(machine, 'upgrade') === 'function')
      refuse(
        `machine.upgrade() is no longer supported, because it could run a step twice. Move each step to the table ${EXAMPLE}, in which the function for N takes the state from version N - 1 to N`,
      );
    // A machine without versions may have data in a field with this name.
    const isData =
      newest === FIRST_VERSION && !Object.values(migrations ?? {}).some((each) => typeof each === 'function');
    // The entries of a Map, or the methods of a class, would go unnoticed.
    if (!isData && !isPlainObject(migrations)) refuse(`machine.migrations must be a table, as in ${EXAMPLE}`);
    this.all = Object.entries(isData ? {} : migrations)
      .map(([key, migrate]): Migration => {
        const version = Number(key);
        if (!/^[1-9]\d*$/.test(key) || version === FIRST_VERSION || version > newest)
          refuse(
            `machine.migrations has the key ${key}, but each must be a version from 2 to machine.version, which is ${newest}`,
          );
        // An asynchronous function and a generator function have other tags.
        if (Object.prototype.toString.call(migrate) !== '[object Function]')
          refuse(`machine.migrations[${key}] must be a synchronous function`);
        return { version, run: (migrate as Migration['run']).bind(machine) };
      })
      .sort((a, b) => a.version - b.version);
  }

  /** Those that take a state of version `from` to version `to`. */
  between(from: number, to: number): readonly Migration[] {
    return this.all.filter(({ version }) => version > from && version <= to);
  }

  /** Says how this program would change a state of version `from` otherwise than the cluster has, or returns null. */
  differenceFrom(recorded: RecordedMigrations, from: number, to: number): string | null {
    if (recorded === 'unknown') return null;
    const own = this.between(from, to).map(({ version }) => version);
    if (recorded === 'at-least-one')
      return own.length > 0
        ? null
        : `this program has no migration from version ${from} to ${to}. Put it back. If that version changed no shape, give it an empty function`;
    const missing = recorded.find((version) => version > from && !own.includes(version));
    if (missing !== undefined)
      return `this program lacks migrations[${missing}], which ran there. Put it back`;
    const added = own.find((version) => !recorded.includes(version));
    return added === undefined
      ? null
      : `migrations[${added}] did not run there, and other replicas may never run it. Move it to a new version`;
  }
}

export function refuse(problem: string): never {
  throw new KvdError('KVD_BAD_REQUEST', problem);
}
