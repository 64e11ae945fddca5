/** The writes of the write-ahead log since a checkpoint, merged into the one update that the database needs for them. */
import type { Ballot, ConfigurationAt, Slot } from '@kvd/paxos';
import type { LogUpdate, StoredEntry } from '../records/log-records.js';

export class WalTail {
  readonly entries = new Map<Slot, StoredEntry>();
  writes = 0;
  bytes = 0;
  truncatedThrough: Slot = 0;
  private promised: Ballot | undefined;
  private configurations: readonly ConfigurationAt[] | undefined;
  private chosenThrough: Slot = 0;
  private installedThrough: Slot = 0;

  add(changes: Omit<LogUpdate, 'entries'>, entries: readonly StoredEntry[], bytes: number): void {
    for (const entry of entries) this.entries.set(entry.slot, entry);
    this.writes += 1;
    this.bytes += bytes;
    this.promised = changes.promised ?? this.promised;
    this.configurations = changes.configurations ?? this.configurations;
    this.chosenThrough = Math.max(this.chosenThrough, changes.chosenThrough ?? 0);
    this.truncatedThrough = Math.max(this.truncatedThrough, changes.truncatedThrough ?? 0);
    this.installedThrough = Math.max(this.installedThrough, changes.installedThrough ?? 0);
  }

  toUpdate(): LogUpdate {
    const { promised, configurations, chosenThrough, truncatedThrough, installedThrough } = this;
    return {
      ...(promised && { promised }),
      ...(configurations && { configurations }),
      entries: [...this.entries.values()],
      chosenThrough,
      truncatedThrough,
      installedThrough,
    };
  }
}
