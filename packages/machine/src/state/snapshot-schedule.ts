/**
 * Decides when to take a snapshot. One is due when the log has grown enough, and by a fair part of the last snapshot's
 * size. So a large state is written rarely, and the cost of snapshots per command does not grow with the state.
 */
import type { Value } from '@kvd/paxos';

const LOG_BYTES_MIN = 16 * 1024 * 1024;
const SNAPSHOT_FRACTION = 1 / 4;
/** What a slot costs in the log besides its commands. */
const SLOT_OVERHEAD_BYTES = 256;
const RETRY_MS = 5_000;

export class SnapshotSchedule {
  /** True if a snapshot is needed although the log has not grown. */
  isWanted = false;
  hasFailed = false;
  private slots = 0;
  private logBytes = 0;
  private snapshotBytes = 0;
  private retryAtMs = 0;

  constructor(
    private readonly slotsMin: number,
    private readonly steadyMs: () => number,
  ) {}

  isDue(isRequired: boolean): boolean {
    if (this.hasFailed) return this.steadyMs() >= this.retryAtMs;
    const hasGrown = this.slots >= this.slotsMin || this.logBytes >= LOG_BYTES_MIN;
    return (
      isRequired || this.isWanted || (hasGrown && this.logBytes >= SNAPSHOT_FRACTION * this.snapshotBytes)
    );
  }

  onApplied(value: Value): void {
    this.slots += 1;
    this.logBytes += SLOT_OVERHEAD_BYTES + (value.type === 'batch' ? value.bytes.length : 0);
  }

  /** Called when a snapshot of the current state is captured or loaded. */
  restart(): void {
    this.isWanted = false;
    this.slots = 0;
    this.logBytes = 0;
  }

  onStored(bytes: number): void {
    this.snapshotBytes = bytes;
    this.hasFailed = false;
  }

  onFailure(): void {
    this.hasFailed = true;
    this.retryAtMs = this.steadyMs() + RETRY_MS;
  }
}
