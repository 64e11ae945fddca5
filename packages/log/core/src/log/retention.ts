/**
 * Log retention: which slots are kept although it would be safe to truncate them (log-truncator.ts). The log is kept from
 * the first slot that one of these needs:
 *
 * - Lagging replicas, for which a window of the newest slots is kept.
 * - Peers that have received a snapshot from this replica, while they fetch the slots that follow it. Otherwise a snapshot
 *   whose writing and transfer outlast the window would be followed by another, for as long as clients write. A peer is
 *   given up when it stops fetching, when its lag in slots has doubled, or when twice as many bytes have been written as
 *   since the snapshot (but at least LOG_RETENTION_BYTES).
 * - The service, for its readers, such as archives (`LogService.retainFrom()`). It sets its own limit.
 */
import type { ChosenEntry, ReplicaId, Slot } from '@kvd/paxos';
import type { StateMachine } from '../ports.js';
import { LOG_RETENTION_BYTES, type LogWindow } from './log-window.js';

/** A peer whose lag has grown by this factor since the transfer is too slow to catch up from the log. */
const LAG_GROWTH_MAX = 2;

interface Receiver {
  nextSlot: Slot;
  readonly lagSlotsMax: number;
  /** The retention ends when `appliedBytes` exceeds this. */
  readonly untilBytes: number;
  /** Ticks of the replica's timer since `nextSlot` last advanced. */
  idleTicks: number;
}

export class Retention {
  /** The size of all batches that this process has applied. */
  appliedBytes = 0;
  /** `appliedBytes` at the snapshot on disk, and at the one that is being written. */
  private readonly snapshotBytes = new Map<Slot, number>();
  private readonly receivers = new Map<ReplicaId, Receiver>();

  constructor(
    private readonly state: Pick<StateMachine, 'appliedThrough' | 'durableThrough'>,
    private readonly window: LogWindow,
    private readonly serviceNeedsFrom: () => Slot,
    private readonly timeoutTicks: number,
  ) {}

  /** The first slot that is retained. */
  get retainFrom(): Slot {
    let slot = Math.min(
      this.window.truncatableThrough(this.state.durableThrough) + 1,
      this.serviceNeedsFrom(),
    );
    for (const { nextSlot } of this.receivers.values()) slot = Math.min(slot, nextSlot);
    return slot;
  }

  /** True if the service's readers need this slot or an earlier one. */
  isReadThrough(slot: Slot): boolean {
    return this.serviceNeedsFrom() <= slot;
  }

  onApplied({ slot, value }: ChosenEntry): void {
    const bytes = value.type === 'batch' ? value.bytes.length : 0;
    this.appliedBytes += bytes;
    this.window.onApplied(slot, bytes);
  }

  /** Called when a snapshot of the current state is captured or installed. */
  onSnapshot(): void {
    const { appliedThrough, durableThrough } = this.state;
    for (const slot of this.snapshotBytes.keys())
      if (slot !== durableThrough) this.snapshotBytes.delete(slot);
    this.snapshotBytes.set(appliedThrough, this.appliedBytes);
  }

  /** `appliedBytes` at the slot of a snapshot. It is 0 for the snapshot with which this process has started. */
  bytesAt(slot: Slot): number {
    return this.snapshotBytes.get(slot) ?? 0;
  }

  onSnapshotSent(to: ReplicaId, slot: Slot, capturedAtBytes: number): void {
    const lagBytes = this.appliedBytes - capturedAtBytes;
    const untilBytes = this.appliedBytes + Math.max(LOG_RETENTION_BYTES, LAG_GROWTH_MAX * lagBytes);
    const lagSlotsMax = LAG_GROWTH_MAX * (this.state.appliedThrough - slot);
    this.receivers.set(to, { nextSlot: slot + 1, lagSlotsMax, untilBytes, idleTicks: 0 });
  }

  onLogFetch(by: ReplicaId, fromSlot: Slot): void {
    const receiver = this.receivers.get(by);
    if (!receiver || fromSlot <= receiver.nextSlot) return;
    receiver.nextSlot = fromSlot;
    receiver.idleTicks = 0;
  }

  tick(): void {
    for (const [id, receiver] of this.receivers) {
      receiver.idleTicks += 1;
      const isTooSlow =
        this.state.appliedThrough - receiver.nextSlot >= receiver.lagSlotsMax ||
        this.appliedBytes > receiver.untilBytes;
      if (isTooSlow || receiver.idleTicks > this.timeoutTicks) this.receivers.delete(id);
    }
  }
}
