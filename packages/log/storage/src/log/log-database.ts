/**
 * Writes the database of the Paxos log. Each batch is one write of the log, or a checkpoint of its write-ahead log.
 *
 * Besides one entry per slot that is not sealed, the database stores (log-records.ts):
 * - one record per sealed segment;
 * - the head: one record with the promised ballot and how far the log is chosen and truncated;
 * - the replica's identity, and the cluster's configurations (sets of members);
 * - markers: each batch stores a numbered commit record that lists what it wrote, so that lost records are detected.
 *
 * A record's "owner" is the marker of the batch that last stored it: if batch 7 stores slot 3 and batch 9 stores it
 * again, marker 9 owns slot 3. `series` indexes the markers. Only the oldest marker can be deleted, and only when it
 * owns nothing, so old records are sometimes rewritten just to free it.
 */
import type { Done } from '@kvd/log-core';
import type { ConfigurationAt, Identity, MarkerNumber, Slot } from '@kvd/paxos';
import { storedCrc } from '../bytes/record-envelope.js';
import type { OrderedStore, StoreOp } from '../database/ordered-store.js';
import { asStoreError, damaged } from '../errors.js';
import { checkedEntry, type LoadedLog } from './log-loader.js';
import {
  CONFIGURATIONS_KEY,
  type DatabaseUpdate,
  decodeMarkerRecord,
  encodeConfigurationsRecord,
  encodeEntryRecord,
  encodeHeadRecord,
  encodeIdentityRecord,
  encodeMarkerRecord,
  encodeSealedRecord,
  entryKey,
  HEAD_KEY,
  IDENTITY_KEY,
  lastWriteOf,
  type LogUpdate,
  markerKey,
  recordsAfter,
  sealedKey,
  type StoredEntry,
  type StoredLogHead,
  type WalCheckpoint,
} from './log-records.js';
import type { MarkerSeries } from './marker-series.js';
import type { SealedTable } from './sealed-table.js';

/** The identity and configurations are rewritten if they keep the oldest marker alive for more writes than this. */
const METADATA_AGE_WRITES_MAX = 64;
/** Number of markers allowed beyond two per entry. Above that, old entries are rewritten to free their markers. */
const MARKERS_SLACK = 4096;

export class LogDatabase {
  /** As of the last successful batch. */
  head: StoredLogHead;
  readonly sealed: SealedTable;
  /** Includes the batch in flight. */
  readonly series: MarkerSeries;
  private readonly identity: Identity;
  private configurations: readonly ConfigurationAt[];

  /** `onDeleted` is called after a batch that has deleted this many records of entries, through this slot. */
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

  /** The number of entries that have a record. Like `lastWrite`, it is valid while no batch is in flight. */
  get slotCount(): number {
    return this.series.slotCount;
  }

  get lastWrite(): MarkerNumber {
    return lastWriteOf({ marker: this.series.last, head: this.head });
  }

  /** Atomic and synced. Only one may be in flight, and none may follow a failed one. */
  write(update: DatabaseUpdate, checkpoint: WalCheckpoint | null, done: Done<void>): void {
    try {
      const { ops, head, deletedCount } = this.planWrite(update, checkpoint);
      this.store.batch(ops, (error) => {
        if (error !== null) return done(error, undefined);
        const deletes = recordsAfter(head) > recordsAfter(this.head);
        this.head = head;
        if (update.sealed !== undefined) this.sealed.put(update.sealed);
        this.sealed.dropThrough(head.truncatedThrough);
        if (deletes) this.onDeleted(recordsAfter(head), deletedCount);
        done(null, undefined);
      });
    } catch (error) {
      this.store.defer(() => done(asStoreError(error), undefined));
    }
  }

