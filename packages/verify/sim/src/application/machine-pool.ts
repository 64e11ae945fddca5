/** Creates the application's machines for one run, and disposes of each once. */
import { Readable } from 'node:stream';
import { checkMachine, type Machine, synchronous } from '@kvd/machine';
import type { Application, ProcessStart } from './application.js';
import { failedCall, Mistake } from './mistake.js';
import { upgrade } from './reference.js';
import { readAll } from './snapshot-bytes.js';

export interface OpenedMachine {
  readonly machine: Machine;
  readonly index: number;
  /** The version of its state at index 0, if it was restored from the previous program's. */
  readonly firstVersion?: number;
  /** True if it is of the program that the run replaces. */
  readonly isPrevious?: boolean;
}

export class MachinePool {
  private readonly machines = new Set<Machine>();

  constructor(private readonly application: Application) {}

  /** An empty machine of the newest program, in the state with which the cluster begins. */
  async openEmpty(): Promise<OpenedMachine> {
    const opened = await this.open({ storage: new Map(), isUpgraded: true, appliedVersion: 0 });
    if (this.application.previous === undefined) return opened;
    const { machine: previous } = await this.open({
      storage: new Map(),
      isUpgraded: false,
      appliedVersion: 0,
    });
    const { version = 1, oldestVersion = 1 } = opened.machine;
    const position = { index: 0, version: previous.version ?? 1 };
    if (position.version > version || position.version < oldestVersion)
      throw new Mistake(
        'call',
        `previous() has version ${position.version}, but machine() has the rules of ${oldestVersion === version ? `version ${version} only` : `versions ${oldestVersion} to ${version}`}. It needs those of the version in effect until every replica has been upgraded`,
      );
    upgrade(previous, { ...position, fromVersion: 1 }, 'the previous program');
    try {
      const bytes = await readAll(synchronous(previous.snapshot(position)));
      await opened.machine.restore(Readable.from([bytes]), position);
    } catch (cause) {
      throw failedCall("machine() cannot restore the previous program's snapshot of index 0", cause);
    }
    await this.dispose(previous);
    return { ...opened, firstVersion: position.version };
  }

  async open(start: ProcessStart): Promise<OpenedMachine> {
    const { application } = this;
    const isPrevious = application.previous !== undefined && !start.isUpgraded;
    try {
      const machine = (isPrevious ? application.previous?.(start) : application.machine(start)) as Machine;
      checkMachine(machine);
      if (this.machines.has(machine)) throw new Error('it returned the same object twice');
      this.machines.add(machine);
      const index = machine.durableIndex === undefined ? 0 : await machine.durableIndex();
      if (index !== 0 && this.application.usesStorage !== true)
        throw new Error(`its durableIndex() is ${index}; give each machine empty storage of its own`);
      return { machine, index, isPrevious };
    } catch (cause) {
      throw failedCall(
        `${isPrevious ? 'previous' : 'machine'}() must create a new machine in its initial state`,
        cause,
      );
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
