/** What MachineState shares with the classes that write and load its snapshots. */
import type { Slot } from '@kvd/paxos';
import type { MachineOptions, MachinePorts } from '../ports.js';
import type { ApplyJournal } from '../outcomes/apply-journal.js';
import type { CommandIndex } from '../command-index/command-index.js';
import type { MachineDriver } from '../driver/machine-driver.js';
import type { OutcomeLedger } from '../outcomes/outcome-ledger.js';
import type { ReplayGuard } from '../metadata/replay-guard.js';
import type { SnapshotQueue } from './snapshot-queue.js';
import type { SnapshotSchedule } from './snapshot-schedule.js';
import type { SnapshotStore } from './snapshot-store.js';

export interface StateParts {
  readonly appliedThrough: Slot;
  /** The version in effect. */
  readonly version: number;
  readonly options: MachineOptions;
  readonly ports: MachinePorts;
  readonly driver: MachineDriver;
  readonly commands: CommandIndex;
  readonly journal: ApplyJournal;
  readonly outcomes: OutcomeLedger;
  /** Waits briefly for the outcomes through this index to be agreed. */
  readonly settleOutcomes: (index: number) => Promise<void>;
  readonly guard: ReplayGuard;
  readonly schedule: SnapshotSchedule;
  readonly snapshots: SnapshotStore;
  readonly queue: SnapshotQueue;
}
