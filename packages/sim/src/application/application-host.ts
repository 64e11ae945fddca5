/** A simulated computer whose process is the production MachineReplica, with the application's state machine. */
import { openMemoryMachineDirectory } from '@kvd/data-directory';
import { WitnessState } from '@kvd/log';
import type { LogDirectory } from '@kvd/log-directory';
import { MachineReplica } from '@kvd/machine';
import type { Incarnation } from '@kvd/paxos';
import { KvdError } from '@kvd/protocol/base';
import { MemoryContent, StoreError } from '@kvd/storage';
import { type DirectoryAccess, LogHost } from '../machine/log-host.js';
import type { LogContext } from '../machine/machine-context.js';
import { observeState } from '../machine/observed-storage.js';
import { wallClockMsAt } from '../run/clock.js';
import { CheckedMachine, type Checks } from './checked-machine.js';
import type { CommandChecker, NumberedCommand } from './command-checker.js';
import { HostedMachine } from './hosted-machine.js';
import type { ApplicationPlan } from './plan.js';
import { VirtualFiles } from './virtual-files.js';

/** The mean virtual time that the application's asynchronous work takes. */
const WORK_MS = 10;
const SNAPSHOT_BLOCK_BYTES = 64 * 1024;

export interface ApplicationContext extends LogContext {
  readonly plan: ApplicationPlan;
  readonly checks: Checks;
  readonly commands: CommandChecker;
  /** Runs `work` to its end before the next event. If it fails, so does the run. */
  betweenEvents(work: () => Promise<void>): void;
}

export class ApplicationHost extends LogHost<ApplicationContext> {
  /** Null unless the process is up. */
  replica: MachineReplica<NumberedCommand> | null = null;
  machine: HostedMachine | null = null;
  private files: VirtualFiles | null = null;
  private readonly storages = new Map<Incarnation, Map<string, unknown>>();

  get name(): string {
    return `replica ${this.id}`;
  }

  protected launch({ options, schedule, stateSchedule, ports }: DirectoryAccess): void {
    const { processNumber, random } = this;
    this.afterStartupStep(
      openMemoryMachineDirectory(this.disk.memory, options, schedule, ports),
      ({ directory, state }) => {
        this.adopt(directory);
        const files = new VirtualFiles(state ?? new MemoryContent(), stateSchedule, random, () =>
          this.isAlive(processNumber),
        );
        this.files = files;
        this.afterStartupStep(
          this.perform(processNumber, () => this.createMachine(directory)),
          (machine) => this.openReplica(directory, files, machine),
        );
      },
    );
  }

  private async createMachine({ identity: { incarnation } }: LogDirectory): Promise<HostedMachine> {
    const { world, name, processNumber } = this;
    const { checks, commands } = world;
    const storage = this.storages.get(incarnation) ?? new Map<string, unknown>();
    if (checks.application.usesStorage === true) this.storages.set(incarnation, storage);
    const isUpgraded = world.clock.nowMs >= (world.plan.newProgramMs[this.id - 1] ?? 0);
    const opened = await checks.pool.open({ storage, isUpgraded, appliedVersion: commands.appliedVersion });
    this.machine = new HostedMachine(new CheckedMachine(name, opened, checks), {
      name,
      storage,
      checks,
      commands,
      guard: (run) => world.guard(run),
      perform: (work) => this.perform(processNumber, work),
    });
    return this.machine;
  }

  private openReplica(directory: LogDirectory, files: VirtualFiles, machine: HostedMachine): void {
    const { world, processNumber } = this;
    const { options, ports } = this.prepareLog(directory);
    const opening = MachineReplica.open(
      machine,
      { ...options, snapshotBlockBytes: SNAPSHOT_BLOCK_BYTES, applySliceMs: this.random.pick([0, 10, 10]) },
      {
        ...ports,
        files,
        ...(directory.isWitness && { witnessState: new WitnessState(directory.log) }),
        steadyMs: this.createSteadyClock(),
        wallMs: () => wallClockMsAt(world.clock.nowMs, this.wallOffsetMs),
        onMachineFailure: (error) =>
          world.guard(() => {
            if (!this.isExpected(error)) throw error;
            this.exit(processNumber, error.message);
          }),
      },
    );
    this.afterStartupStep(opening, (replica) => this.startReplica(directory, replica));
  }

  private startReplica(directory: LogDirectory, replica: MachineReplica<NumberedCommand>): void {
    const { log } = replica;
    this.state = log.ports.state;
    observeState(this.state, directory.identity, this.world);
    this.world.overrides.machineReplica?.(replica);
    this.afterStartupStep(replica.start(), () => {
      this.replica = replica;
      this.onUp(directory, {
        log,
        handler: log,
        tick: (wallMs) => log.tick(wallMs),
        stop: (done) => void replica.stop().then(done),
      });
    });
  }

  /** True if a fault explains why the process cannot go on. If it never recovers, the run fails at its end. */
  isExpected(error: unknown): boolean {
    if (!(error instanceof KvdError)) return false;
    if (error.code === 'KVD_STORAGE') return error.cause instanceof StoreError || this.disk.isTampered;
    const {
      checks,
      protocol: { chain },
    } = this.world;
    const { upgradesTo } = checks.application;
    if (error.code !== 'KVD_MACHINE_FAILED' || upgradesTo === undefined) return false;
    // A new version waits for all members, but for no other replica. The first version of a cluster waits for none.
    const isMember = chain.members.some(({ incarnation }) => incarnation === this.identity?.incarnation);
    if (this.machine?.version === upgradesTo) return !isMember && chain.everIncluded(this.identity);
    return !isMember || checks.reference.commands.every(({ context }) => context.version === upgradesTo);
  }

  private perform<T>(processNumber: number, work: () => Promise<T>): Promise<T> {
    return new Promise((resolve) =>
      this.after(this.random.exponential(WORK_MS), () =>
        this.world.betweenEvents(async () => {
          if (!this.isAlive(processNumber)) return;
          const result = await work();
          this.after(0, () => resolve(result));
        }),
      ),
    );
  }

  protected override onProcessEnded(): void {
    const { machine } = this;
    if (machine !== null) this.world.betweenEvents(() => machine.dispose());
    if (this.random.chance(0.3)) this.files?.loseUnsynced();
    this.replica = null;
    this.machine = null;
    this.files = null;
    super.onProcessEnded();
  }
}
