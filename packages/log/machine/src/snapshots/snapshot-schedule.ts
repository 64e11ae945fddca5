/**
 * Decides when to take a snapshot. One is due when the log has grown enough, and by a fair part of the last snapshot's
 * size. So a large state is written rarely, and the cost of snapshots per command does not grow with the state.
 *
 * Replicas stagger their snapshots, so that a majority is never busy with one. After a snapshot that others may have too,
 * each member shortens one interval to its own share of it.
 */
import type { Value } from '@kvd/paxos';

const LOG_BYTES_MIN = 16 * 1024 * 1024;
/** Even a small snapshot costs a dozen syncs. So within BURST_MS of the last one, the log must grow by more. */
const BURST_MS = 1_000;
const BURST_LOG_BYTES_MIN = 64 * 1024 * 1024;
const SNAPSHOT_FRACTION = 1 / 4;
/** What a slot costs in the log besides its commands. */
const SLOT_OVERHEAD_BYTES = 256;
/** A failed attempt may have blocked the event loop for seconds, so the delay doubles with each one in a row. */
const RETRY_MS_MIN = 5_000;
const RETRY_MS_MAX = 300_000;

/** This replica's position among the members that run the machine, from 0. */
export interface MemberRank {
  readonly rank: number;
  readonly members: number;
}

export class SnapshotSchedule {
  /** True if a snapshot is needed although the log has not grown. */
  isWanted = false;
  hasFailed = false;
  /** True while a snapshot that is due waits for another leader (snapshot-hand-over.ts). */
  isPostponed = false;
  private slots = 0;
  private logBytes = 0;
  private snapshotBytes = 0;
  private retryAtMs = 0;
  private retryDelayMs = RETRY_MS_MIN;
  private burstEndMs = 0;
  /** From 0 up to 1. It keeps a restarted replica from landing on another's slot. */
  private jitter = 0;
  /** The part of an interval after which the next snapshot is due. Null until this replica is one of several members. */
  private share: number | null = 1;

  constructor(
    private readonly slotsMin: number,
    private readonly ports: { readonly steadyMs: () => number; readonly random: () => number },
    private readonly rankOf: () => MemberRank,
  ) {}

  isDue(isRequired: boolean): boolean {
    if (this.hasFailed) return this.ports.steadyMs() >= this.retryAtMs;
    if (isRequired || this.isWanted) return true;
    this.share ??= this.shareOf(this.rankOf());
    const share = this.share ?? 1;
    const hasGrown =
      this.slots >= share * this.slotsMin ||
      this.logBytes >= share * BURST_LOG_BYTES_MIN ||
      (this.logBytes >= share * LOG_BYTES_MIN && this.ports.steadyMs() >= this.burstEndMs);
    return hasGrown && this.logBytes >= share * SNAPSHOT_FRACTION * this.snapshotBytes;
  }

  private shareOf({ rank, members }: MemberRank): number | null {
    return rank < 0 || members === 1 ? null : (rank + 1 - this.jitter / 2) / members;
  }

  onApplied(value: Value): void {
    this.slots += 1;
    this.logBytes += SLOT_OVERHEAD_BYTES + (value.type === 'batch' ? value.bytes.length : 0);
  }

  /** Called when a snapshot of the current state is captured or loaded. `isShared`: others may have one of this slot. */
  restart(isShared: boolean): void {
    this.isWanted = false;
    this.slots = 0;
    this.logBytes = 0;
    this.burstEndMs = this.ports.steadyMs() + BURST_MS;
    this.share = isShared ? null : 1;
    if (isShared) this.jitter = this.ports.random();
  }

  onStored(bytes: number): void {
    this.snapshotBytes = bytes;
    this.hasFailed = false;
    this.retryDelayMs = RETRY_MS_MIN;
  }

  /** Makes a snapshot due, even if the last one has only just failed. */
  tryNow(): void {
    this.isWanted = true;
    this.hasFailed = false;
  }

  onFailure(): void {
    this.hasFailed = true;
    this.retryAtMs = this.ports.steadyMs() + this.retryDelayMs;
    this.retryDelayMs = Math.min(RETRY_MS_MAX, 2 * this.retryDelayMs);
  }
}
