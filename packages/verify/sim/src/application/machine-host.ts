/** A simulated computer whose process is the production MachineReplica. A subclass supplies the state machine. */
import { openMemoryMachineDirectory } from '@kvd/data-directory';
import { WitnessState } from '@kvd/log-core';
import type { LogDirectory } from '@kvd/log-directory';
import { type Machine, type MachineOptions, MachineReplica, MachineState } from '@kvd/machine';
import type { Slot, Value } from '@kvd/paxos';
import { BufferPool, type KvdError } from '@kvd/protocol';
import { MemoryContent } from '@kvd/storage';
import { type DirectoryAccess, LogHost } from '../host/log-host.js';
import type { LogContext } from '../host/machine-context.js';
import { observeState } from '../host/observed-storage.js';
import { wallClockMsAt } from '../run/clock.js';
import { VirtualFiles } from './virtual-files.js';

const SNAPSHOT_BLOCK_BYTES = 64 * 1024;
/** Overwrites all bytes that are released with one that MessagePack never uses, so that a later use of them fails the run. */
const POISONING_POOL = {
  chunkBytes: 4096,
  freeChunksMax: 4,
  onReleased: (bytes: Uint8Array): void => void bytes.fill(0xc1),
};

export abstract class MachineHost<Context extends LogContext, Command> extends LogHost<Context> {
  /** Null unless the process is up. */
  replica: MachineReplica<Command> | null = null;
  private files: VirtualFiles | null = null;
  /** The steady clock stands still while the machine is suspended, as it does on a virtual machine that was saved. */
  private suspension: { totalMs: number; sinceMs: number | null } = { totalMs: 0, sinceMs: null };

  get name(): string {
    return `replica ${this.id}`;
  }

  protected abstract createMachine(directory: LogDirectory): Promise<Machine<Command>>;

  /** True if a fault explains why the process cannot go on. If it never recovers, the run fails at its end. */
  abstract isExpected(error: unknown): boolean;

  protected machineOptions(): Partial<MachineOptions> {
    return {};
  }

  protected get mayLoseUnsynced(): boolean {
    return true;
  }

  protected onStarted(_replica: MachineReplica<Command>): void {}

  protected onApplying(_slot: Slot, _value: Value): void {}

  /** `index` is that of the slot's last command. */
  protected onApplied(_slot: Slot, _index: number): void {}

  /** Called when the replica finds that its state differs from the others'. `isOverruled`: they have a majority. */
  protected onDiverged(_isOverruled: boolean): void {}

  protected get agreedHashIndex(): number {
    return this.state instanceof MachineState ? this.state.agreedHash.last.index : 0;
  }

  /** As an operator does. */
  protected deleteFile(name: string): void {
    this.files?.put(name, null);
  }

  /** Pauses the process, stops its steady clock, and cuts its network. */
  suspend(forMs: number): void {
    const { clock, network, machines } = this.world;
    const { suspension } = this;
    if (!this.isUp || suspension.sinceMs !== null) return;
    const links = machines.flatMap(({ number }): [number, number][] => [
      [this.number, number],
      [number, this.number],
    ]);
    this.world.eventLog.trace(this.id, () => `is suspended for ${forMs} ms`);
    suspension.sinceMs = clock.nowMs;
    this.pause();
    for (const [from, to] of links) network.block(from, to, true);
    clock.after(forMs, () => {
      suspension.totalMs += forMs;
      suspension.sinceMs = null;
      for (const [from, to] of links) network.unblock(from, to);
      this.resume();
    });
  }

  protected override createSteadyClock(): () => number {
    const steadyMs = super.createSteadyClock();
    const { suspension, world } = this;
    return () => {
      const { totalMs, sinceMs } = suspension;
      return steadyMs() - this.clockRate * (totalMs + (sinceMs === null ? 0 : world.clock.nowMs - sinceMs));
    };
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
        this.afterStartupStep(this.createMachine(directory), (machine) =>
          this.openReplica(directory, files, machine),
        );
      },
    );
  }

  private openReplica(directory: LogDirectory, files: VirtualFiles, machine: Machine<Command>): void {
    const { world, processNumber } = this;
    const { options, ports } = this.prepareLog(directory);
    const onMachineFailure = (error: KvdError): void =>
      world.guard(() => {
        if (!this.isExpected(error)) throw error;
        this.exit(processNumber, error.message);
      });
    const opening = MachineReplica.open(
      machine,
      {
        ...options,
        snapshotBlockBytes: SNAPSHOT_BLOCK_BYTES,
        applySliceMs: this.random.pick([0, 10, 10]),
        ...this.machineOptions(),
      },
      {
        ...ports,
        files,
        buffers: new BufferPool(POISONING_POOL),
        ...(directory.isWitness && { witnessState: new WitnessState(directory.log) }),
        steadyMs: this.createSteadyClock(),
        monotonicMs: () => world.clock.nowMs,
        wallMs: () => wallClockMsAt(world.clock.nowMs, this.wallOffsetMs),
        onMachineFailure,
      },
    );
    this.afterStartupStep(opening, (replica) => this.startReplica(directory, replica));
  }

  private startReplica(directory: LogDirectory, replica: MachineReplica<Command>): void {
    const { log } = replica;
    this.state = log.internals.ports.state;
    observeState(this.state, directory.identity, this.world);
    const apply = this.state.apply.bind(this.state);
    this.state.apply = (slot, value) => {
      this.onApplying(slot, value);
      const results = apply(slot, value);
      if (results !== null) this.onApplied(slot, replica.state?.index ?? 0);
      return results;
    };
    const { service } = log.internals;
    const onStateDistrusted = service.onStateDistrusted.bind(service);
    service.onStateDistrusted = (reason, divergence) => {
      if (divergence !== undefined) this.world.guard(() => this.onDiverged(!divergence.isSplit));
      onStateDistrusted(reason, divergence);
    };
    this.world.overrides.machineReplica?.(replica);
    this.afterStartupStep(replica.start(), () => {
      this.replica = replica;
      this.onUp(directory, {
        log,
        handler: log,
        tick: (wallMs) => log.tick(wallMs),
        stop: (done) => void replica.stop().then(done),
      });
      this.onStarted(replica);
    });
  }

  protected override onProcessEnded(): void {
    if (this.random.chance(0.3) && this.mayLoseUnsynced) this.files?.loseUnsynced();
    this.replica = null;
    this.files = null;
    super.onProcessEnded();
  }
}
