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

/** A log of release 0.8.0 may have more records than a Map can hold, so their owners are kept in pages. */
const PAGE_SLOTS = 256;

export class MarkerSeries {
  oldest: MarkerNumber;
  /** Number of the latest marker. */
  last: MarkerNumber;
  /** The markers that own the identity record and the configurations record; 0 if the record was never written. */
  identityOwner: MarkerNumber = 0;
  configurationsOwner: MarkerNumber = 0;
  /** The number of slots that have a record. */
  slotCount = 0;
  /** The owner of each slot, or 0, and how many slots of the page have one. */
  private readonly pages = new Map<number, { readonly owners: Float64Array; count: number }>();
  /** How many records each marker owns. A marker that owns none is absent. */
  private readonly ownedCounts = new Map<MarkerNumber, number>();

  /** An empty series whose first marker will be `first`. */
  constructor(first: MarkerNumber) {
    this.oldest = first;
    this.last = first - 1;
  }

  /** Adds the next marker, which now owns the records that it lists. */
  add(marker: Pick<LogMarker, 'slots' | 'identity' | 'configurations'>): void {
    this.last += 1;
    for (const slot of marker.slots) {
      this.setOwner(slot, this.last);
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
    return this.pages.get(Math.floor(slot / PAGE_SLOTS))?.owners[slot % PAGE_SLOTS] || undefined;
  }

  /** Records that the slot's entry was truncated or sealed. */
  truncate(slot: Slot): void {
    this.setOwner(slot, 0);
  }

  /** How many records the marker owns. */
  ownedCount(marker: MarkerNumber): number {
    return this.ownedCounts.get(marker) ?? 0;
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

  private setOwner(slot: Slot, owner: MarkerNumber): void {
    const number = Math.floor(slot / PAGE_SLOTS);
    const page = this.pages.get(number) ?? { owners: new Float64Array(PAGE_SLOTS), count: 0 };
    const previous = page.owners[slot % PAGE_SLOTS] as MarkerNumber;
    const added = Math.sign(owner) - Math.sign(previous);
    this.release(previous);
    page.owners[slot % PAGE_SLOTS] = owner;
    page.count += added;
    this.slotCount += added;
    if (page.count > 0) this.pages.set(number, page);
    else this.pages.delete(number);
  }

  /** Counts one more record as owned by the latest marker. */
  private acquire(): void {
    this.ownedCounts.set(this.last, this.ownedCount(this.last) + 1);
  }

  private release(marker: MarkerNumber): void {
    if (marker === 0) return;
    const left = this.ownedCount(marker) - 1;
    if (left > 0) this.ownedCounts.set(marker, left);
    else this.ownedCounts.delete(marker);
  }
}
