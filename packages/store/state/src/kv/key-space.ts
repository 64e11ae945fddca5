/**
 * The multi-version keyspace: the keys, with their history and leases. Every change to keys goes through `commit`,
 * which creates one revision and updates the hashes, the history, the leases and the watchers. (ARCHITECTURE,
 * "History")
 *
 * Keys are held as key strings, with one character per byte. A stub is a record whose large value is stored separately
 * and has not been read (kv-record.ts). A revision's note is its metadata: author, reason and time. A bulk deletion is
 * one change that deletes many keys, held as a `DeleteSet`.
 *
 * Changes go to memory first: current records to `writeBack`, and superseded records to `history`. Both keep layers,
 * like memtables, until a flush writes them to disk.
 */
import {
  isSystemKey,
  type KvEvent,
  type LeaseId,
  type Revision,
  type RevisionNote,
} from '@kvd/store-protocol';
import type { AppliedRevision } from '@kvd/store-service';
import { damaged, type Hash64, keyBytes, type OrderedStore } from '@kvd/storage';
import type { ExpiryTable } from '../expiry/expiry-table.js';
import { HistoryBuffer } from '../history/history-buffer.js';
import { HistoryMeter } from '../history/history-meter.js';
import { EVENT_BYTES, STORED_KEY_BYTES_MAX, type StoredEvent } from '../history/history-records.js';
import { EventList } from '../history/large-revisions.js';
import { compareText } from './compare-text.js';
import {
  type KeyRecordChange,
  checkRecord,
  entryOf,
  expiresMsOf,
  hashA,
  hashB,
  isStub,
  type KvRecord,
  leaseOf,
  modRevisionOf,
  putRecord,
  sizeOf,
} from './kv-record.js';
import type { KvStateOptions } from '../kv-state-options.js';
import { generationPrefix, kvKey, type StateHead, stateKey, userKey } from '../persistence/state-records.js';
import { withLoadedValue } from '../persistence/out-of-line-values.js';
import { type Layer, WriteBack } from '../persistence/write-back.js';
import type { QuotaAccounts } from '../auth/quota-accounts.js';
import type { LoadedRange } from './delete-ranges.js';
import type { LeaseState, LeaseTable } from '../lease/lease-table.js';
import { DeleteSet } from './delete-set.js';
import { RecentHashes } from './recent-hashes.js';

const NO_LEASE = { id: 0 };
const BULK_DELETE_KEYS_MIN = 256;
/** If a transaction deletes more than this many ranges, `bulkDeleteKeysMin` is divided by this number. */
const FEW_RANGES = 8;
/** The size of the numeric fields in a revision's note. */
const NOTE_BYTES = 32;
/** The overhead of an earlier version of a key in the history, beyond its key and record. */
const VERSION_BYTES = 48;
/** The size limit for events that are pending delivery to watchers. */
const PENDING_EVENT_BYTES_MAX = 64 * 1024 * 1024;

export class KeySpace {
  readonly writeBack: WriteBack;
  readonly history = new HistoryBuffer();
  revision: Revision;
  /** The wall-clock time of `revision`, or 0 if it was created before the state was loaded. */
  revisionMs = 0;
  keyCount: number;
  /** The sum of the hashes of all current records. It is part of the hash of the whole state. */
  readonly hash: Hash64;
  /** The values of `hash` after earlier revisions. */
  readonly recentHashes: RecentHashes;
  /** Measure the size of the history, separately for the system keyspace (below `kvd/`) and for all other keys. */
  readonly meters: { readonly user: HistoryMeter; readonly system: HistoryMeter };
  /** No version with an expiry time was overwritten or deleted after this revision. */
  expiringSupersededAt: Revision;
  /** Called with the changes of each new revision, while effects are recorded (effect-recorder.ts). */
  onCommit: ((changes: readonly (KeyRecordChange | DeleteSet)[]) => void) | null = null;
  /** True while new revisions are collected in `pendingRevisions`. */
  private watched = false;
  private pendingRevisions: AppliedRevision[] = [];
  /** Size of the records in all events since the last takeRevisions(). */
  private pendingEventBytes = 0;
  private readonly generation: number;
  private readonly prefix: Buffer;

