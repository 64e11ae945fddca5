/**
 * What a proposer may propose, decided from promises alone: the logic of phase 1, without I/O. (Paxos Made Simple, 2.2,
 * P2c; 2.3 and 3 for many slots at once)
 *
 * One promise covers all log slots from `fromSlot` on, so it may be large and arrives in *pages*, each for a range of
 * slots. A page also reports the acceptor's `chosenThrough` (Raft: commit index). An incarnation is the random id of a
 * replica's data directory. S3 is the safety rule of PROTOCOL.md that only safe values are proposed.
 */
import type { PromiseMessage } from './messages.js';
import { RULES, type Rules } from './rules.js';
import type { Configuration, Identity, Incarnation, SlotEntry, ReplicaId, Slot } from './types.js';

interface PromiseProgress {
  readonly incarnation: Incarnation;
  /** Pages through this slot have arrived; Infinity after the last one. */
  receivedThrough: number;
}

/**
 * The promises for one ballot, assembled from their pages.
 *
 * Rule: a promise counts when its last page has arrived and no earlier page is missing. (S3)
 * Why safe: pages of one acceptor at one ballot cannot contradict each other, no matter when they were created. The
 *   acceptor accepts nothing more below the ballot, and its chosenThrough covers the entries that it drops.
 */
export class PromiseSet {
  /** The highest chosenThrough reported. In slots through it, a proposer learns and never proposes. (S3) */
  chosenThrough: Slot = 0;
  /** The highest slot in which any promise reports an entry, or 0 if none does. */
  lastReported: Slot = 0;
  /** The last configuration for which isQuorumOf() was true, until the next page. */
  private promisedConfiguration: Configuration | null = null;
  private readonly progressByAcceptor = new Map<ReplicaId, PromiseProgress>();
  private readonly completePromises = new Map<ReplicaId, Incarnation>();
  /** For each slot, the reported entry that wins so far: one known to be chosen, or else the highest ballot. */
  private readonly winningEntries = new Map<Slot, SlotEntry>();

  constructor(
    private readonly fromSlot: Slot,
    private readonly rules: Rules = RULES,
  ) {}

  /**
   * Adds a page. Returns the first slot of the acceptor's next page, or null if the promise is complete.
   *
   * `hasPromisesFor` returns whether a phase-1 quorum of the slot's configuration has already promised. Entries that a
   * late promise reports in such a slot are ignored, unless they are known to be chosen.
   *
   * Why safe: what that quorum did not report was not chosen below this ballot, and never will be. The slot is free.
   *   (P2c)
   * Why it matters: such an entry comes from a leader that was partitioned. If it were proposed now, it would appear
   *   later in the log than intended, and its timestamp would expire leases that the current leader has granted since.
   */
  add(
    from: Identity,
    page: PromiseMessage,
    hasPromisesFor: (slot: Slot) => boolean = () => false,
  ): Slot | null {
    this.promisedConfiguration = null;
    let promise = this.progressByAcceptor.get(from.replicaId);
    // The replica has a new data directory, so its earlier pages no longer count.
    if (promise && promise.incarnation !== from.incarnation) promise = undefined;
    if (!promise) {
      promise = { incarnation: from.incarnation, receivedThrough: this.fromSlot - 1 };
      this.progressByAcceptor.set(from.replicaId, promise);
      this.completePromises.delete(from.replicaId);
    }
    // An earlier page is missing. Ignore this one and request the missing one.
    if (page.fromSlot > promise.receivedThrough + 1) return promise.receivedThrough + 1;
    promise.receivedThrough = Math.max(promise.receivedThrough, page.throughSlot ?? Number.POSITIVE_INFINITY);
    this.chosenThrough = Math.max(this.chosenThrough, page.chosenThrough);
    for (const entry of page.accepted)
      if (entry.chosen || !hasPromisesFor(entry.slot)) this.recordReportedEntry(entry);
    if (promise.receivedThrough !== Number.POSITIVE_INFINITY) return promise.receivedThrough + 1;
    this.completePromises.set(from.replicaId, from.incarnation);
    return null;
  }

  /** The replicas whose promise is complete, with their incarnations. */
  votes(): ReadonlyMap<ReplicaId, Incarnation> {
    return this.completePromises;
  }

  /** True if a phase-1 quorum of the configuration has promised. */
  isQuorumOf(configuration: Configuration): boolean {
    if (configuration === this.promisedConfiguration) return true;
    if (!this.rules.holdsPromises(configuration, this.completePromises)) return false;
    this.promisedConfiguration = configuration;
    return true;
  }

  isComplete(id: ReplicaId): boolean {
    return this.completePromises.has(id);
  }

  /** The first slot of the next page to request from the acceptor; the first page if its promise is complete. */
  nextPageFrom(id: ReplicaId): Slot {
    const receivedThrough = this.progressByAcceptor.get(id)?.receivedThrough ?? this.fromSlot - 1;
    return receivedThrough === Number.POSITIVE_INFINITY ? this.fromSlot : receivedThrough + 1;
  }

  /**
   * The entry whose value must be proposed in `slot`: the one accepted at the highest ballot reported.
   * Undefined: the slot is free.
   *
   * Why safe: if a value was chosen there at a lower ballot, a phase-2 quorum accepted it. Every phase-1
   *   quorum shares a member with that one, so the value is reported, and no other value has a higher ballot.
   *   (P2c)
   */
  mustPropose(slot: Slot): SlotEntry | undefined {
    return this.winningEntries.get(slot);
  }

  /** Drops the reports of slots that were proposed in or are known to be chosen. */
  forgetThrough(slot: Slot): void {
    if (slot >= this.lastReported) this.lastReported = 0;
    for (const reportedSlot of this.winningEntries.keys())
      if (reportedSlot <= slot) this.winningEntries.delete(reportedSlot);
  }

  private recordReportedEntry(entry: SlotEntry): void {
    this.lastReported = Math.max(this.lastReported, entry.slot);
    const winner = this.winningEntries.get(entry.slot);
    if (!winner || this.rules.outweighs(entry, winner)) this.winningEntries.set(entry.slot, entry);
  }
}
