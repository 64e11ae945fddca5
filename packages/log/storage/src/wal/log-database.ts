/**
 * Writes the database of the Paxos log. Each batch is a checkpoint of its write-ahead log. Before release 0.8.0, it was one write.
 *
 * Besides an entry or a pointer for each slot that is not sealed, the database stores (log-records.ts):
 * - one record per sealed segment;
 * - the head: one record with the promised ballot and how far the log is chosen and truncated;
 * - the replica's identity, and the cluster's configurations (sets of members);
 * - commit records: each batch stores a numbered commit record that lists what it wrote, so that lost records are
 *   detected. It also holds the pointers to chosen slots, which saves writing and deleting a record for each.
 *
 * A record's "owner" is the commit record of the batch that last stored it: if batch 7 stores slot 3 and batch 9 stores
 * it again, commit record 9 owns slot 3. `series` indexes the commit records. Only the oldest commit record can be
 * deleted, and only when it owns nothing, so old records are sometimes rewritten just to free it.
 */
import type { Done } from '@kvd/log-core';
import {
  type ConfigurationAt,
  clusterVersionOf,
  type Identity,
  type LogGap,
  type Slot,
  type WriteNumber,
} from '@kvd/paxos';
import { supports } from '@kvd/protocol';
import { storedCrc } from '../bytes/record-envelope.js';
import type { OrderedStore, StoreOp } from '../database/ordered-store.js';
import { asStoreError, damaged } from '../errors.js';
import { checkedEntry, type LoadedLog } from './log-loader.js';
import {
  CONFIGURATIONS_KEY,
  type DatabaseUpdate,
  type CommitNumber,
  decodeCommitRecord,
  encodeConfigurationsRecord,
  encodeEntryRecord,
  encodeHeadRecord,
  encodeIdentityRecord,
  encodeCommitRecord,
  encodeSealedRecord,
  entryKey,
  type EntryPointer,
  HEAD_KEY,
  IDENTITY_KEY,
  isPointer,
  lastWriteOf,
  commitKey,
  recordsAfter,
  sealedKey,
  type StoredEntry,
  type StoredLogHead,
  type WalCheckpoint,
} from '../records/log-records.js';
import type { CommitSeries } from '../records/commit-series.js';
import { isInGap, nextSlot } from '../records/gaps.js';
import type { SealedTable } from '../records/sealed-table.js';

/**
 * The identity and configurations are rewritten if they keep the oldest commit record alive for more writes than this.
 */
const METADATA_AGE_WRITES_MAX = 64;
/**
 * Number of commit records allowed beyond two per entry. Above that, old entries are rewritten to free their commit
 * records.
 */
const COMMITS_SLACK = 4096;

export class LogDatabase {
  /** As of the last successful batch. */
  head: StoredLogHead;
  readonly sealed: SealedTable;
  /** Includes the batch in flight. */
  readonly series: CommitSeries;
  private readonly identity: Identity;
  private configurations: readonly ConfigurationAt[];

  /** `onDeleted` is called after a batch that has deleted this many entries, through this slot. */
  constructor(
    readonly store: OrderedStore,
    { head, series, sealed, recovered }: LoadedLog,
    private readonly onDeleted: (through: Slot, count: number) => void = () => undefined,
  ) {
    this.head = head;
    this.series = series;
    this.sealed = sealed;
    this.identity = recovered.identity;
    this.configurations = recovered.configurations;
  }

  /** The number of entries that are not sealed. Like `lastWrite`, it is valid while no batch is in flight. */
  get slotCount(): number {
    return this.series.slotCount;
  }

  get lastWrite(): WriteNumber {
    return lastWriteOf({ commitNumber: this.series.last, head: this.head });
  }

