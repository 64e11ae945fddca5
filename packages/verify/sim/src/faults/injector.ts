/**
 * Injects faults into a simulated cluster, and repairs them later. The plan (plan/plan.ts) lists the faults of a run
 * with their times, and describes each kind. At `plan.faultsEndMs`, every fault that is still active is repaired,
 * and no further fault starts.
 *
 * The cluster must be able to recover, so a fault is skipped if it would destroy more disks at once than the membership
 * tolerates. `budget.tryCharge(host)` decides that: it returns whether the host's disk may be lost now.
 *
 * In `host.crash(writes, ackFileLags)`, `writes` says which unfinished writes still reach the disk. If `ackFileLags` is
 * true, the ack file reverts to an older version, as in a power failure. That file records the number of the last
 * acknowledged log write, so that a restart can detect lost writes.
 */
import type { LogHost } from '../host/log-host.js';
import type { NetworkNode } from '../network/network-node.js';
import type { Fault } from '../plan/plan.js';
import { type LogCluster, findTarget } from '../run/cluster.js';
import { EVENT_KIND } from '../run/event-log.js';
import type { Operator } from '../workload/operator.js';
import type { BitRot } from './bit-rot.js';
import type { DiskBudget } from './disk-budget.js';

/** The parts of the simulated world that the fault injector uses. */
interface InjectorWorld extends LogCluster {
  readonly bitRot: BitRot;
  readonly budget: DiskBudget;
  readonly operator: Operator;
}

/** Values for the `ackFileLags` parameter of `host.crash()`. */
const ACK_FILE_REVERTS = true;
const ACK_FILE_INTACT = false;
/** For `host.recordDiskLoss()`: no startup check can detect the loss. */
const UNDETECTABLE = true;

interface PartitionOptions {
  /** If true, only the traffic from the isolated machines is blocked, and not the traffic to them. */
  readonly oneWay: boolean;
  /** If true, the connections break after a timeout. Otherwise they just go silent. */
  readonly isDetected: boolean;
  readonly forMs: number;
}

export class FaultInjector {
  /** Pending repairs. They run at `plan.faultsEndMs` at the latest. */
  private readonly repairs = new Set<() => void>();
  /** The machines that currently hold another replica's data directory. */
  private readonly swapped = new Set<NetworkNode>();

  constructor(private readonly world: InjectorWorld) {}

  schedule(): void {
    const { clock, plan, eventLog } = this.world;
    for (const [i, fault] of plan.faults.entries()) {
      clock.at(fault.atMs, () => {
        eventLog.mark(EVENT_KIND.fault, 0, i);
        eventLog.trace('fault', () => JSON.stringify(fault));
        this.inject(fault);
      });
    }
    clock.at(plan.faultsEndMs, () => this.endFaults());
  }

  /** True when this machine must refuse to start, because it holds the directory of another replica. */
  expectsRefusal(machine: NetworkNode): boolean {
    return this.swapped.has(machine);
  }

