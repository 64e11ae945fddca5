/**
 * The in-memory index of the markers of a replica's Paxos log. Each write of the log stores a numbered marker, a commit
 * record that lists the records written: slot entries, the replica's identity, the cluster's configurations. A marker
 * "owns" a record until a later write replaces or deletes that record. The index tells which version of a record must
 * be on disk, and which markers can be deleted.
 *
 * The series has no gaps from `oldest` to `last`. A marker is removed only if it is the oldest and owns nothing.
 */
import type { MarkerNumber, Slot } from '@kvd/paxos';
import type { LogMarker } from './log-records.js';

export class MarkerSeries {
  oldest: MarkerNumber;
  /** Number of the latest marker. */
  last: MarkerNumber;
  /** The markers that own the identity record and the configurations record; 0 if the record was never written. */
  identityOwner: MarkerNumber = 0;
  configurationsOwner: MarkerNumber = 0;
  private readonly ownerOfSlot = new Map<Slot, MarkerNumber>();
  /** How many records each marker owns. A marker that owns none is absent. */
  private readonly ownedCounts = new Map<MarkerNumber, number>();

  /** An empty series whose first marker will be `first`. */
  constructor(first: MarkerNumber) {
    this.oldest = first;
    this.last = first - 1;
  }

  /** Number of entries in the log. */
  get slotCount(): number {
    return this.ownerOfSlot.size;
  }

  /** Adds the next marker, which now owns the records that it lists. */
  add(marker: Pick<LogMarker, 'slots' | 'identity' | 'configurations'>): void {
    this.last += 1;
    for (const slot of marker.slots) {
      this.release(this.ownerOfSlot.get(slot));
      this.ownerOfSlot.set(slot, this.last);
      this.acquire();
    }
    if (marker.identity) {
      this.release(this.identityOwner);
      this.identityOwner = this.last;
      this.acquire();
    }
    if (marker.configurations) {
      this.release(this.configurationsOwner);
      this.configurationsOwner = this.last;
      this.acquire();
    }
  }

  /** The marker that last wrote the slot's entry; undefined if the log has no such entry. */
  ownerOf(slot: Slot): MarkerNumber | undefined {
    return this.ownerOfSlot.get(slot);
  }

  /** Records that the slot's entry was truncated. */
  truncate(slot: Slot): void {
    this.release(this.ownerOfSlot.get(slot));
    this.ownerOfSlot.delete(slot);
  }

  /** How many records the marker owns. */
  ownedCount(marker: MarkerNumber): number {
    return this.ownedCounts.get(marker) ?? 0;
  }

  ownedSlots(): IterableIterator<[Slot, MarkerNumber]> {
    return this.ownerOfSlot.entries();
  }

  /** Removes the oldest markers as long as they own nothing and are below `before`. Returns their numbers. */
  dropUnusedOldest(before: MarkerNumber): MarkerNumber[] {
    const dropped: MarkerNumber[] = [];
    while (this.oldest < before && this.ownedCount(this.oldest) === 0) {
      dropped.push(this.oldest);
      this.oldest += 1;
    }
    return dropped;
  }

  /** Counts one more record as owned by the latest marker. */
  private acquire(): void {
    this.ownedCounts.set(this.last, this.ownedCount(this.last) + 1);
  }

  private release(marker: MarkerNumber | undefined): void {
    if (marker === undefined || marker === 0) return;
    const left = this.ownedCount(marker) - 1;
    if (left > 0) this.ownedCounts.set(marker, left);
    else this.ownedCounts.delete(marker);
  }
}