  /** Atomic and synced. Only one may be in flight, and none may follow a failed one. */
  write(update: DatabaseUpdate, checkpoint: WalCheckpoint | null, done: Done<void>): void {
    try {
      const { ops, head, deleted } = this.planWrite(update, checkpoint);
      this.store.batch(ops, (error) => {
        if (error !== null) return done(error, undefined);
        const deletes = recordsAfter(head) > recordsAfter(this.head);
        this.head = head;
        if (update.sealed !== undefined) this.sealed.put(update.sealed);
        this.sealed.dropThrough(head.truncatedThrough);
        for (const slot of deleted) this.series.pointers.delete(slot);
        if (deletes) this.onDeleted(recordsAfter(head), deleted.length);
        done(null, undefined);
      });
    } catch (error) {
      this.store.defer(() => done(asStoreError(error), undefined));
    }
  }

  /** Builds the database operations and the new head for a batch. Also adds the batch's commit record to `series`. */
  private planWrite(
    batch: DatabaseUpdate,
    wal: WalCheckpoint | null,
  ): { readonly ops: readonly StoreOp[]; readonly head: StoredLogHead; readonly deleted: readonly Slot[] } {
    const commitNumber = this.series.last + 1;
    const truncatedThrough = Math.max(batch.truncatedThrough ?? 0, this.head.truncatedThrough);
    const sealedThrough = Math.max(batch.sealed?.lastSlot ?? 0, this.head.sealedThrough);
    const newGaps = batch.gaps ?? [];
    if (newGaps.some(({ firstSlot }) => firstSlot <= this.head.chosenThrough))
      throw new Error('L15: a gap has slots that the log holds as chosen');
    const gaps = [...this.head.gaps, ...newGaps].filter(({ lastSlot }) => lastSlot > truncatedThrough);
    const deletedThrough = recordsAfter({ truncatedThrough, sealedThrough, gaps });
    const ops: StoreOp[] = [];
    const writeIdentity = this.shouldRewrite(this.series.identityOwner, commitNumber);
    const writeConfigurations =
      batch.configurations !== undefined || this.shouldRewrite(this.series.configurationsOwner, commitNumber);
    this.configurations = batch.configurations ?? this.configurations;

    // The records of this write: entries, then the identity and configurations if needed.
    const chosenThrough = Math.max(batch.chosenThrough ?? 0, this.head.chosenThrough);
    // Rule: only pointers to chosen slots go into the commit record. (L25)
    // Why safe: no later batch gives such a slot another value, so a salvage may use whichever commit records it can read.
    const isPacked = supports(clusterVersionOf(this.configurations.at(-1)?.configuration), 'packed-pointers');
    const slots: Slot[] = [];
    const pointers: EntryPointer[] = [];
    let checksum = 0;
    let lastSlot = this.head.lastSlot;
    for (const [slot, entry] of this.entriesToStore(batch.entries, commitNumber)) {
      if (slot <= deletedThrough || isInGap(gaps, slot)) continue;
      lastSlot = Math.max(lastSlot, slot);
      if (isPacked && slot <= chosenThrough && isPointer(entry)) {
        pointers.push(entry);
        if (slot <= this.head.lastSlot && this.series.hasRecord(slot))
          ops.push({ key: entryKey(slot), value: null });
        continue;
      }
      const key = entryKey(slot);
      const value = encodeEntryRecord(commitNumber, key, entry);
      checksum = (checksum + storedCrc(value)) >>> 0;
      slots.push(slot);
      ops.push({ key, value });
    }
    if (writeIdentity)
      ops.push({ key: IDENTITY_KEY, value: encodeIdentityRecord(commitNumber, this.identity) });
    if (writeConfigurations) {
      ops.push({
        key: CONFIGURATIONS_KEY,
        value: encodeConfigurationsRecord(commitNumber, this.configurations),
      });
    }

    if (batch.sealed !== undefined)
      ops.push({
        key: sealedKey(batch.sealed.lastSlot),
        value: encodeSealedRecord(commitNumber, batch.sealed),
      });

    // The deletions: truncated segments, truncated and sealed entries, then the oldest commit records if they own
    // nothing.
    for (const { lastSlot: slot } of this.sealed.through(truncatedThrough))
      ops.push({ key: sealedKey(slot), value: null });
    const deleted = this.deleteEntries(
      [{ firstSlot: recordsAfter(this.head) + 1, lastSlot: deletedThrough }, ...newGaps],
      ops,
    );
    this.series.add({ slots, pointers, identity: writeIdentity, configurations: writeConfigurations });
    for (const dropped of this.series.dropUnusedOldest(commitNumber))
      ops.push({ key: commitKey(dropped), value: null });

    // Every write ends with the head and its commit record. `installedThrough` is the slot of the last installed
    // snapshot.
    const promised = batch.promised ?? this.head.promised;
    const oldestCommit = this.series.oldest;
    const installedThrough = Math.max(batch.installedThrough ?? 0, this.head.installedThrough);
    const head: StoredLogHead = {
      promised,
      chosenThrough,
      truncatedThrough,
      lastSlot,
      oldestCommit,
      installedThrough,
      wal,
      historyThrough: Math.max(batch.historyThrough ?? 0, this.head.historyThrough),
      sealedThrough,
      salts: batch.salts ?? this.head.salts,
      gaps,
    };
    const commit = {
      promised,
      oldestCommit,
      slots,
      pointers,
      identity: writeIdentity,
      configurations: writeConfigurations,
      checksum,
    };
    ops.push({ key: HEAD_KEY, value: encodeHeadRecord(commitNumber, head) });
    ops.push({ key: commitKey(commitNumber), value: encodeCommitRecord(commitNumber, commit) });
    return { ops, head, deleted };
  }

