/**
 * Sequence number allocation and retention for journals (append-only logs whose entries are numbered keys). The table
 * holds the last number allocated in each journal, and in every other numbered key sequence, such as a queue's. Entries
 * are ordinary keys that any client with permission may delete; allocation continues from this table, so no number is
 * reused. The table is part of the replicated state and depends only on the log. Each flush writes the changed
 * records to disk. A journal is identified by its key prefix, such as `kvd/journal/orders/`.
 *
 * **The floor** is the number just below the first one that this cluster allocates. It is 0, except in a cluster that
 * was restored from a backup or recovered from the remains of a lost cluster. The old cluster may have allocated more
 * numbers after the backup, and so may other clusters that were restored from it. They must not be reused, so a restore
 * sets the floor by the clock (`continueIn()`). The restores of releases before 0.12.0 left that to `beginSlot()`:
 *
 * - If the backup had journals, the floor is RESTORE_STEP above their highest number.
 * - If it had none, the floor is derived from the log slot, because a new cluster's slots are offset by the same amount (SLOT_STEP).
 *
 * Names that are no longer used take no memory (ARCHITECTURE, "Sequence numbers"). A journal's record is evicted, and
 * read from disk when it is needed. A queue's record is deleted (`releaseUnusedQueues()`).
 */
import type { ClusterId, Slot } from '@kvd/paxos';
import {
  type ClusterMs,
  encodeAs,
  type JournalRetention,
  CLUSTER_VERSION,
  numberInKey,
} from '@kvd/store-protocol';
import type { ExpiredJournalEntries } from '@kvd/store-service';
import { decodeRecord, Hash64, keyBytes, addChecksum, type StoreOp, verifyChecksum } from '@kvd/storage';
import type { QuotaOwner } from '../auth/quota-owner.js';
import { QUEUES_PREFIX } from '../queue/queue-keys.js';
import {
  decodeJournal,
  hashOf,
  hashOfBase,
  type Journal,
  JOURNAL_CODEC,
  journalRecordKey,
  KEEP_ALL,
  keepsAll,
  newJournal,
  prefixOfRecordKey,
  SEQUENCE_BASE_CODEC,
  SEQUENCE_BASE_KEY,
  type SequenceBase,
} from './journal-records.js';
import { isQueuePrefix, NameLimits } from './name-limits.js';
import { lastAllocatedBy, withTimeMark } from './time-marks.js';

/**
 * The offset of a restored cluster's sequence numbers above the old ones. Its slots have the same offset.
 */
export const RESTORE_STEP = 1_000_000_000;
/**
 * In a cluster that has no journal yet, numbering starts at a multiple of this, so that the start does not change with
 * every slot.
 */
const FLOOR_GRANULARITY = RESTORE_STEP / 1000;
/** A floor that continueIn() has set is at least this, and no other is. It is also the spread of a random one. */
const CLOCK_FLOOR_MIN = 1e12;
/** The number in a key must stay below 10^15. */
const CLOCK_FLOOR_MAX = 9e14;
/** The record under this prefix holds the last id of a lease. */
const LEASE_IDS = 'kvd/lease-ids/';
/** The number of evictable records that stay in memory. */
export const CACHED_JOURNALS_MAX = 10_000;
/**
 * Unused queues are released once this many names are in use. Below it, a queue that is drained keeps its record, and
 * so its consecutive numbers. It affects the replicated state, so it must never change.
 */
export const RELEASE_THRESHOLD = 10_000;
/** The record under this prefix holds the highest number of any released queue. New queues start above it. */
const RELEASED_QUEUES = QUEUES_PREFIX;

export class JournalTable {
  /** The table's contribution to the content hash. */
  readonly hash = new Hash64();
  /** The records that are in memory. They take precedence over those on disk. */
  readonly journals = new Map<string, Journal>();
  readonly limits = new NameLimits();
  /** Reads an evicted record. The state that owns the table sets it. */
  readFromDisk = (_unprefixedKey: Buffer): Buffer | undefined => {
    throw new Error('the journal table is not attached to a state');
  };
  /** The prefixes of the records in memory that may be evicted, oldest first. */
  private readonly evictable = new Set<string>();
  /** The highest number of any evicted record, or null if all records are in memory. */
  private highestEvicted: number | null = null;
  /** Includes the prefix of every unused queue that has a record. */
  private readonly releaseCandidates = new Set<string>();
  /** The prefixes of journals that have a retention limit. */
  private readonly prefixesWithRetention = new Set<string>();
  private base: SequenceBase = { cluster: '', floor: 0 };
  /** True once `base` is stored and hashed. Until then, `beginSlot()` recomputes it. */
  private hasBase = false;
  /** The prefixes of the journals to write in the next flush, and SEQUENCE_BASE_KEY if `base` has changed. */
  private readonly dirty = new Set<string>();

