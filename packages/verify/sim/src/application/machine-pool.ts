/** Creates the application's machines for one run, and disposes of each once. */
import { Readable } from 'node:stream';
import { checkMachine, type Machine, MigrationTable, type StatePosition, synchronous } from '@kvd/machine';
import type { Application, ProcessStart } from './application.js';
import { failedCall, Mistake } from './mistake.js';
import { readAll } from './snapshot-bytes.js';

export interface OpenedMachine {
  readonly machine: Machine;
  readonly migrations: MigrationTable;
  readonly index: number;
  /** The version of its state, if that was restored from a previous program's. */
  readonly firstVersion?: number;
  /** Its place in the list of the previous programs, which machine() follows. */
  readonly program: number;
}

/** The state that a program has left to the next. */
export interface Handover {
  readonly bytes: Buffer;
  readonly position: StatePosition;
}

export class MachinePool {
  /** The program that machine() creates. It is also the number of deployments. */
  readonly lastProgram: number;
  private readonly machines = new Set<Machine>();

  constructor(private readonly application: Application) {
    this.lastProgram = application.previous?.length ?? 0;
  }

  /** Names a program as the options of simulate() do. */
  nameOf(program: number): string {
    if (program === this.lastProgram) return 'machine()';
    return this.lastProgram === 1 ? 'previous()' : `previous[${program}]()`;
  }

  /** Opens a machine of a program and one of its predecessor, both in the state with which the predecessor begins a cluster. */
  async openPair(program: number): Promise<Handover & { older: OpenedMachine; newer: OpenedMachine }> {
    const older = await this.openEmpty(program - 1);
    const newer = await this.openEmpty(program);
    this.checkDeployment(older, newer);
    const position = { index: 0, version: older.machine.version ?? 1 };
    migrate(older.migrations, 1, position, this.nameOf(older.program));
    const handover = await this.snapshot(older, position);
    return { ...handover, older, newer: await this.restore(newer, handover) };
  }

  private checkDeployment(older: OpenedMachine, newer: OpenedMachine): void {
    const [olderName, newerName] = [this.nameOf(older.program), this.nameOf(newer.program)];
    const { version: inEffect = 1 } = older.machine;
    const { version = 1, oldestVersion = 1 } = newer.machine;
    if (inEffect > version || inEffect < oldestVersion)
      throw new Mistake(
        'call',
        `${olderName} has version ${inEffect}, but ${newerName} has the rules of ${oldestVersion === version ? `version ${version} only` : `versions ${oldestVersion} to ${version}`}. It needs those of the version in effect until every replica has been upgraded`,
      );
    const recorded = older.migrations.all.map((migration) => migration.version);
    const difference = newer.migrations.differenceFrom(recorded, 1, inEffect);
    if (difference !== null)
      throw new Mistake(
        'call',
        `${newerName} may have to repeat the changes of version that ${olderName} has made, but ${difference}`,
      );
  }

  async snapshot({ machine, program }: OpenedMachine, position: StatePosition): Promise<Handover> {
    try {
      return { bytes: await readAll(synchronous(machine.snapshot(position))), position };
    } catch (cause) {
      throw failedCall(`snapshot() failed at index ${position.index} on ${this.nameOf(program)}`, cause);
    }
  }

  /** Opens a machine of a program, in its own initial state or in one that its predecessor has left. */
  async openAt(program: number, handover: Handover | null): Promise<OpenedMachine> {
    const opened = await this.openEmpty(program);
    return handover === null ? opened : this.restore(opened, handover);
  }

  private openEmpty(program: number): Promise<OpenedMachine> {
    return this.open(program, { storage: new Map(), isUpgraded: true, appliedVersion: 0 });
  }

  private async restore(opened: OpenedMachine, { bytes, position }: Handover): Promise<OpenedMachine> {
    try {
      await opened.machine.restore(Readable.from([bytes]), position);
    } catch (cause) {
      throw failedCall(
        `${this.nameOf(opened.program)} cannot restore the previous program's snapshot of index ${position.index}`,
        cause,
      );
    }
    return { ...opened, index: position.index, firstVersion: position.version };
  }

  async open(program: number, start: ProcessStart): Promise<OpenedMachine> {
    const { application } = this;
    try {
      const previous = application.previous?.[program];
      const machine = (previous === undefined ? application.machine(start) : previous(start)) as Machine;
      checkMachine(machine);
      if (this.machines.has(machine)) throw new Error('it returned the same object twice');
      this.machines.add(machine);
      const migrations = new MigrationTable(machine);
      const index = machine.durableIndex === undefined ? 0 : await machine.durableIndex();
      if (index !== 0 && this.application.usesStorage !== true)
        throw new Error(`its durableIndex() is ${index}; give each machine empty storage of its own`);
      return { machine, migrations, index, program };
    } catch (cause) {
      throw failedCall(`${this.nameOf(program)} must create a new machine in its initial state`, cause);
    }
  }

  async dispose(machine: Machine): Promise<void> {
    try {
      if (this.machines.delete(machine)) await this.application.dispose?.(machine);
    } catch (cause) {
      throw failedCall('dispose() failed', cause);
    }
  }

  async disposeAll(): Promise<void> {
    for (const machine of this.machines) await this.dispose(machine);
  }
}

/** Takes a state from version `from` to that of the position. @throws Mistake */
export function migrate(
  table: MigrationTable,
  from: number,
  { index, version: to }: StatePosition,
  who: string,
): void {
  for (const { version, run } of table.between(from, to)) {
    try {
      synchronous(run({ index, version }));
    } catch (cause) {
      throw failedCall(`migrations[${version}] failed at index ${index} on ${who}`, cause);
    }
  }
}