  private inject(fault: Fault): void {
    const { world } = this;
    // Faults that name no replica do not use `host`.
    const host = findTarget(world, 'replica' in fault ? fault.replica : 'leader');
    const { disk, log } = host;
    switch (fault.kind) {
      case 'crash': {
        const crash = (): void => {
          host.crash(fault.writes, fault.revertsAckFile);
          this.keepDown(host, fault.downMs);
        };
        // A trigger delays the crash until the process has sent or written a given number of times.
        return fault.trigger === null ? crash() : host.armCrashTrigger(fault.trigger, crash);
      }
      case 'crash-all':
        for (const each of world.hosts) {
          each.crash(fault.writes, ACK_FILE_REVERTS);
          this.keepDown(each, fault.downMs);
        }
        return;
      case 'stop':
        host.stop();
        return this.keepDown(host, fault.downMs);
      case 'partition': {
        const isolated = fault.isolated.map((target) => findTarget(world, target));
        return this.partition(isolated, fault);
      }
      case 'flap':
        return this.flap(host, fault.periodMs, world.clock.nowMs + fault.forMs);
      case 'slow-disk':
        disk.latencyFactor = fault.factor;
        return this.repairAfter(fault.forMs, () => {
          disk.latencyFactor = 1;
        });
      case 'stuck-disk':
        disk.setStuck(true);
        return this.repairAfter(fault.forMs, () => disk.setStuck(false));
      case 'write-error':
        disk.failWrites(fault.part, fault.error, fault.extent);
        return this.repairAfter(fault.forMs, () => disk.healPart(fault.part));
      case 'read-error':
        disk.failReads(fault.part);
        return this.repairAfter(fault.forMs, () => disk.healPart(fault.part));
      case 'flip-bit':
      case 'lose-tail':
      case 'wipe':
        return this.damage(host, fault);
      case 'roll-back':
        return this.rollBack(host, fault.ageMs, fault.downMs);
      case 'bit-rot':
        return world.bitRot.inject(fault.sparesOneCopy);
      case 'diverge':
        return host.diverge();
      case 'swap-disks':
        return this.swapDisks(host, findTarget(world, fault.other), fault.forMs);
      case 'pause':
        host.pause();
        return this.repairAfter(fault.forMs, () => host.resume());
      case 'clock-jump':
        host.wallOffsetMs += fault.byMs;
        return;
      case 'kill-role':
        log?.killRole(fault.role);
        return this.repairAfter(fault.downMs, () => log?.restoreRole(fault.role));
      case 'campaign':
        log?.campaign();
        return;
      case 'storm':
        // For a while, loss rates and delays are worse.
        world.network.conditions = fault.conditions;
        return this.repairAfter(fault.forMs, () => {
          world.network.conditions = world.plan.networkConditions;
        });
      case 'members':
        // The simulated administrator requests the membership change.
        return world.operator.request(fault.change);
      case 'join':
        // Starts a spare machine, which can then be added to the cluster.
        world.operator.start(host);
        return;
      case 'return':
        // Restarts a removed replica on its old data directory.
        if (host.isRemoved) host.install();
        return;
      case 'move':
        return this.rotateAddresses(fault.downMs);
      case 'twin':
        return this.startDuplicate(host, fault);
    }
  }

  /** Crashes all machines, and restarts each at the address of the next one. */
  private rotateAddresses(downMs: number): void {
    const { hosts } = this.world;
    const addresses = hosts.map(({ address }) => address);
    for (const [i, host] of hosts.entries()) {
      host.crash('some', ACK_FILE_REVERTS);
      host.move(addresses[(i + 1) % hosts.length] ?? '', addresses);
      this.keepDown(host, downMs);
    }
  }

  /** Damages or wipes a disk, unless that would exceed the disk budget. */
  private damage(host: LogHost, fault: Extract<Fault, { kind: 'flip-bit' | 'lose-tail' | 'wipe' }>): void {
    const { world } = this;
    const { disk } = host;
    // With an outdated ack file, the replica could not detect that its last writes are missing.
    if (fault.kind === 'lose-tail' && !disk.isAckFileCurrent) return;
    if (!world.budget.tryCharge(host)) return;
    const isUndetectable = fault.kind === 'wipe';
    host.recordDiskLoss(isUndetectable);
    const keepsRunning =
      fault.kind === 'flip-bit' && fault.keepsRunning && (fault.part === 'log' || fault.part === 'state');
    if (!keepsRunning) host.crash('some', ACK_FILE_INTACT);
    switch (fault.kind) {
      case 'wipe':
        disk.wipe();
        // Start in join mode if the empty replica could otherwise bootstrap a second cluster.
        if (!world.budget.isClusterKnownElsewhere(host)) host.enableJoinMode();
        break;
      case 'lose-tail':
        // The last write batches vanish from the disk.
        disk.loseTail(fault.part, fault.batches);
        break;
      case 'flip-bit':
        disk.flipBit(fault.part, fault.position);
    }
    world.eventLog.trace(host.id, () => 'its disk is damaged');
    if (!keepsRunning) this.keepDown(host, fault.downMs);
  }

