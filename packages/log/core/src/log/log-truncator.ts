/**
 * Log truncation (Raft: log compaction): deletes old slots whose effects are already in the state on disk (safety rule
 * S9 of PROTOCOL.md). Safety also keeps slots for the receiver of a snapshot, and in clusters with a witness (a voter
 * without state). Within those bounds, the retention decides (retention.ts). A service may override the retention to have
 * the log truncated early, and so does the loss of damaged slots.
 *
 * What is safe to truncate, and is kept all the same, is *history* (WAL.md).
 */
import type { PaxosNode, Slot } from '@kvd/paxos';
import { hasWitness } from '@kvd/paxos';
import type { StateMachine } from '../ports.js';
import type { LogDriver } from './log-driver.js';
import type { Retention } from './retention.js';

/** The log is truncated when at least this many slots can go, so that few writes are needed for it. */
const TRUNCATE_STEP_SLOTS = 256;
/** With large batches, a smaller step is taken whenever this many bytes have been applied. */
const TRUNCATE_STEP_BYTES = 16 * 1024 * 1024;

export interface LogTruncatorHandler {
  /** The slot of the oldest snapshot that is being sent. Its receiver needs the log from there on. */
  snapshotNeedsFrom(): Slot;
  /** Every data voter (a voter that is not a witness) has everything through this slot on disk. */
  heldThrough(): Slot;
  /** The service wants the slots through this one deleted as soon as that is safe. 0 if there are none. */
  serviceTruncatesThrough(): Slot;
  /** Damaged slots of which no member has a copy. */
  lostSlots(): readonly Slot[];
  markHistory(throughSlot: Slot): void;
}

export class LogTruncator {
  private requestedThrough: Slot = 0;
  /** The retention's `appliedBytes` at the last truncation. */
  private truncatedAtBytes = 0;
  private historyThrough: Slot = 0;

  constructor(
    /** How many applied slots stay in the log, so that a lagging replica needs no snapshot. */
    private readonly snapshotSlots: number,
    private readonly state: StateMachine,
    private readonly node: PaxosNode,
    private readonly driver: LogDriver,
    private readonly retention: Retention,
    private readonly handler: LogTruncatorHandler,
  ) {}

  /** The log is truncated through this slot, at the latest when the current write completes. */
  get truncatedThrough(): Slot {
    return Math.max(this.requestedThrough, this.driver.truncatedThrough);
  }

  /**
   * Truncates, if there is enough to truncate. Must not be called while the state is distrusted. Alpha is the
   * number of slots after which a new configuration takes effect, and so the furthest that a leader may propose ahead.
   *
   * Rule: only slots in the durable state are truncated, and the last alpha slots are always kept. (S9)
   * Why safe: a replica that accepted a slot had everything alpha slots below it on disk (S11). So a majority has what
   *   is truncated here, and one of them can supply a newer state if ours is lost later.
   */
  truncate(): void {
    const { truncatedThrough } = this.driver;
    const { retainFrom, appliedBytes } = this.retention;
    const safeThrough = this.safeThrough();
    const earlyThrough = Math.max(
      this.earlyBound(safeThrough),
      ...this.handler.lostSlots().filter((slot) => slot <= safeThrough),
    );
    const through = Math.max(earlyThrough, Math.min(safeThrough, retainFrom - 1));
    const stepSlots = Math.min(TRUNCATE_STEP_SLOTS, this.snapshotSlots);
    // Damaged slots may be among the writes that a start would replay, until they are marked.
    this.markHistory(earlyThrough > truncatedThrough ? 1 : stepSlots);
    const hasManyBytes = appliedBytes - this.truncatedAtBytes >= TRUNCATE_STEP_BYTES;
    const isWorthwhile = through - truncatedThrough >= (hasManyBytes ? 1 : stepSlots);
    if (!isWorthwhile && earlyThrough <= truncatedThrough) return;
    this.truncatedAtBytes = appliedBytes;
    this.requestedThrough = through;
    this.node.step({ type: 'truncate', through });
  }

  /**
   * Tells the log's store what has become history, if that is at least this many slots.
   *
   * Rule: history is exactly what this replica may truncate. (L9)
   * Why safe: to lose it is then no worse than to have truncated it.
   */
  markHistory(slotsMin: number): void {
    const through = this.historyBound();
    if (through - this.historyThrough < slotsMin) return;
    this.historyThrough = through;
    this.handler.markHistory(through);
  }

  /** The highest slot whose loss endangers no value (S9, W1). */
  historyBound(): Slot {
    return Math.min(this.state.durableThrough - this.node.history.alpha, this.witnessBound());
  }

  /** The receiver of a snapshot also needs the slots after it. */
  private safeThrough(): Slot {
    return Math.min(this.historyBound(), this.handler.snapshotNeedsFrom() - 1);
  }

  /**
   * The slot through which the log is truncated now at the service's request. That overrides the retention, but no safety
   * rule. It waits until the whole range is safe, because a part of it would gain nothing.
   */
  earlyBound(safeThrough: Slot): Slot {
    const through = this.handler.serviceTruncatesThrough();
    return through <= safeThrough ? through : 0;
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
