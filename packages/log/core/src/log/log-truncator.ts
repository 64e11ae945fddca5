/**
 * Log truncation (Raft: log compaction): deletes old slots whose effects are already in the state on disk (safety rule
 * S9 of PROTOCOL.md). Slots are kept longer for lagging replicas, for the receiver of a snapshot, for an archive (a
 * continuous backup that copies the log), and in clusters with a witness (a voter without state). A service may have the
 * log truncated early, but only as far as is safe.
 */
import type { ChosenEntry, PaxosNode, Slot } from '@kvd/paxos';
import { hasWitness } from '@kvd/paxos';
import type { StateMachine } from '../ports.js';
import type { LogDriver } from './log-driver.js';
import { LogWindow } from './log-window.js';

/**
 * The log is truncated in steps of this many slots, so that no write takes long. A step also takes as many as were applied
 * since the last one, so truncation gains on any rate of writes.
 */
const TRUNCATE_STEP_SLOTS = 256;
/** With large batches, a smaller step is taken whenever this many bytes have been applied. */
const TRUNCATE_STEP_BYTES = 16 * 1024 * 1024;
/**
 * The log keeps at most this many bytes of applied batches, however few slots that is. With a quarter of this, a
 * replica that missed two seconds of large writes would need a snapshot.
 */
export const LOG_RETENTION_BYTES = 256 * 1024 * 1024;
/**
 * While an archive reads the log, this many times as many slots are kept, within the same byte limit. The archive may
 * be offline for a few minutes.
 */
const ARCHIVE_WINDOW_FACTOR = 10;

export interface LogTruncatorHandler {
  /** The slot of the oldest snapshot that is being sent. Its receiver needs the log from there on. */
  snapshotNeedsFrom(): Slot;
  /** The next slot that a peer needs after our snapshot has reached it, or Infinity if there is no such peer. */
  catchUpNeedsFrom(): Slot;
  /** The next slot that the slowest archive needs, or Infinity if there is no archive. */
  archiveNeedsFrom(): Slot;
  /** The first slot that the service wants to keep, or Infinity. */
  serviceNeedsFrom(): Slot;
  /** Every data voter (a voter that is not a witness) has everything through this slot on disk. */
  heldThrough(): Slot;
  /** The service wants the slots through this one deleted as soon as that is safe. 0 if there are none. */
  serviceTruncatesThrough(): Slot;
}

export class LogTruncator {
  private readonly window: LogWindow;
  private readonly archiveWindow: LogWindow;
  private requestedThrough: Slot = 0;
  private bytesSinceStep = 0;
  private slotsSinceStep = 0;

  constructor(
    /** How many applied slots stay in the log, so that a lagging replica needs no snapshot. */
    private readonly snapshotSlots: number,
    private readonly state: StateMachine,
    private readonly node: PaxosNode,
    private readonly driver: LogDriver,
    private readonly handler: LogTruncatorHandler,
    retentionBytes = LOG_RETENTION_BYTES,
  ) {
    this.window = new LogWindow(snapshotSlots, retentionBytes);
    this.archiveWindow = new LogWindow(ARCHIVE_WINDOW_FACTOR * snapshotSlots, retentionBytes);
  }

  /** The log is truncated through this slot, at the latest when the current write completes. */
  get truncatedThrough(): Slot {
    return Math.max(this.requestedThrough, this.driver.truncatedThrough);
  }

  onApplied({ slot, value }: ChosenEntry): void {
    const bytes = value.type === 'batch' ? value.bytes.length : 0;
    this.bytesSinceStep += bytes;
    this.slotsSinceStep += 1;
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
    const { truncatedThrough } = this.driver;
    const safeThrough = this.safeThrough();
    const earlyThrough = this.earlyBound(safeThrough);
    const through = Math.max(earlyThrough, Math.min(safeThrough, this.unwantedThrough()));
    const stepSlots =
      this.bytesSinceStep >= TRUNCATE_STEP_BYTES ? 1 : Math.min(TRUNCATE_STEP_SLOTS, this.snapshotSlots);
    if (through - truncatedThrough < stepSlots && earlyThrough <= truncatedThrough) {
      this.slotsSinceStep = 0;
      return;
    }
    // While the last step is being written, the next one begins where that ends, and has no share of its own.
    const ownSlots = this.requestedThrough > truncatedThrough ? 0 : TRUNCATE_STEP_SLOTS;
    this.requestedThrough = Math.min(through, this.truncatedThrough + ownSlots + this.slotsSinceStep);
    this.bytesSinceStep = 0;
    this.slotsSinceStep = 0;
    this.node.step({ type: 'truncate', through: this.requestedThrough });
  }

  /** The highest slot whose truncation endangers no value (S9, W1). */
  private safeThrough(): Slot {
    return Math.min(
      this.state.durableThrough - this.node.history.alpha,
      this.handler.snapshotNeedsFrom() - 1,
      this.witnessBound(),
    );
  }

  /**
   * The slot through which the log is truncated now at the service's request. That overrides the retention, but no safety
   * rule. It waits until the whole range is safe, because a part of it would gain nothing.
   */
  earlyBound(safeThrough: Slot): Slot {
    const through = this.handler.serviceTruncatesThrough();
    return through <= safeThrough ? through : 0;
  }

  /** The highest slot that is outside the retention for lagging replicas, the service and archives. */
  private unwantedThrough(): Slot {
    const { durableThrough } = this.state;
    return Math.min(
      this.window.truncatableThrough(durableThrough),
      this.handler.catchUpNeedsFrom() - 1,
      this.handler.serviceNeedsFrom() - 1,
      // Keep what an archive still needs, but no more than the archive window.
      Math.max(this.handler.archiveNeedsFrom() - 1, this.archiveWindow.truncatableThrough(durableThrough)),
    );
  }

  /**
   * The highest slot that may be truncated as far as witnesses are concerned (rule W1 of MEMBERSHIP.md). With a
   * witness, no log is truncated above what every data voter holds, because the witness's entry, or ours, may be the
   * only remaining copy of a value. This applies until the slots that a witness voted on are truncated.
   */
  witnessBound(): Slot {
    const isBound = this.node.history.all.some(({ configuration }) => hasWitness(configuration));
    return isBound ? this.handler.heldThrough() : Number.POSITIVE_INFINITY;
  }
}