  /** Builds the database operations and the new head for a batch. Also adds the batch's marker to `series`. */
  private planWrite(
    batch: DatabaseUpdate,
    wal: WalCheckpoint | null,
  ): { readonly ops: readonly StoreOp[]; readonly head: StoredLogHead; readonly deletedCount: number } {
    const markerNumber = this.series.last + 1;
    const truncatedThrough = Math.max(batch.truncatedThrough ?? 0, this.head.truncatedThrough);
    const sealedThrough = Math.max(batch.sealed?.lastSlot ?? 0, this.head.sealedThrough);
    const deletedThrough = Math.max(truncatedThrough, sealedThrough);
    const ops: StoreOp[] = [];
    const writeIdentity = this.shouldRewrite(this.series.identityOwner, markerNumber);
    const writeConfigurations =
      batch.configurations !== undefined || this.shouldRewrite(this.series.configurationsOwner, markerNumber);
    this.configurations = batch.configurations ?? this.configurations;

    // The records of this write: entries, then the identity and configurations if needed.
    const records = this.entryRecords(batch, markerNumber, deletedThrough);
    let checksum = 0;
    let lastSlot = this.head.lastSlot;
    for (const [slot, op] of records) {
      if (op.value !== null) checksum = (checksum + storedCrc(op.value)) >>> 0;
      lastSlot = Math.max(lastSlot, slot);
      ops.push(op);
    }
    if (writeIdentity)
      ops.push({ key: IDENTITY_KEY, value: encodeIdentityRecord(markerNumber, this.identity) });
    if (writeConfigurations) {
      ops.push({
        key: CONFIGURATIONS_KEY,
        value: encodeConfigurationsRecord(markerNumber, this.configurations),
      });
    }

    if (batch.sealed !== undefined)
      ops.push({
        key: sealedKey(batch.sealed.lastSlot),
        value: encodeSealedRecord(markerNumber, batch.sealed),
      });

    // The deletions: truncated segments, truncated and sealed entries, then the oldest markers if they own nothing.
    for (const { lastSlot: slot } of this.sealed.through(truncatedThrough))
      ops.push({ key: sealedKey(slot), value: null });
    const deletedCount = this.deleteEntries(deletedThrough, ops);
    const slots = [...records.keys()];
    this.series.add({ slots, identity: writeIdentity, configurations: writeConfigurations });
    for (const dropped of this.series.dropUnusedOldest(markerNumber))
      ops.push({ key: markerKey(dropped), value: null });

    // Every write ends with the head and its marker. `installedThrough` is the slot of the last installed snapshot.
    const promised = batch.promised ?? this.head.promised;
    const chosenThrough = Math.max(batch.chosenThrough ?? 0, this.head.chosenThrough);
    const oldestMarker = this.series.oldest;
    const installedThrough = Math.max(batch.installedThrough ?? 0, this.head.installedThrough);
    const head: StoredLogHead = {
      promised,
      chosenThrough,
      truncatedThrough,
      lastSlot,
      oldestMarker,
      installedThrough,
      wal,
      historyThrough: Math.max(batch.historyThrough ?? 0, this.head.historyThrough),
      sealedThrough,
      salts: batch.salts ?? this.head.salts,
    };
    const marker = {
      promised,
      oldestMarker,
      slots,
      identity: writeIdentity,
      configurations: writeConfigurations,
      checksum,
    };
    ops.push({ key: HEAD_KEY, value: encodeHeadRecord(markerNumber, head) });
    ops.push({ key: markerKey(markerNumber), value: encodeMarkerRecord(markerNumber, marker) });
    return { ops, head, deletedCount };
  }

  /** The entries to write, each slot once: those of the batch, and old ones whose marker is to be removed. */
  private entryRecords(
    batch: LogUpdate,
    markerNumber: MarkerNumber,
    deletedThrough: Slot,
  ): Map<Slot, StoreOp> {
    const records = new Map<Slot, StoreOp>();
    const add = (entry: StoredEntry): void => {
      if (entry.slot <= deletedThrough) return;
      const key = entryKey(entry.slot);
      records.set(entry.slot, { key, value: encodeEntryRecord(markerNumber, key, entry) });
    };
    for (const entry of batch.entries) add(entry);
    const { oldest, slotCount } = this.series;
    // If there are too many markers, rewrite the entries that the oldest marker owns, so that it can be deleted.
    if (markerNumber - oldest <= MARKERS_SLACK + 2 * slotCount) return records;
    const record = this.store.get(markerKey(oldest));
    if (record === undefined) throw damaged(`marker ${oldest} is missing`);
    for (const slot of decodeMarkerRecord(markerKey(oldest), record).slots) {
      if (this.series.ownerOf(slot) !== oldest || records.has(slot)) continue;
      const key = entryKey(slot);
      const value = this.store.get(key);
      if (value === undefined) throw damaged(`slot ${slot} is missing`);
      add(checkedEntry(this.series, [key, value]));
    }
    return records;
  }

  /** Appends to `ops` the deletions of the stored entries through this slot, and returns their number. */
  private deleteEntries(deletedThrough: Slot, ops: StoreOp[]): number {
    const { slotCount } = this.series;
    const through = Math.min(deletedThrough, this.head.lastSlot);
    for (let slot = recordsAfter(this.head) + 1; slot <= through; slot += 1) {
      if (this.series.ownerOf(slot) === undefined) continue;
      ops.push({ key: entryKey(slot), value: null });
      this.series.truncate(slot);
    }
    return slotCount - this.series.slotCount;
  }

  /**
   * True if write `markerNumber` should rewrite the identity or configurations record, because the record's `owner` is
   * the oldest marker and cannot be deleted otherwise. An `owner` of 0 means that the record does not exist.
   */
  private shouldRewrite(owner: MarkerNumber, markerNumber: MarkerNumber): boolean {
    return owner !== 0 && owner === this.series.oldest && markerNumber - owner > METADATA_AGE_WRITES_MAX;
  }
}
