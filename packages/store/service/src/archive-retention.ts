/**
 * Retains the log for archives (continuous backups that copy the log), within a limit: an archive that never returns must
 * not fill the disk.
 */
import { type LogOptions, LogWindow, type StateMachine } from '@kvd/log-core';
import type { ChosenEntry, Slot } from '@kvd/paxos';

/**
 * An archive may be offline for a few minutes. So this many times as many slots are kept for it as for a lagging replica,
 * within the same limit of bytes.
 */
const WINDOW_FACTOR = 10;

export class ArchiveRetention {
  private readonly window: LogWindow;

  /** @param archiveNeedsFrom returns the next slot that the slowest archive needs, or Infinity if there is none */
  constructor(
    options: Pick<LogOptions, 'snapshotSlots' | 'retentionBytes'>,
    private readonly state: Pick<StateMachine, 'durableThrough'>,
    private readonly archiveNeedsFrom: () => Slot,
  ) {
    this.window = new LogWindow(WINDOW_FACTOR * options.snapshotSlots, options.retentionBytes);
  }

  /** The first slot that the log must keep. */
  get retainFrom(): Slot {
    return Math.max(this.archiveNeedsFrom(), this.window.truncatableThrough(this.state.durableThrough) + 1);
  }

  onApplied({ slot, value }: ChosenEntry): void {
    this.window.onApplied(slot, value.type === 'batch' ? value.bytes.length : 0);
  }
}