  /** The entries to write, each slot once: those of the batch, and old ones whose commit record is to be removed. */
  private entriesToStore(
    entries: readonly StoredEntry[],
    commitNumber: CommitNumber,
  ): Map<Slot, StoredEntry> {
    const bySlot = new Map<Slot, StoredEntry>();
    for (const entry of entries) bySlot.set(entry.slot, entry);
    const { oldest, slotCount } = this.series;
    // If there are too many commit records, rewrite the entries that the oldest commit record owns, so that it can be
    // deleted.
    if (commitNumber - oldest <= COMMITS_SLACK + 2 * slotCount) return bySlot;
    const record = this.store.get(commitKey(oldest));
    if (record === undefined) throw damaged(`commit record ${oldest} is missing`);
    const { slots, pointers } = decodeCommitRecord(commitKey(oldest), record);
    const isOwned = (slot: Slot): boolean => this.series.ownerOf(slot) === oldest && !bySlot.has(slot);
    for (const pointer of pointers) if (isOwned(pointer.slot)) bySlot.set(pointer.slot, pointer);
    for (const slot of slots.filter(isOwned)) {
      const key = entryKey(slot);
      const value = this.store.get(key);
      if (value === undefined) throw damaged(`slot ${slot} is missing`);
      bySlot.set(slot, checkedEntry(this.series, [key, value]));
    }
    return bySlot;
  }

  /** Deletes the stored entries in these ranges, by `ops` if they have records, and returns their slots. */
  private deleteEntries(ranges: readonly LogGap[], ops: StoreOp[]): Slot[] {
    const deleted: Slot[] = [];
    for (const { firstSlot, lastSlot } of ranges) {
      const through = Math.min(lastSlot, this.head.lastSlot);
      for (let slot = firstSlot; slot <= through; slot = nextSlot(this.head.gaps, slot)) {
        if (this.series.ownerOf(slot) === undefined) continue;
        if (!this.series.pointers.has(slot)) ops.push({ key: entryKey(slot), value: null });
        this.series.truncate(slot);
        deleted.push(slot);
      }
    }
    return deleted;
  }

  /**
   * True if batch `commitNumber` should rewrite the identity or configurations record, because the record's `owner` is
   * the oldest commit record and cannot be deleted otherwise. An `owner` of 0 means that the record does not exist.
   */
  private shouldRewrite(owner: CommitNumber, commitNumber: CommitNumber): boolean {
    return owner !== 0 && owner === this.series.oldest && commitNumber - owner > METADATA_AGE_WRITES_MAX;
  }
}
