/**
 * Sequence number allocation and retention for journals (append-only logs whose entries are numbered keys). The table
 * holds the last number allocated in each journal, and in every other numbered key sequence, such as a queue's. Entries
 * are ordinary keys that any client with permission may delete; allocation continues from this table, so no number is
 * reused. The table is part of the replicated state and depends only on the log. It is held in memory, and each flush
 * writes the changed records to disk. A journal is identified by its key prefix, such as `kvd/journal/orders/`.
 *
 * **The floor** is the number just below the first one that this cluster allocates. It is 0, except in a cluster that
 * was restored from a backup or recovered from the remains of a lost cluster. The old cluster may have allocated more
 * numbers after the backup, and they must not be reused (`beginSlot()`):
 *
 * - If the backup has journals, the floor is RESTORE_STEP above their highest number. After a backup whose highest
 *   number is 42, numbering continues at 1,000,000,043.
 * - If it has none, the old cluster may still have created one later. The floor is then derived from the log slot,
 *   because a new cluster's slots are offset by the same amount (SLOT_STEP).
 *
 * The number of journals is limited, and the limit is shared among owners (auth tokens). A `QuotaOwner` identifies the
 * owner on whose behalf a command runs.
 */
import { crc32 } from 'node:zlib';
import type { ClusterId, Slot } from '@kvd/paxos';
import {
  type ClusterMs,
  encodeAs,
  UsageByOwner,
  type JournalRetention,
  JOURNALS_MAX,
  CLUSTER_VERSION,
  list,
  numberInKey,
  OWNER_BYTES_MAX,
  record,
  str,
  uint,
} from '@kvd/protocol';
import type { ExpiredJournalEntries } from '@kvd/replica';
import {
  decodeRecord,
  extendedRecord,
  Hash64,
  keyBytes,
  addChecksum,
  type StoreOp,
  verifyChecksum,
} from '@kvd/storage';
import { KIND_JOURNAL } from '../persistence/state-records.js';
import { errorResult } from '../apply/batches.js';
import { unprefixedKeyOf } from '../apply/table.js';
import { isWithinSharedLimit, type QuotaOwner } from '../auth/quota-owner.js';
import { type JournalTimeMark, lastAllocatedBy, MARKS_MAX, withTimeMark } from './time-marks.js';

/**
 * The offset of a restored cluster's sequence numbers above the old ones. Its slots and revisions have the same offset.
 */
export const RESTORE_STEP = 1_000_000_000;
/**
 * In a cluster that has no journal yet, numbering starts at a multiple of this, so that the start does not change with
 * every slot.
 */
const FLOOR_GRANULARITY = RESTORE_STEP / 1000;
const CLUSTER_ID_BYTES = 32;
const KEEP_ALL: JournalRetention = { keepEntries: 0, keepMs: 0 };

interface StoredJournal {
  /** The last sequence number allocated. */
  readonly last: number;
  /** The token that created the journal (`Principal.owner`). Empty if there was no token. */
  readonly owner: string;
  readonly retention: JournalRetention;
  /**
   * The end of the last jump in the numbering, caused by a client that wrote an entry directly with a higher number, or
   * 0 if there was none. If entry 100 is written after entry 7, it is 99. Entries above it are contiguous. The number
   * of entries below it is unknown.
   */
  readonly gap: number;
  /** Samples of when numbers were allocated (time-marks.ts). Empty unless `retention.keepMs` is greater than 0. */
  readonly marks: readonly JournalTimeMark[];
}

interface Journal extends Omit<StoredJournal, 'last'> {
  last: number;
  /** The prefix of its keys. */
  readonly prefix: string;
  /** Hash of the prefix and the owner, neither of which ever changes. */
  readonly nameHash: number;
}

/**
 * A journal's record: the original fields, those added later, their defaults, and the test for omitting the added
 * fields. The strings are labels for decoding errors.
 */
const JOURNAL_CODEC = extendedRecord<
  Pick<StoredJournal, 'last' | 'owner'>,
  Pick<StoredJournal, 'retention' | 'gap' | 'marks'>