  /** Copies the data directory now, and replaces the directory with that copy after `ageMs`. */
  private rollBack(host: LogHost, ageMs: number, downMs: number): void {
    const { world } = this;
    const copy = host.disk.memory.copy();
    world.clock.after(ageMs, () => {
      if (!world.budget.tryCharge(host)) return;
      host.recordDiskLoss(UNDETECTABLE);
      host.crash('all', ACK_FILE_INTACT);
      host.disk.memory = copy;
      if (host.identity !== null) {
        // Tell the invariant checkers that this directory has lost its later promises and writes.
        world.protocol.forget(host.identity);
        world.rollbacks.onRestored(host.identity);
      }
      this.keepDown(host, downMs);
    });
  }

  private swapDisks(a: LogHost, b: LogHost, forMs: number): void {
    if (a === b) return;
    const swap = (): void => {
      for (const host of [a, b]) host.crash();
      [a.disk.memory, b.disk.memory] = [b.disk.memory, a.disk.memory];
      for (const host of [a, b]) host.start();
    };
    for (const host of [a, b]) this.swapped.add(host);
    swap();
    this.repairAfter(forMs, () => {
      swap();
      for (const host of [a, b]) this.swapped.delete(host);
    });
  }

  /**
   * Starts a second machine with the same replica id as `host`. If `disk` is `empty`, the duplicate has an empty disk.
   * If it is `old`, the duplicate takes over the directory of `host`, which restarts with an empty disk.
   */
  private startDuplicate(host: LogHost, { disk, afterMs, forMs }: Extract<Fault, { kind: 'twin' }>): void {
    const { world } = this;
    const duplicate = world.addDuplicate(host);
    if (disk === 'old') {
      if (!world.budget.tryCharge(host)) return;
      host.crash('all', ACK_FILE_INTACT);
      duplicate.disk.memory = host.disk.memory.copy();
      host.recordDiskLoss(UNDETECTABLE);
      host.disk.wipe();
      this.keepDown(host, 1);
    }
    world.clock.after(disk === 'old' ? afterMs : 0, () => duplicate.install());
    this.repairAfter(afterMs + forMs, () => {
      duplicate.isInstalled = false;
      duplicate.crash();
    });
  }

  /** Blocks the traffic between `isolated` and all other machines. */
  private partition(isolated: readonly LogHost[], { oneWay, isDetected, forMs }: PartitionOptions): void {
    const { network, machines } = this.world;
    const pairs: [number, number][] = [];
    for (const a of isolated) {
      for (const b of machines) {
        if (isolated.includes(b)) continue;
        pairs.push([a.number, b.number]);
        if (!oneWay) pairs.push([b.number, a.number]);
      }
    }
    for (const [a, b] of pairs) network.block(a, b, isDetected);
    this.repairAfter(forMs, () => {
      for (const [a, b] of pairs) network.unblock(a, b);
    });
  }

  /** Partitions a machine for the first half of every period, until `untilMs`. */
  private flap(host: LogHost, periodMs: number, untilMs: number): void {
    const { clock, plan } = this.world;
    if (clock.nowMs >= Math.min(untilMs, plan.faultsEndMs)) return;
    this.partition([host], { oneWay: false, isDetected: true, forMs: periodMs / 2 });
    clock.after(periodMs, () => this.flap(host, periodMs, untilMs));
  }

  /** Restarts the machine after `forMs`. If two faults hold it down, both must have ended. */
  private keepDown(host: LogHost, forMs: number): void {
    host.downFaults += 1;
    this.repairAfter(forMs, () => {
      host.downFaults -= 1;
      host.start();
    });
  }

  private repairAfter(afterMs: number, repair: () => void): void {
    const once = (): void => {
      if (this.repairs.delete(once)) repair();
    };
    this.repairs.add(once);
    this.world.clock.after(afterMs, once);
  }

  private endFaults(): void {
    const { world } = this;
    world.eventLog.trace('fault', () => 'calm phase: no further faults');
    // Each call removes itself from the set.
    for (const repair of Array.from(this.repairs)) repair();
    for (const host of world.machines) {
      host.disarmCrashTrigger();
      host.disk.heal();
      host.start();
    }
    world.network.conditions = { ...world.plan.networkConditions, loss: 0, duplication: 0, reordering: 0 };
  }
}
