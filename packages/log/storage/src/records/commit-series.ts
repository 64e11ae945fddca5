/**
 * The in-memory index of the commit records of a replica's Paxos log. Each batch of the database stores a numbered
 * commit record that lists the records written: slot entries, the replica's identity, the cluster's configurations. A
 * commit record "owns" a record until a later write replaces or deletes that record. The index tells which version of a
 * record must be on disk, and which commit records can be deleted.
 *
 * The series is consecutive from `oldest` to `last`. A commit record is removed only if it is the oldest and owns nothing.
 */
import type { Slot } from '@kvd/paxos';
import type { CommitNumber, CommitRecord, EntryPointer } from './log-records.js';

/** A log of release 0.8.0 may have more records than a Map can hold, so their owners are kept in pages. */
const PAGE_SLOTS = 256;

export class CommitSeries {
  oldest: CommitNumber;
  /** Number of the latest commit record. */
  last: CommitNumber;
  /**
   * The commit records that own the identity record and the configurations record; 0 if the record was never written.
   */
  identityOwner: CommitNumber = 0;
  configurationsOwner: CommitNumber = 0;
  /** The number of slots that have an owner. */
  slotCount = 0;
  /** The pointers that their owners hold. Every other slot with an owner has a record. */
  readonly pointers = new Map<Slot, EntryPointer>();
  /** The owner of each slot, or 0, and how many slots of the page have one. */
  private readonly pages = new Map<number, { readonly owners: Float64Array; count: number }>();
  /** How many records each commit record owns. A commit record that owns none is absent. */
  private readonly ownedCounts = new Map<CommitNumber, number>();

  /** An empty series whose first commit record will be `first`. */
  constructor(first: CommitNumber) {
    this.oldest = first;
    this.last = first - 1;
  }

  /** Adds the next commit record, which now owns the records that it lists. */
  add(commit: Pick<CommitRecord, 'slots' | 'pointers' | 'identity' | 'configurations'>): void {
    this.last += 1;
    const { slots, pointers, identity, configurations } = commit;
    const count = slots.length + pointers.length + Number(identity) + Number(configurations);
    if (count > 0) this.ownedCounts.set(this.last, count);
    for (const slot of slots) this.setOwner(slot, this.last);
    for (const pointer of pointers) {
      this.setOwner(pointer.slot, this.last);
      this.pointers.set(pointer.slot, pointer);
    }
    if (identity) {
      this.release(this.identityOwner);
      this.identityOwner = this.last;
    }
    if (configurations) {
      this.release(this.configurationsOwner);
      this.configurationsOwner = this.last;
    }
  }

  /** The number of slots that have a record of their own, while no batch is in flight. */
  get recordCount(): number {
    return this.slotCount - this.pointers.size;
  }

  hasRecord(slot: Slot): boolean {
    return !this.pointers.has(slot) && this.ownerOf(slot) !== undefined;
  }

  /** The commit record that last wrote the slot's entry; undefined if the log has no such entry. */
  ownerOf(slot: Slot): CommitNumber | undefined {
    return this.pages.get(Math.floor(slot / PAGE_SLOTS))?.owners[slot % PAGE_SLOTS] || undefined;
  }

  /** Records that the slot's entry is being truncated or sealed. Reads need its pointer until that is on disk, so the caller deletes it. */
  truncate(slot: Slot): void {
    this.setOwner(slot, 0);
  }

  /** How many records the commit record owns. */
  ownedCount(commitNumber: CommitNumber): number {
    return this.ownedCounts.get(commitNumber) ?? 0;
  }

  /** Removes the oldest commit records as long as they own nothing and are below `before`. Returns their numbers. */
  dropUnusedOldest(before: CommitNumber): CommitNumber[] {
    const dropped: CommitNumber[] = [];
    while (this.oldest < before && this.ownedCount(this.oldest) === 0) {
      dropped.push(this.oldest);
      this.oldest += 1;
    }
    return dropped;
  }

  private setOwner(slot: Slot, owner: CommitNumber): void {
    const number = Math.floor(slot / PAGE_SLOTS);
    const page = this.pages.get(number) ?? { owners: new Float64Array(PAGE_SLOTS), count: 0 };
    const previous = page.owners[slot % PAGE_SLOTS] as CommitNumber;
    const added = Math.sign(owner) - Math.sign(previous);
    if (previous !== 0) {
      this.release(previous);
      if (owner !== 0) this.pointers.delete(slot);
    }
    page.owners[slot % PAGE_SLOTS] = owner;
    page.count += added;
    this.slotCount += added;
    if (page.count > 0) this.pages.set(number, page);
    else this.pages.delete(number);
  }

  private release(commitNumber: CommitNumber): void {
    if (commitNumber === 0) return;
    const left = this.ownedCount(commitNumber) - 1;
    if (left > 0) this.ownedCounts.set(commitNumber, left);
    else this.ownedCounts.delete(commitNumber);
  }
}