  constructor(
    private readonly store: OrderedStore,
    head: StateHead,
    readonly leases: LeaseTable,
    private readonly accounts: QuotaAccounts,
    private readonly options: KvStateOptions,
    readonly expiry: ExpiryTable,
  ) {
    this.generation = head.generation;
    this.prefix = generationPrefix(head.generation);
    this.writeBack = new WriteBack(options.cacheBytes);
    this.revision = head.revision;
    this.keyCount = head.keys;
    this.expiringSupersededAt = expiry.wasEverUsed ? head.revision : 0;
    this.hash = head.contentHash.clone();
    this.recentHashes = new RecentHashes(head.revision);
    const { user, system } = head.marks;
    this.meters = { user: new HistoryMeter(user), system: new HistoryMeter(system) };
  }

  get bulkDeleteKeysMin(): number {
    return this.options.bulkDeleteKeysMin ?? BULK_DELETE_KEYS_MIN;
  }

  /**
   * Returns the record of a key, or null if the key does not exist.
   * @throws StoreError damaged
   */
  lookup(key: string): KvRecord | null {
    const known = this.writeBack.get(key);
    return known === undefined ? this.load(key) : known;
  }

  /**
   * Returns the record that a change will supersede, or null if the key does not exist. The record may be a stub,
   * because an on-disk value need not be read in order to become an earlier version.
   * @throws StoreError damaged
   */
  recordToSupersede(key: string): KvRecord | null {
    const borrowed = this.peek(key);
    return borrowed === null ? null : Buffer.from(borrowed);
  }

  /**
   * Like `recordToSupersede()`, but without a copy. Use it only for a change that is committed before any other lookup.
   * The commit copies whatever it retains.
   */
  peek(key: string): KvRecord | null {
    const known = this.writeBack.peek(key);
    return known === undefined ? this.loadStored(key) : known;
  }

  private load(key: string): KvRecord | null {
    const stored = this.loadStored(key);
    if (stored === null || !isStub(stored)) return stored;
    const record = this.withValue(keyBytes(key), stored);
    this.writeBack.cache.set(key, record);
    return record;
  }

  /** Returns the record as stored on disk. Stubs are not cached. */
  private loadStored(key: string): KvRecord | null {
    // A queue builds keys from stored values, which a client may have overwritten with anything. A key this long cannot
    // exist, and the cache cannot hold it.
    if (key.length > STORED_KEY_BYTES_MAX) return null;
    const diskKey = kvKey(this.prefix, key);
    const bytes = this.store.get(diskKey);
    const record = bytes === undefined ? null : checkRecord(userKey(diskKey), bytes);
    if (record === null || !isStub(record)) this.writeBack.cache.set(key, record);
    return record;
  }

  /**
   * Returns the record with its value, reading the value if it is stored separately.
   * @throws StoreError damaged
   */
  withValue(key: Uint8Array, record: KvRecord): KvRecord {
    return withLoadedValue(key, record, (unprefixedKey) =>
      this.store.get(stateKey(this.generation, unprefixedKey)),
    );
  }

  /**
   * Builds the record that a put creates in the next revision. `before` is the current record. `account` is the quota
   * account to charge (quota-accounts.ts). For `account`, `lease` and `expiresMs`, 0 means none.
   */
  recordOfPut(
    key: Uint8Array,
    value: Uint8Array,
    before: KvRecord | null,
    account: number,
    lease: LeaseId = 0,
    expiresMs = 0,
  ): KvRecord {
    const { outOfLineBytes } = this.options;
    const leaseIdentity = lease === 0 ? NO_LEASE : (this.leases.get(lease) ?? { id: lease });
    return putRecord(key, value, before, {
      revision: this.revision + 1,
      lease: leaseIdentity,
      outOfLineBytes,
      account,
      expiresMs,
    });
  }

  /** Commits the changes, at most one per key, as one revision. Their records must be built for revision + 1. */
  commit(changes: readonly KeyRecordChange[], note: RevisionNote): Revision {
    this.recentHashes.add(this.hash);
    this.revision += 1;
    this.revisionMs = note.wallMs;
    const events: StoredEvent[] = [];
    for (const change of changes) events.push(this.applyChange(change));
    this.recordHistoryBytes(changes[0]?.key ?? '', bytesOfNote(note));
    this.history.active.revisions.add({ revision: this.revision, note, events });
    if (this.watched) this.queueEvents(changes, note);
    this.onCommit?.(changes);
    return this.revision;
  }

  /** Like `commit()`, for changes that include bulk deletions. */
  commitLarge(changes: readonly (KeyRecordChange | DeleteSet)[], note: RevisionNote): Revision {
    this.recentHashes.add(this.hash);
    this.revision += 1;
    this.revisionMs = note.wallMs;
    const { revision } = this;
    const events = changes.map((change) => {
      if (!(change instanceof DeleteSet)) return this.applyChange(change);
      this.applyBulkDeletion(change);
      return change;
    });
    this.history.active.revisions.addLarge(revision, note, new EventList(events));
    // The events are too many to queue. Watchers get only the affected key range, and read them from the history.
    if (this.watched)
      this.pendingRevisions.push({ revision, note, events: [], overflowRange: boundingRangeOf(changes) });
    this.onCommit?.(changes);
    return revision;
  }