  private cachedMax = CACHED_JOURNALS_MAX;

  /** For a table whose changes are not written to the disk that it reads from. */
  disableEviction(): void {
    this.cachedMax = Number.POSITIVE_INFINITY;
  }

  get size(): number {
    return this.limits.all.total;
  }

  get dirtySize(): number {
    return this.dirty.size;
  }

  /** Must be called before the commands of each slot, with the cluster that the slot belongs to. */
  beginSlot(cluster: ClusterId, slot: Slot): void {
    // This runs for every slot, not only the first: a restarted replica must start numbering where the others do.
    if (!this.hasBase && this.size === 0) this.base = { cluster, floor: floorAt(slot) };
    else if (cluster !== this.base.cluster)
      this.moveTo({ cluster, floor: this.highestAllocated() + RESTORE_STEP });
  }

  /**
   * Called by a restore or a recovery, on a state that it has just loaded. `byClock` counts microseconds.
   *
   * Rule: a number that may have been seen never means another entry, job or lease.
   * Why safe: no cluster allocates a million numbers a second under one prefix for its whole life, so `byClock` is above those of all
   *   earlier clusters. If the clock is wrong, the step is random: two clusters of n numbers share one with a probability of 2n in 10^12.
   * @param random from 0 to below 1
   */
  continueIn(cluster: ClusterId, byClock: number, random: number): void {
    const highest = this.highestAllocated();
    const isClockUsable = byClock > Math.max(highest, CLOCK_FLOOR_MIN) && byClock < CLOCK_FLOOR_MAX;
    this.moveTo({
      cluster,
      floor: isClockUsable ? byClock : highest + Math.floor((1 + random) * CLOCK_FLOOR_MIN),
    });
  }

  /** Journals with a gap are left out of highestAllocated(), so each of them is advanced separately. */
  private moveTo(base: SequenceBase): void {
    this.setBase(base);
    for (const journal of this.journals.values()) {
      const last = journal.last + RESTORE_STEP;
      if (journal.gap > 0) this.put({ ...journal, last, gap: last });
    }
  }

  /**
   * The id of the next lease in a cluster that continueIn() has begun, and otherwise null. Positions in the log cannot be its ids,
   * because two restores of one backup have the same slots.
   */
  allocateLeaseId(firstUnusedId: (from: number) => number): number | null {
    if (this.floor < CLOCK_FLOOR_MIN) return null;
    const id = firstUnusedId(this.lastOf(LEASE_IDS) + 1);
    this.recordAllocated(LEASE_IDS, id, { owner: '' }, 0);
    return id;
  }

  has(prefix: string): boolean {
    return this.find(prefix) !== undefined;
  }

  /** Returns the last number allocated under the prefix. For a new prefix, returns the number before its first one. */
  lastOf(prefix: string): number {
    const released = isQueuePrefix(prefix) ? this.journals.get(RELEASED_QUEUES) : undefined;
    return Math.max((this.find(prefix) ?? released)?.last ?? 0, this.floor);
  }

  /**
   * True if `number` is the journal's last. Between a restore and the next append, two numbers are: the floor, which
   * lastOf() reports, and the number of the last entry (0 if there is none), which readers see.
   */
  isLast(prefix: string, number: number): boolean {
    return number === (this.find(prefix)?.last ?? 0) || number === this.lastOf(prefix);
  }

  get floor(): number {
    return this.base.floor;
  }

  retentionOf(prefix: string): JournalRetention {
    return this.journals.get(prefix)?.retention ?? KEEP_ALL;
  }

  /** Must be called whenever a queue may have become unused. */
  onQueueEmpty(prefix: string): void {
    if (isQueuePrefix(prefix) && this.journals.has(prefix)) this.releaseCandidates.add(prefix);
  }

  /**
   * Rule: once RELEASE_THRESHOLD names are in use, each slot begins by deleting the records of all unused queues.
   * Why safe: a queue without a record starts above the numbers of all released ones. The candidates differ after a
   *   restart, but always include every unused queue, so all replicas delete the same records.
   */
  releaseUnusedQueues(isUnused: (prefix: string) => boolean): void {
    if (!this.limits.areNamesReusable || this.limits.inUse.total < RELEASE_THRESHOLD) return;
    let highest = 0;
    for (const prefix of this.releaseCandidates) {
      const queue = this.journals.get(prefix);
      if (queue === undefined || !isUnused(prefix)) continue;
      // A number that a client chose may be huge, and must not affect the queues of others.
      if (queue.gap === 0) highest = Math.max(highest, queue.last);
      this.count(queue, -1);
      this.journals.delete(prefix);
      this.dirty.add(prefix);
    }
    this.releaseCandidates.clear();
    if (highest > this.lastOf(RELEASED_QUEUES))
      this.recordAllocated(RELEASED_QUEUES, highest, { owner: '' }, 0);
  }