>(
  'journal',
  { last: uint('last number'), owner: str('owner', OWNER_BYTES_MAX) },
  {
    retention: record<JournalRetention>('retention', {
      keepEntries: uint('entries to keep'),
      keepMs: uint('ms to keep'),
    }),
    gap: uint('end of the last gap'),
    marks: list(
      'marks',
      MARKS_MAX,
      record<JournalTimeMark>('mark', { last: uint('number'), clusterMs: uint('time') }),
    ),
  },
  () => ({ retention: KEEP_ALL, gap: 0, marks: [] }),
  ({ retention, gap }) => keepsAll(retention) && gap === 0,
);

/** The cluster that allocates the sequence numbers, and the number just below the first one it allocates. */
interface SequenceBase {
  readonly cluster: ClusterId;
  readonly floor: number;
}

const SEQUENCE_BASE_CODEC = record<SequenceBase>('home of the journals', {
  cluster: str('cluster', CLUSTER_ID_BYTES),
  floor: uint('floor'),
});
/** The base record is stored under the empty prefix. It exists as soon as any journal does. */
const SEQUENCE_BASE_KEY = '';

export const TOO_MANY_JOURNALS = errorResult(
  'KVD_OVERLOADED',
  `there are ${JOURNALS_MAX} journals and queues`,
);

export class JournalTable {
  /** The table's contribution to the content hash. */
  readonly hash = new Hash64();
  readonly journals = new Map<string, Journal>();
  private readonly journalsByOwner = new UsageByOwner();
  /** The prefixes of journals that have a retention limit. */
  private readonly prefixesWithRetention = new Set<string>();
  private base: SequenceBase = { cluster: '', floor: 0 };
  /** True once `base` is stored and hashed. Until then, `beginSlot()` recomputes it. */
  private hasBase = false;
  /** The prefixes of the journals to write in the next flush, and SEQUENCE_BASE_KEY if `base` has changed. */
  private readonly dirty = new Set<string>();

  get size(): number {
    return this.journals.size;
  }

  get dirtySize(): number {
    return this.dirty.size;
  }

  /** Must be called before the commands of each slot, with the cluster that the slot belongs to. */
  beginSlot(cluster: ClusterId, slot: Slot): void {
    // This runs for every slot, not only the first: a restarted replica must start numbering where the others do.
    if (!this.hasBase && this.size === 0) this.base = { cluster, floor: floorAt(slot) };
    else if (cluster !== this.base.cluster) {
      // The state was restored into a new cluster. Journals with a gap are left out of highestAllocated(), so each
      // of them is advanced separately.
      this.setBase({ cluster, floor: this.highestAllocated() + RESTORE_STEP });
      for (const journal of this.journals.values()) {
        const last = journal.last + RESTORE_STEP;
        if (journal.gap > 0) this.put({ ...journal, last, gap: last });
      }
    }
  }

  has(prefix: string): boolean {
    return this.journals.has(prefix);
  }

  /** Returns the last number allocated under the prefix. For a new prefix, returns the number before its first one. */
  lastOf(prefix: string): number {
    return Math.max(this.journals.get(prefix)?.last ?? 0, this.base.floor);
  }

  retentionOf(prefix: string): JournalRetention {
    return this.journals.get(prefix)?.retention ?? KEEP_ALL;
  }

  /** Returns up to `max` prefixes that start with `within` and sort after `after`, in order. */
  prefixes(within: string, after: string, max: number): readonly string[] {
    const found = [...this.journals.keys()].filter((prefix) => prefix.startsWith(within) && prefix > after);
    return found.sort().slice(0, max);
  }

  /** True if the quota owner may create another journal, after creating `createdInCommand` in the current command. */
  mayCreate(quotaOwner: QuotaOwner, createdInCommand = 0): boolean {
    return isWithinSharedLimit(
      quotaOwner,
      this.journalsByOwner.get(quotaOwner.owner) + createdInCommand,
      this.size + createdInCommand,
      JOURNALS_MAX,
    );
  }

