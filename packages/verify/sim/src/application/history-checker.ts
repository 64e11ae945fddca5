/**
 * Checks the promise of WAL.md to readers: a command that a replica has had within its retention stays readable there, for as
 * long as any member has an intact copy. It judges by the disks, and never by what a replica says about itself.
 */
import type { Slot } from '@kvd/paxos';
import { KvdError } from '@kvd/protocol';
import { isInGap } from '@kvd/storage';
import { safety } from '../checkers/violation.js';
import type { ApplicationContext, ApplicationHost } from './application-host.js';

export class HistoryChecker {
  /** The slot of each command. */
  private readonly slots: Slot[] = [0];
  /** For each replica that retains all commands, the last slot that it has had before it deleted any. */
  private readonly hadThrough = new Map<ApplicationHost, Slot>();
  private readonly finalReads = new Map<
    ApplicationHost,
    { readonly processNumber: number; isDone: boolean }
  >();

  constructor(private readonly world: ApplicationContext) {}

  /** True if no fault replaces a disk or lets a history diverge, so that nothing excuses a loss. */
  get isStrict(): boolean {
    return this.world.bitRot.isPlanned || this.world.plan.retainingReplica !== undefined;
  }

  onApplied(slot: Slot, index: number): void {
    while (this.slots.length <= index) this.slots.push(slot);
  }

  /** Called after each event. A replica that has no slot yet loses nothing by beginning after a snapshot. */
  checkRetention(host: ApplicationHost): void {
    if (!this.isStrict || !host.retainsAll || host.identity === null) return;
    const { deletedThrough, chosenThrough } = this.world.protocol.directories.recordOf(host.identity);
    if (deletedThrough === 0) this.hadThrough.set(host, chosenThrough);
    else if ((this.hadThrough.get(host) ?? 0) > 0)
      throw safety(
        'L14',
        `${host.name} has deleted its history through slot ${deletedThrough}, which is within its retention`,
      );
  }

  /** Called when a replica tells a reader that it lacks the commands from `index` up to `nextIndex`. */
  onMissed(host: ApplicationHost, index: number, nextIndex: number, error: KvdError): void {
    const { protocol, bitRot } = this.world;
    if (nextIndex <= index && error.code === 'KVD_STORAGE')
      throw safety('entries', `${host.name} names no later command: ${error.message}`);
    if (!this.isStrict || !host.retainsAll || host.identity === null) return;
    const { deletedThrough, gaps } = protocol.directories.recordOf(host.identity);
    for (const slot of new Set(this.slots.slice(index, nextIndex))) {
      if (slot <= deletedThrough || isInGap(gaps, slot) || this.mayLackIndex(host, slot)) continue;
      if (bitRot.holderOf(slot) !== undefined)
        throw safety(
          'entries',
          `a reader at ${host.name} misses a command of slot ${slot}: ${error.message}`,
        );
    }
  }

  /** Reads all history at the replica, once. Says what is not done yet, or returns ''. */
  whyNotRead(host: ApplicationHost): string {
    if (!this.isStrict || !host.retainsAll) return '';
    const { processNumber } = host;
    const earlier = this.finalReads.get(host);
    if (earlier?.processNumber === processNumber)
      return earlier.isDone ? '' : `a reader of all history at ${host.name} waits`;
    const read = { processNumber, isDone: false };
    this.finalReads.set(host, read);
    host.deliver(() => void this.readAll(host).then(() => (read.isDone = true)));
    return `the history of ${host.name} has not been read`;
  }

  private async readAll(host: ApplicationHost): Promise<void> {
    const { replica } = host;
    for (let next = 1; replica !== null;) {
      try {
        for await (const { index } of replica.entries({ from: next, follow: false, unknownOutcomes: true }))
          next = index + 1;
        return;
      } catch (error) {
        if (!(error instanceof KvdError) || error.code === 'KVD_CLOSED') return;
        const nextIndex =
          error.code === 'KVD_COMPACTED' ? replica.status().firstIndex : (error.nextIndex ?? 0);
        this.world.guard(() => this.onMissed(host, next, nextIndex, error));
        if (nextIndex <= next) return;
        next = nextIndex;
      }
    }
  }

  /**
   * True if the replica has never applied the slot, because a snapshot covered it first. Only a peer can then say which of its
   * commands count, and one without a retention may have deleted that.
   */
  private mayLackIndex(host: ApplicationHost, slot: Slot): boolean {
    return this.world.plan.retainingReplica !== undefined && !host.appliedSlots.has(slot);
  }
}
