/**
 * The purger of a simulated process. It purges the log as the daemon's purger does. The simulated databases keep no bytes of
 * deleted records, so for them it only takes time, sometimes fails, and checks that the replica has really deleted every
 * record with an erased value. A crash interrupts it.
 */
import type { Identity } from '@kvd/paxos';
import type { ErasureId, Revision } from '@kvd/store-protocol';
import type { Done } from '@kvd/log-core';
import type { Purger, PurgeTarget } from '@kvd/store-service';
import { isDamage, type OrderedLogStore, StoreError } from '@kvd/storage';
import { safety } from '../checkers/violation.js';
import type { Random } from '../run/random.js';
import type { VirtualDisk } from './disk.js';
import type { MachineContext } from './machine-context.js';

const PURGE_MEAN_MS = 400;
/** The probability that a purge fails, for as long as faults are injected. */
const FAILURE_PROBABILITY = 0.2;

/** The purger's view of its process. */
export interface PurgingProcess {
  readonly identity: Identity;
  readonly log: OrderedLogStore;
  readonly disk: VirtualDisk;
  readonly random: Random;
  /** Runs the callback after a delay, unless the process has ended by then. */
  after(delayMs: number, run: () => void): void;
}

export class SimPurger implements Purger {
  private isPurging = false;

  constructor(
    private readonly process: PurgingProcess,
    private readonly world: MachineContext,
  ) {}

  get purgedThrough(): ErasureId {
    const { disk, identity } = this.process;
    return disk.purgedThrough.get(identity.incarnation) ?? 0;
  }

  get purgedRevision(): Revision {
    return this.world.erasures.revisionOf(this.purgedThrough);
  }

  get quarantined(): readonly string[] {
    return this.process.disk.memory.quarantined.map(({ label }, i) => `set-aside/${i + 1}-${label}`);
  }

  purge(target: PurgeTarget, done: Done<void>): void {
    const { identity, log, random } = this.process;
    if (this.isPurging)
      throw safety('purge', `replica ${identity.replicaId} began a purge during another one`);
    this.isPurging = true;
    const end = (logError: Error | null): void => {
      this.isPurging = false;
      const error = logError ?? this.finish(target);
      this.world.eventLog.trace(identity.replicaId, () =>
        error === null
          ? `has purged through erasure ${target.erasureId}`
          : `a purge failed: ${error.message}`,
      );
      done(error, undefined);
      if (isDamage(logError)) this.world.guard(() => this.checkDamage(logError));
    };
    // Without segments, the log has nothing but its database.
    this.process.after(random.exponential(PURGE_MEAN_MS), () =>
      log.wal.database.head.wal === null ? end(null) : log.purge(end),
    );
  }

  private checkDamage({ message }: StoreError): void {
    const { identity, disk } = this.process;
    if (!disk.isTampered)
      throw safety(
        'false-alarm',
        `replica ${identity.replicaId} reported damage on an intact disk: ${message}`,
      );
  }

  /** Returns the error of a purge that fails. */
  private finish({ erasureId }: PurgeTarget): StoreError | null {
    const { identity, disk, random } = this.process;
    const { clock, plan, erasures } = this.world;
    if (clock.nowMs < plan.faultsEndMs && random.chance(FAILURE_PROBABILITY))
      return new StoreError('io', 'injected: the purge failed');
    try {
      erasures.checkPurged(identity.replicaId, disk.memory, erasureId, `erasure ${erasureId} was purged`);
    } catch (error) {
      if (error instanceof StoreError) return error;
      throw error;
    }
    disk.purgedThrough.set(identity.incarnation, erasureId);
    erasures.purges.push({ replicaId: identity.replicaId, atMs: clock.nowMs });
    return null;
  }
}