  /**
   * Returns the changes that delete these keys: one per key, or a single bulk deletion if there are very many.
   * `rangeCount` is the number of ranges deleted at once, which may each be small but large in total.
   */
  deletionsOf(deleteSet: DeleteSet, rangeCount = 1): readonly (KeyRecordChange | DeleteSet)[] {
    const bulkDeleteKeysMin =
      rangeCount > FEW_RANGES ? this.bulkDeleteKeysMin / FEW_RANGES : this.bulkDeleteKeysMin;
    if (deleteSet.length >= bulkDeleteKeysMin && deleteSet.hasAllRecords) return [deleteSet];
    return this.singleChangesOf(deleteSet);
  }

  /** Returns one change for each key, however many there are. */
  singleChangesOf(deleteSet: DeleteSet): readonly KeyRecordChange[] {
    return deleteSet.keys.map((key, i) => {
      const record = deleteSet.recordAt(i);
      return { key, before: record === null ? this.recordToSupersede(key) : record, after: null };
    });
  }

  /**
   * Returns the same keys with all their records loaded. Whether records were omitted when the range was read depends
   * on what this replica had flushed, so it must not affect how the keys are deleted.
   */
  withAllRecords(deleteSet: DeleteSet): DeleteSet {
    if (deleteSet.hasAllRecords) return deleteSet;
    const complete = new DeleteSet();
    for (const { key, before } of this.singleChangesOf(deleteSet)) complete.add(key, before as KvRecord);
    return complete;
  }

  /** Records how much space a change takes in the history. */
  private recordHistoryBytes(key: string, bytes: number): void {
    this.meters[isSystemKey(key) ? 'system' : 'user'].add(this.revision, bytes);
  }

  private applyBulkDeletion(deleteSet: DeleteSet): void {
    const { keys } = deleteSet;
    const bytes = keys.reduce((sum, { length }) => sum + bytesOfChange(length, 0), deleteSet.bytes);
    this.recordHistoryBytes(keys[0] ?? '', bytes);
    this.keyCount -= deleteSet.length;
    this.hash.subtract(deleteSet.hash);
    this.history.active.addDeletion(deleteSet, this.revision);
    this.writeBack.active.delete(deleteSet);
    if (deleteSet.leasedCount === 0 && this.accounts.isEmpty && this.expiry.keys === 0) return;
    for (const [i, key] of deleteSet.keys.entries()) {
      const record = deleteSet.recordAt(i) as KvRecord;
      this.moveLease(key, leaseOf(record), 0);
      this.moveExpiry(key, expiresMsOf(record), 0);
      this.accounts.count(key, record, -1);
    }
  }

  /** Returns the changes that delete a lease's keys. `loaded` holds their on-disk records, if they were prefetched. */
  deletionsOfLease(
    lease: LeaseState,
    loaded: LoadedRange | undefined,
  ): readonly (KeyRecordChange | DeleteSet)[] {
    const keys = [...lease.keys].sort();
    if (loaded === undefined)
      return keys.map((key) => ({ key, before: this.recordToSupersede(key), after: null }));
    const layers = [...new Set([...this.writeBack.layers(), ...loaded.layers])];
    const deleteSet = new DeleteSet();
    for (const key of keys) deleteSet.add(key, this.recordIn(key, layers, loaded.deleteSet));
    return this.deletionsOf(deleteSet);
  }

  /**
   * Returns the record of an existing key, from one of the layers or from disk.
   * @throws StoreError damaged
   */
  private recordIn(key: string, layers: readonly Layer[], diskRecords: DeleteSet): KvRecord {
    const layer = layers.find((each) => each.get(key) !== undefined);
    const record = layer === undefined ? diskRecords.recordAt(diskRecords.indexOf(key)) : layer.get(key);
    if (record) return record;
    throw damaged('a key of a lease is missing');
  }

  /** Starts or stops collecting the events of new revisions for `takeRevisions()`. */
  watchRevisions(wanted: boolean): void {
    this.watched = wanted;
    if (!wanted) this.takeRevisions();
  }

