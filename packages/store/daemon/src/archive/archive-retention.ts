/**
 * Retains the slots that an archiver (`kvctl archive run`) has not saved yet. They stay in the log itself, whose history
 * costs only disk space. The spool of an earlier release counts as the beginning of that log, until no archiver needs it.
 */
import { type Clock, every, type LogReaders, retainedForArchivers, type Timer } from '@kvd/host';
import type { Slot } from '@kvd/paxos';
import type { LeftoverSpool } from './leftover-spool.js';

/** A purge waits for an archiver that was seen this recently. It is less than the default timeout of `erase({ wait })`. */
const READER_ACTIVE_MS = 90_000;
const MEASURE_INTERVAL_MS = 1_000;

export interface ArchiveRetentionPorts {
  readonly readers: Pick<LogReaders, 'firstNeededFrom'>;
  readonly spool: LeftoverSpool;
  /** The log has no slot through this one. */
  readonly deletedThrough: () => Slot;
  /** The slot with which the newest `bytes` of the log begin. */
  readonly slotOfLast: (bytes: number) => Slot;
  readonly freeBytes: () => number;
}

export class ArchiveRetention {
  /** The limit in bytes allows no earlier slot. It is measured once a second, because that asks the disk. */
  #allowedFrom: Slot = 1;

  constructor(private readonly ports: ArchiveRetentionPorts) {}

  /** The first slot that this replica can send to an archiver. */
  get firstSlot(): Slot {
    return Math.min(this.ports.spool.firstSlot, this.ports.deletedThrough() + 1);
  }

  /** The first slot that the log must keep, or Infinity. An archiver whose slots are gone has to start over. */
  get retainFrom(): Slot {
    return Math.max(this.ports.readers.firstNeededFrom(this.firstSlot), this.#allowedFrom);
  }

  /** The first slot that a purge must spare. A purge deletes the whole spool, so a reader of the spool needs all of it. */
  get activeReadersNeedFrom(): Slot {
    const from = this.ports.readers.firstNeededFrom(this.firstSlot, READER_ACTIVE_MS);
    return from <= this.ports.deletedThrough() ? this.firstSlot : from;
  }

  /** The positions of the archivers must be loaded, and the spool open. */
  start(clock: Clock): Timer {
    return every(clock, MEASURE_INTERVAL_MS, () => this.#measure());
  }

  async #measure(): Promise<void> {
    const { readers, spool, deletedThrough, slotOfLast, freeBytes } = this.ports;
    const hasReader = Number.isFinite(readers.firstNeededFrom(this.firstSlot));
    this.#allowedFrom = hasReader ? retainedForArchivers(1, freeBytes(), slotOfLast) : 1;
    if (spool.lastSlot < deletedThrough()) await spool.discard('the log no longer continues it');
    else if (this.retainFrom > deletedThrough())
      await spool.discard('it is no longer retained for an archiver');
  }
}