  /** Records the last number allocated under the prefix. */
  recordAllocated(prefix: string, last: number, { owner }: Pick<QuotaOwner, 'owner'>, now: ClusterMs): void {
    const journal = this.journals.get(prefix) ?? newJournal(prefix, owner);
    const { keepMs } = journal.retention;
    if (journal.last > 0 && keepMs === 0) {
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
    if (number <= last || !(this.has(prefix) || this.mayCreate(quotaOwner))) return;
    if (number > last + 1)
      this.put({ ...(this.journals.get(prefix) ?? newJournal(prefix, quotaOwner.owner)), gap: number - 1 });
    this.recordAllocated(prefix, number, quotaOwner, now);
  }

  /** Sets the retention policy. The age of existing entries is counted from now. */
  setRetention(
    prefix: string,
    retention: JournalRetention,
    { owner }: Pick<QuotaOwner, 'owner'>,
    now: ClusterMs,
  ): void {
    const journal = this.journals.get(prefix) ?? newJournal(prefix, owner);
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

  /** Returns the changes since the last call, as store operations whose records carry the flush number `flush`. */
  takeChanges(flush: number): StoreOp[] {
    const ops = [...this.dirty].map((prefix) => {
      const key = unprefixedKeyOf(KIND_JOURNAL, Buffer.from(prefix));
      const journal = this.journals.get(prefix);
      return {
        key,
        value: addChecksum(
          key,
          flush,
          journal ? encodeAs(JOURNAL_CODEC, journal) : encodeAs(SEQUENCE_BASE_CODEC, this.base),
        ),
      };
    });
    this.dirty.clear();
    return ops;
  }

  /** Loads one record. @throws StoreError damaged */
  load(unprefixedKey: Buffer, checksummed: Buffer): void {
    const { body } = verifyChecksum(unprefixedKey, checksummed);
    // The key is the byte KIND_JOURNAL, followed by the journal's prefix.
    const prefix = unprefixedKey.toString('utf8', 1);
    if (prefix === SEQUENCE_BASE_KEY) {
      this.base = decodeRecord(unprefixedKey, body, SEQUENCE_BASE_CODEC);
      this.hasBase = true;
      this.hash.add(hashOfBase(this.base));
    } else this.insert(asJournal(prefix, decodeRecord(unprefixedKey, body, JOURNAL_CODEC)));
  }

  /** Stores a new or changed journal in memory, and marks it for the next flush. */
  private put(journal: Journal): void {
    if (!this.hasBase) this.setBase(this.base);
    this.insert(journal);
    this.dirty.add(journal.prefix);
  }

  /** Stores a journal in memory only, and updates the hash and the indexes. */
  private insert(journal: Journal): void {
    const { prefix, owner, retention } = journal;
    const before = this.journals.get(prefix);
    if (before === undefined) this.journalsByOwner.add(owner, 1);
    else this.hash.subtract(hashOf(before));
    this.journals.set(prefix, journal);
    this.hash.add(hashOf(journal));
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
   * higher, and affect only their own journal.
   */
  private highestAllocated(): number {
    let highest = this.base.floor;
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

function keepsAll({ keepEntries, keepMs }: JournalRetention): boolean {
  return keepEntries === 0 && keepMs === 0;
}

function newJournal(prefix: string, owner: string): Journal {
  return asJournal(prefix, { last: 0, owner, retention: KEEP_ALL, gap: 0, marks: [] });
}

function asJournal(prefix: string, stored: StoredJournal): Journal {
  // Not a spread: V8 would give each copy with added fields a hidden class of its own, which makes every access slow.
  const { last, owner, retention, gap, marks } = stored;
  return { last, owner, retention, gap, marks, prefix, nameHash: crc32(`${prefix}\0${owner}`) };
}

// Reused, because hashOf runs twice for every append.
const scratch = new Hash64();

function hashOf({ nameHash, last, retention, gap, marks }: Journal): Hash64 {
  // `a` and `b` are the halves of the hash. Their seed differs from that in hashOfBase().
  scratch.a = 3;
  scratch.b = 3;
  scratch.mix(nameHash);
  scratch.mix(last);
  scratch.mix(gap);
  if (keepsAll(retention)) return scratch;
  scratch.mix(retention.keepEntries);
  scratch.mix(retention.keepMs);
  for (const mark of marks) {
    scratch.mix(mark.last);
    scratch.mix(mark.clusterMs);
  }
  return scratch;
}

function hashOfBase({ cluster, floor }: SequenceBase): Hash64 {
  scratch.a = 4;
  scratch.b = 4;
  scratch.mix(crc32(cluster));
  scratch.mix(floor);
  return scratch;
}
