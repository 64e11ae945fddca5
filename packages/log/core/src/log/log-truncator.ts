/**
 * Decides three things about old slots, each with a bound of its own (WAL.md, "History"):
 *
 * - when Paxos no longer needs them. They are then *history*, whose damage costs no vote (L9);
 * - when the state no longer needs them, so that it is safe to truncate them (Raft: log compaction; S9 of PROTOCOL.md);
 * - when they are deleted. Nothing else deletes history, and this does so only for the retention (retention.ts), for an
 *   erasure, or because the history is not the cluster's (L14).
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
/** Fewer slots than a step are marked as history after this long. Each mark costs a checkpoint. */
export const MARK_HISTORY_MS = 5_000;

export interface LogTruncatorHandler {
  /** The slot of the oldest snapshot that is being sent. Its receiver needs the log from there on. */
  snapshotNeedsFrom(): Slot;
  /** Every data voter (a voter that is not a witness) has everything through this slot on disk. */
  heldThrough(): Slot;
  /** A quorum has reported that it has everything through this slot on disk. */
  quorumDurableThrough(): Slot;
  /** The service wants the slots through this one deleted as soon as that is safe. 0 if there are none. */
  serviceTruncatesThrough(): Slot;
  /** The last damaged slot of which no member has a copy, or 0. */
  lostThrough(): Slot;
  /** The log's slots through this one may not be those of the cluster (S12). Null if there are no such slots. */
  divergedThrough(): Slot | null;
  markHistory(throughSlot: Slot): void;
}

export class LogTruncator {
  /** The log's store was told that the slots through this one are history. */
  historyThrough: Slot = 0;
  private requestedThrough: Slot = 0;
  /** The retention's `appliedBytes` at the last truncation. */
  private truncatedAtBytes = 0;
  private unmarkedTicks = 0;

  constructor(
    /** How many applied slots stay in the log, so that a lagging replica needs no snapshot. */
    private readonly snapshotSlots: number,
    private readonly markTicks: number,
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

  /** The same for the history before any gaps. */
  get deletedThrough(): Slot {
    return Math.max(this.requestedThrough, this.driver.deletedThrough);
  }

  /** Must not be called while the state is distrusted. */
  tick(): void {
    const stepSlots = Math.min(TRUNCATE_STEP_SLOTS, this.snapshotSlots);
    this.unmarkedTicks = this.historyThrough < this.driver.chosenThrough ? this.unmarkedTicks + 1 : 0;
    // Lost slots may be among the writes that a start would replay, until they are marked.
    const isUrgent = this.unmarkedTicks >= this.markTicks || this.handler.lostThrough() > this.historyThrough;
    this.markHistory(isUrgent ? 1 : stepSlots);
    this.truncate(stepSlots);
  }

  /**
   * Whether the log keeps its history when a peer's snapshot of this slot is installed. If the snapshot is ahead of the
   * log, that takes a gap.
   *
   * Rule: it does, unless the history has diverged, or it ends before the snapshot and no reader needs it. (L14)
   */
  keepsHistory(slot: Slot): boolean {
    if (this.handler.divergedThrough() !== null) return false;
    return slot <= this.node.chosenThrough || this.hasReadHistory;
  }

  /** True if the log has slots that the retention keeps for readers. */
  get hasReadHistory(): boolean {
    const { chosenThrough } = this.node;
    return chosenThrough > this.deletedThrough && this.retention.isReadThrough(chosenThrough);
  }

  /** Tells the log's store what has become history, if that is at least this many slots. */
  markHistory(slotsMin: number): void {
    if (this.driver.chosenThrough - this.historyThrough < slotsMin) return;
    const through = this.historyBound();
    if (through - this.historyThrough < slotsMin) return;
    this.historyThrough = through;
    this.unmarkedTicks = 0;
    this.handler.markHistory(through);
  }

  /**
   * Rule: history is the slots that this log has as chosen, and that a quorum is known to have as chosen too. (L9)
   * Why safe: a promise reports such a slot only as chosen, never by its value, so its damage changes no vote. And whoever
   *   needs the value can get it from that quorum. Its reports show that it has the slot, and so does a chosen slot
   *   alpha further on (S11).
   */
  historyBound(): Slot {
    const { chosenThrough } = this.driver;
    const quorumThrough = Math.max(
      chosenThrough - this.node.configurations.alpha,
      this.handler.quorumDurableThrough(),
    );
    return Math.min(chosenThrough, quorumThrough, this.witnessBound());
  }

  private truncate(stepSlots: number): void {
    const { deletedThrough } = this.driver;
    const { retainFrom, appliedBytes } = this.retention;
    const safeThrough = this.safeThrough();
    const earlyThrough = this.earlyBound(safeThrough);
    const through = Math.max(earlyThrough, Math.min(safeThrough, retainFrom - 1));
    const hasManyBytes = appliedBytes - this.truncatedAtBytes >= TRUNCATE_STEP_BYTES;
    const isWorthwhile = through - deletedThrough >= (hasManyBytes ? 1 : stepSlots);
    if (!isWorthwhile && earlyThrough <= deletedThrough) return;
    this.truncatedAtBytes = appliedBytes;
    this.requestedThrough = through;
    this.node.step({ type: 'truncate', through });
  }

  /**
   * Alpha is the number of slots after which a new configuration takes effect, and so the furthest that a leader may propose
   * ahead. The receiver of a snapshot also needs the slots after it.
   *
   * Rule: only slots in the durable state are truncated, and the last alpha slots are always kept. (S9)
   * Why safe: a replica that accepted a slot had everything alpha slots below it on disk (S11). So a majority has what
   *   is truncated here, and one of them can supply a newer state if ours is lost later.
   */
  private safeThrough(): Slot {
    return Math.min(
      this.state.durableThrough - this.node.configurations.alpha,
      this.witnessBound(),
      this.handler.snapshotNeedsFrom() - 1,
    );
  }

  /**
   * The slot through which the log is truncated now for an erasure, or because it has diverged. That overrides the retention,
   * but no safety rule. It waits until a whole range is safe, because a part of it would gain nothing.
   *
   * An erasure also takes the lost slots, because a purge cannot tell which bytes of a damaged segment are in use.
   */
  earlyBound(safeThrough: Slot): Slot {
    const erased = this.handler.serviceTruncatesThrough();
    const bounds = [erased, erased > 0 ? this.handler.lostThrough() : 0, this.handler.divergedThrough() ?? 0];
    return Math.max(0, ...bounds.filter((through) => through <= safeThrough));
  }

  /**
   * The highest slot that may be truncated as far as witnesses are concerned (rule W1 of MEMBERSHIP.md). With a
   * witness, no log is truncated above what every data voter holds, because the witness's entry, or ours, may be the
   * only remaining copy of a value. This applies until the slots that a witness voted on are truncated.
   */
  witnessBound(): Slot {
    const isBound = this.node.configurations.all.some(({ configuration }) => hasWitness(configuration));
    return isBound ? this.handler.heldThrough() : Number.POSITIVE_INFINITY;
  }
}
