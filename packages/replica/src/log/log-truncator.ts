/** Log truncation: removes slots that are covered by the durable state and are not needed by anything else. (S9) */
import type { ChosenEntry, PaxosNode, Slot } from '@kvd/paxos';
import { hasWitness } from '@kvd/paxos';
import type { StateMachine } from '../ports.js';
import type { LogDriver } from './log-driver.js';
import { LogWindow } from './log-window.js';

/** The log is truncated in steps of at most this many slots, so that no write takes long. */
const TRUNCATE_STEP_SLOTS = 256;
/**
 * The log keeps at most this many bytes of applied batches, however few slots that is. With a quarter of this, a
 * replica that missed two seconds of large writes would need a snapshot.
 */
const LOG_RETENTION_BYTES = 256 * 1024 * 1024;
/**
 * While an archive reads the log, this many times as many slots are kept, within the same byte limit. The archive may
 * be offline for a few minutes.
 */
const ARCHIVE_WINDOW_FACTOR = 10;

export interface LogTruncatorHandler {
  /** The slot of the oldest snapshot that is being sent. Its receiver needs the log from there on. */
  snapshotNeedsFrom(): Slot;
  /** The position up to which external readers have copied the log, or Infinity if there are none. */
  archiveNeedsFrom(): Slot;
  /** Every data voter (a voter that is not a witness) has everything through this slot on disk. (W1) */
  heldThrough(): Slot;
}

export class LogTruncator {
  private readonly window: LogWindow;
  private readonly archiveWindow: LogWindow;
  private requestedThrough: Slot = 0;

  constructor(
    private readonly snapshotSlots: number,
    private readonly state: StateMachine,
    private readonly node: PaxosNode,
    private readonly driver: LogDriver,
    private readonly handler: LogTruncatorHandler,
  ) {
    this.window = new LogWindow(snapshotSlots, LOG_RETENTION_BYTES);
    this.archiveWindow = new LogWindow(ARCHIVE_WINDOW_FACTOR * snapshotSlots, LOG_RETENTION_BYTES);
  }

  /** The log is truncated through this slot, at the latest when the current write completes. */
  get truncatedThrough(): Slot {
    return Math.max(this.requestedThrough, this.driver.truncatedThrough);
  }

  onApplied({ slot, value }: ChosenEntry): void {
    const bytes = value.type === 'batch' ? value.bytes.length : 0;
    this.window.onApplied(slot, bytes);
    this.archiveWindow.onApplied(slot, bytes);
  }

  /**
   * Truncates one step, if there is enough to truncate. Must not be called while the state is distrusted. Alpha is the
   * number of slots after which a new configuration takes effect, and so the furthest that a leader may propose ahead.
   *
   * Rule: only slots in the durable state are truncated, and the last alpha slots are always kept. (S9)
   * Why safe: a replica that accepted a slot had everything alpha slots below it on disk (S11). So a majority has what
   *   is truncated here, and one of them can supply a newer state if ours is lost later.
   */
  truncate(): void {
    const { durableThrough } = this.state;
    const { truncatedThrough } = this.driver;
    const through = Math.min(
      this.window.truncatableThrough(durableThrough),
      durableThrough - this.node.history.alpha,
      this.handler.snapshotNeedsFrom() - 1,
      Math.max(this.handler.archiveNeedsFrom() - 1, this.archiveWindow.truncatableThrough(durableThrough)),
      this.witnessBound(),
    );
    if (through - truncatedThrough < Math.min(TRUNCATE_STEP_SLOTS, this.snapshotSlots)) return;
    this.requestedThrough = Math.min(through, truncatedThrough + TRUNCATE_STEP_SLOTS);
    this.node.step({ type: 'cut', through: this.requestedThrough });
  }

  /**
   * With a witness, no log is truncated above what every data voter holds. The witness's entry, or ours, may be the
   * only remaining copy of a value. This applies until the slots that a witness voted on are truncated. (W1)
   */
  witnessBound(): Slot {
    const isBound = this.node.history.all.some(({ configuration }) => hasWitness(configuration));
    return isBound ? this.handler.heldThrough() : Number.POSITIVE_INFINITY;
  }
}