  /** Records the last number allocated under the prefix. */
  recordAllocated(prefix: string, last: number, { owner }: Pick<QuotaOwner, 'owner'>, now: ClusterMs): void {
    const cached = this.journals.get(prefix);
    const journal = cached ?? this.find(prefix) ?? newJournal(prefix, owner);
    const { keepMs } = journal.retention;
    if (cached !== undefined && journal.last > 0 && keepMs === 0) {
      // Fast path, taken by nearly all entries: update in place without copying.
      this.hash.subtract(hashOf(journal));
      journal.last = last;
      this.hash.add(hashOf(journal));
      this.dirty.add(prefix);
    } else
      this.put({ ...journal, last, marks: withTimeMark(journal.marks, { last, clusterMs: now }, keepMs) });
  }

  /**
   * Records an entry that was written directly by its key, as `kvctl load` does with the entries of another cluster.
   * The next number allocated will be above it.
   */
  recordExplicitNumber({ prefix, number }: NumberedKey, quotaOwner: QuotaOwner, now: ClusterMs): void {
    const last = this.lastOf(prefix);
    if (number <= last) return;
    if (!this.has(prefix) && this.limits.checkNewName(prefix, quotaOwner) !== null) return;
    if (number > last + 1)
      this.put({ ...(this.find(prefix) ?? newJournal(prefix, quotaOwner.owner)), gap: number - 1 });
    this.recordAllocated(prefix, number, quotaOwner, now);
  }

  /** Sets the retention policy. The age of existing entries is counted from now. */
  setRetention(
    prefix: string,
    retention: JournalRetention,
    { owner }: Pick<QuotaOwner, 'owner'>,
    now: ClusterMs,
  ): void {
    const journal = this.find(prefix) ?? newJournal(prefix, owner);
    const { last } = journal;
    this.put({ ...journal, retention, marks: withTimeMark([], { last, clusterMs: now }, retention.keepMs) });
  }

  /** Yields, for each journal, the entries that fall outside its retention policy. */
  *expiredEntries(
    now: ClusterMs,
    prefixes: Iterable<string> = this.prefixesWithRetention,
  ): Generator<ExpiredJournalEntries> {
    for (const prefix of prefixes) {
      const journal = this.journals.get(prefix);
      if (journal === undefined || keepsAll(journal.retention)) continue;
      const expiredThrough = this.lastExpiredNumber(journal, now);
      if (expiredThrough > 0) yield { prefix, before: expiredThrough + 1 };
    }
  }

  /** The highest number that falls outside the journal's retention policy, or 0 if none does. */
  private lastExpiredNumber({ last, retention, gap, marks }: Journal, now: ClusterMs): number {
    const { keepEntries, keepMs } = retention;
    // Count only the numbers above the last gap, because the number of entries below it is unknown.
    const contiguousCount = last - Math.max(this.base.floor, gap);
    const lastExpiredByCount = contiguousCount > keepEntries ? last - keepEntries : 0;
    const lastExpiredByAge = lastAllocatedBy(marks, now - keepMs);
    // A limit of 0 is unset. If both are set, an entry expires only when it is outside both.
    if (keepEntries === 0) return lastExpiredByAge;
    if (keepMs === 0) return lastExpiredByCount;
    return Math.min(lastExpiredByCount, lastExpiredByAge);
  }

  /**
   * Used when salvaging a damaged state, whose last allocated numbers may be lost. The empty cluster id makes the next
   * `beginSlot()` treat the cluster as new, so numbering resumes far above `highest` and all known numbers.
   */
  skipPastLostNumbers(highest: number): void {
    this.setBase({ cluster: '', floor: Math.max(this.base.floor, highest) });
    for (const prefix of this.journals.keys()) this.dirty.add(prefix);
  }

  /**
   * Returns the changes since the last call, as store operations whose records carry the flush number `flush`. Those of
   * the last call must be on disk by now, because their records may be evicted.
   */
  takeChanges(flush: number): StoreOp[] {
    for (const prefix of this.evictable) {
      if (this.evictable.size <= this.cachedMax) break;
      if (!this.dirty.has(prefix)) this.evict(this.journals.get(prefix) as Journal);
    }
    const ops = [...this.dirty].map((prefix) => {
      const key = journalRecordKey(prefix);
      if (prefix === SEQUENCE_BASE_KEY)
        return { key, value: addChecksum(key, flush, encodeAs(SEQUENCE_BASE_CODEC, this.base)) };
      const journal = this.journals.get(prefix);
      return { key, value: journal ? addChecksum(key, flush, encodeAs(JOURNAL_CODEC, journal)) : null };
    });
    this.dirty.clear();
    return ops;
  }

