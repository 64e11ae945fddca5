/** Creates the application's machines for one run, and disposes of each once. */
import { checkMachine, type Machine } from '@kvd/machine';
import type { Application, ProcessStart } from './application.js';
import { failedCall } from './mistake.js';

export interface OpenedMachine {
  readonly machine: Machine;
  readonly index: number;
}

export class MachinePool {
  private readonly machines = new Set<Machine>();

  constructor(private readonly application: Application) {}

  /** By default, the machine is empty, and has the rules of all versions. */
  async open(
    start: ProcessStart = { storage: new Map(), isUpgraded: true, appliedVersion: 0 },
  ): Promise<OpenedMachine> {
    try {
      const machine = this.application.machine(start);
      checkMachine(machine);
      if (this.machines.has(machine)) throw new Error('it returned the same object twice');
      this.machines.add(machine);
      const index = machine.durableIndex === undefined ? 0 : await machine.durableIndex();
      if (index !== 0 && this.application.usesStorage !== true)
        throw new Error(`its durableIndex() is ${index}; give each machine empty storage of its own`);
      return { machine, index };
    } catch (cause) {
      throw failedCall('machine() must create a new machine in its initial state', cause);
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