  /**
   * Returns the revisions since the last call, in order. The newest are omitted if the total size exceeds the limit.
   */
  takeRevisions(): readonly AppliedRevision[] {
    const { pendingRevisions } = this;
    if (pendingRevisions.length > 0) this.pendingRevisions = [];
    this.pendingEventBytes = 0;
    return pendingRevisions;
  }

  /** Replaces each revision that `takeRevisions()` has yet to return. */
  editPendingRevisions(edit: (revision: AppliedRevision) => AppliedRevision): void {
    this.pendingRevisions = this.pendingRevisions.map(edit);
  }

  private applyChange({ key, before, after }: KeyRecordChange): StoredEvent {
    this.recordHistoryBytes(key, bytesOfChange(key.length, before === null ? null : sizeOf(before)));
    if (before === null) this.keyCount += 1;
    else {
      this.hash.subtractHalves(hashA(before), hashB(before));
      this.history.active.addVersion(key, before, this.revision);
    }
    if (after === null) this.keyCount -= 1;
    else this.hash.addHalves(hashA(after), hashB(after));
    if (!this.accounts.isEmpty) {
      this.accounts.count(key, before, -1);
      this.accounts.count(key, after, 1);
    }
    this.writeBack.set(key, after, before === null);
    this.moveLease(key, before === null ? 0 : leaseOf(before), after === null ? 0 : leaseOf(after));
    this.moveExpiry(key, expiresMsOf(before), expiresMsOf(after));
    return {
      kind: after === null ? 'delete' : 'put',
      key,
      previousRevision: before === null ? 0 : modRevisionOf(before),
    };
  }

  /** Changes the key's expiry time. 0 means none. */
  private moveExpiry(key: string, fromMs: number, toMs: number): void {
    if (fromMs !== 0) this.expiringSupersededAt = this.revision;
    this.expiry.move(key, fromMs, toMs);
  }

  /** Moves the key from one lease to another. 0 means no lease. */
  private moveLease(key: string, from: LeaseId, to: LeaseId): void {
    if (from === to) return;
    if (from !== 0) this.leases.detach(from, key);
    if (to !== 0) this.leases.attach(to, key);
  }

  /**
   * Queues a revision's events for the watchers, with all values. Beyond the size limit nothing is queued, and watchers
   * read the history page by page instead.
   */
  private queueEvents(changes: readonly KeyRecordChange[], note: RevisionNote): void {
    for (const { before, after } of changes)
      for (const record of [before, after]) if (record !== null) this.pendingEventBytes += sizeOf(record);
    if (this.pendingEventBytes > PENDING_EVENT_BYTES_MAX) return;
    const { revision } = this;
    this.pendingRevisions.push({ revision, note, events: changes.map((change) => this.eventOf(change)) });
  }

  private eventOf({ key, before, after }: KeyRecordChange): KvEvent {
    const bytes = keyBytes(key);
    const previous = before === null ? null : entryOf(bytes, this.copyWithValue(key, before));
    if (after === null) return { type: 'delete', key: bytes, modRevision: this.revision, previous };
    return { type: 'put', entry: entryOf(bytes, after), previous };
  }

  /** Returns a copy of the record with its value. Uses the cached value if the record is still in the cache. */
  private copyWithValue(key: string, record: KvRecord): KvRecord {
    if (!isStub(record)) return Buffer.from(record);
    const cached = this.writeBack.cache.get(key);
    const isSameVersion = cached && modRevisionOf(cached) === modRevisionOf(record);
    return isSameVersion ? cached : this.withValue(keyBytes(key), record);
  }
}

/** Estimates the space that a revision's note takes in the history. */
const bytesOfNote = ({ principal, reason, idempotencyKey }: RevisionNote): number =>
  NOTE_BYTES + principal.length + reason.length + idempotencyKey.length;

/** Estimates the space that a change to a key takes in the history. `oldRecordBytes` is null for a new key. */
const bytesOfChange = (keyLength: number, oldRecordBytes: number | null): number =>
  EVENT_BYTES + keyLength + (oldRecordBytes === null ? 0 : VERSION_BYTES + keyLength + oldRecordBytes);

/** Returns the smallest range that covers all changed keys. */
function boundingRangeOf(
  changes: readonly (KeyRecordChange | DeleteSet)[],
): AppliedRevision['overflowRange'] {
  const ends = changes.flatMap((change) =>
    change instanceof DeleteSet ? [change.keys[0] as string, change.keys.at(-1) as string] : [change.key],
  );
  const inOrder = ends.sort(compareText);
  return { from: keyBytes(inOrder[0] ?? ''), to: keyBytes(`${inOrder.at(-1) ?? ''}\0`) };
}