  /** Loads one record. @throws StoreError damaged */
  load(unprefixedKey: Buffer, checksummed: Buffer): void {
    if (prefixOfRecordKey(unprefixedKey) === SEQUENCE_BASE_KEY) {
      const { body } = verifyChecksum(unprefixedKey, checksummed);
      this.base = decodeRecord(unprefixedKey, body, SEQUENCE_BASE_CODEC);
      this.hasBase = true;
      this.hash.add(hashOfBase(this.base));
      return;
    }
    const journal = decodeJournal(unprefixedKey, checksummed);
    this.insert(journal);
    if (this.evictable.size > this.cachedMax) this.evict(journal);
  }

  /** @throws StoreError damaged */
  private find(prefix: string): Journal | undefined {
    const cached = this.journals.get(prefix);
    if (cached !== undefined || this.highestEvicted === null) return cached;
    // Queues are never evicted, and the disk may still have the record of a released one.
    if (prefix.startsWith(QUEUES_PREFIX)) return undefined;
    const key = journalRecordKey(prefix);
    const stored = this.readFromDisk(key);
    return stored === undefined ? undefined : decodeJournal(key, stored);
  }

  private evict({ prefix, last }: Journal): void {
    this.journals.delete(prefix);
    this.evictable.delete(prefix);
    this.highestEvicted = Math.max(this.highestEvicted ?? 0, last);
  }

  /** Stores a new or changed journal in memory, and marks it for the next flush. */
  private put(journal: Journal): void {
    if (!this.hasBase) this.setBase(this.base);
    const before = this.find(journal.prefix);
    if (before !== undefined) this.count(before, -1);
    this.insert(journal);
    this.dirty.add(journal.prefix);
  }

  /** Adds a record to the hash and the limits (1), or removes it from them (-1). */
  private count(journal: Journal, sign: 1 | -1): void {
    this.limits.count(journal, sign);
    if (sign === 1) this.hash.add(hashOf(journal));
    else this.hash.subtract(hashOf(journal));
  }

  /** Stores a journal in memory only, and adds it to the hash and the indexes. */
  private insert(journal: Journal): void {
    const { prefix, retention, gap } = journal;
    this.journals.set(prefix, journal);
    this.count(journal, 1);
    if (isQueuePrefix(prefix)) this.releaseCandidates.add(prefix);
    // Trimming visits all journals with a retention policy, and a restore all those with a gap.
    if (keepsAll(retention) && gap === 0 && !prefix.startsWith(QUEUES_PREFIX)) this.evictable.add(prefix);
    else this.evictable.delete(prefix);
    if (keepsAll(retention)) this.prefixesWithRetention.delete(prefix);
    else this.prefixesWithRetention.add(prefix);
  }

  private setBase(base: SequenceBase): void {
    if (this.hasBase) this.hash.subtract(hashOfBase(this.base));
    this.base = base;
    this.hasBase = true;
    this.hash.add(hashOfBase(base));
    this.dirty.add(SEQUENCE_BASE_KEY);
  }

  /**
   * The highest number that the state machine itself allocated. Numbers in keys that clients wrote directly may be far
   * higher, and affect only their own journal. It is needed only in the first slot after a restored state was loaded,
   * when no evicted record has changed yet.
   */
  private highestAllocated(): number {
    let highest = Math.max(this.base.floor, this.highestEvicted ?? 0);
    for (const { last, gap } of this.journals.values()) if (gap === 0) highest = Math.max(highest, last);
    return highest;
  }
}

export type NumberedKey = NonNullable<ReturnType<typeof numberInKey>>;

/**
 * Returns the sequence number in a key that has the form of one generated at this cluster version, otherwise null.
 * `key` is a key string (`keyText()`).
 */
export function sequenceNumberIn(key: string, clusterVersion = CLUSTER_VERSION): NumberedKey | null {
  return key.startsWith('kvd/') ? numberInKey(keyBytes(key).toString('utf8'), clusterVersion) : null;
}

/** Returns the number before the first one of a journal that is created at this slot. */
function floorAt(slot: Slot): number {
  return slot < RESTORE_STEP ? 0 : slot - (slot % FLOOR_GRANULARITY);
}
