/**
 * The write-back cache for the user's keys (ARCHITECTURE, "The state"). It holds the changes that are applied but not
 * yet on disk, and a bounded cache of records that are on disk. A record is a key's value with its metadata.
 *
 * Changes go into the active layer, which is like the memtable of an LSM tree. A flush freezes that layer, starts a new
 * one, and writes the frozen layer to disk. A read checks the active layer, the frozen layer, the cache, and then the
 * disk.
 */
import { isDeletedIn, type DeleteSet } from '../kv/delete-set.js';
import { isInRange, type KeyStringRange } from '../kv/key-range.js';
import { type KvRecord, storedPartOf } from '../kv/kv-record.js';
import { RecordCache } from './record-cache.js';
import { SortedKeys } from './sorted-keys.js';

/**
 * Sorting a layer's keys costs as much as this many full passes over them. So `changedIn()` answers this many calls
 * with a full pass before it builds the sorted index.
 */
const PASSES_MAX = 16;

/**
 * An in-memory layer of changes (a memtable): records by key string (one character per byte). Null marks a deleted key.
 */
export class Layer {
  private readonly records = new Map<string, KvRecord | null>();
  /** The sorted index of the keys. Null until a scan, or many calls of `changedIn()`, need it. */
  private order: SortedKeys | null = null;
  private passes = 0;
  /** The keys that did not exist when this layer first changed them. */
  private readonly created = new Set<string>();
  /** Bulk deletions, each a sorted list of keys. If a key is also in `records`, that entry is newer. */
  readonly deleted: DeleteSet[] = [];

  get size(): number {
    return this.deleted.reduce((size, { length }) => size + length, this.records.size);
  }

  get(key: string): KvRecord | null | undefined {
    const record = this.records.get(key);
    if (record !== undefined || this.deleted.length === 0) return record;
    return isDeletedIn(this.deleted, key) ? null : undefined;
  }

  /** `isNew` is true if the key did not exist until now. */
  set(key: string, record: KvRecord | null, isNew = false): void {
    const sizeBefore = this.records.size;
    this.records.set(key, record);
    const isFirstChange = this.records.size > sizeBefore;
    if (!isFirstChange) return;
    this.order?.add(key);
    if (isNew) this.created.add(key);
  }

  /**
   * True if no older layer, and not the disk either, has the key. If it is deleted in this layer, as the keys of a short
   * job are, it needs no tombstone. After a bulk deletion that is not known, because it may have deleted the key first.
   */
  isAbsentBelow(key: string): boolean {
    return this.deleted.length === 0 && this.created.has(key);
  }

  /** The keys in a range that were set or deleted individually, in scan order. */
  keysIn({ from, to }: KeyStringRange, reverse: boolean): Generator<string> {
    this.order ??= new SortedKeys(this.records.keys());
    return this.order.keysIn(from, to, reverse);
  }

  delete(deleteSet: DeleteSet): void {
    const { records } = this;
    // Drop the earlier changes to these keys, iterating over whichever collection is smaller.
    if (deleteSet.length < records.size) for (const key of deleteSet.keys) records.delete(key);
    else for (const key of records.keys()) if (deleteSet.indexOf(key) >= 0) records.delete(key);
    this.deleted.push(deleteSet);
  }

  /** The keys in the range that were set or deleted individually, in any order. */
  *changedIn(range: KeyStringRange): Generator<readonly [key: string, record: KvRecord | null]> {
    if (this.order === null && this.passes < PASSES_MAX) {
      this.passes += 1;
      for (const change of this.records) if (isInRange(change[0], range)) yield change;
      return;
    }
    for (const key of this.keysIn(range, false)) {
      const record = this.records.get(key);
      if (record !== undefined) yield [key, record];
    }
  }

  /** The keys that were set or deleted individually. */
  changed(): Iterable<readonly [key: string, record: KvRecord | null]> {
    return this.records;
  }

  /** The keys that were deleted in bulk and not set again. A key may appear twice. */
  *bulkDeletedKeys(): Generator<string> {
    for (const { keys } of this.deleted) for (const key of keys) if (!this.records.has(key)) yield key;
  }
}

export class WriteBack {
  active = new Layer();
  /** The layer that a flush is writing. */
  frozen: Layer | null = null;
  /** The size of all records set since the last freeze, including those superseded since. */
  activeBytes = 0;
  /**
   * Records that are on disk, and those that a flush is writing. Until the flush completes, the frozen layer takes
   * precedence.
   */
  readonly cache: RecordCache;

  constructor(cacheBytes: number) {
    this.cache = new RecordCache(cacheBytes);
  }

  get dirtyRecords(): number {
    return this.active.size + (this.frozen?.size ?? 0);
  }

  /**
   * Returns the newest record in memory, null if the key is known not to exist, or undefined if the disk has to be
   * read.
   */
  get(key: string): KvRecord | null | undefined {
    const dirty = this.dirty(key);
    return dirty === undefined ? this.cache.get(key) : dirty;
  }

  /**
   * Like `get()`, but the result is valid only until the next call to any method. If the record is on disk and its
   * value is stored separately, the result is a stub: the record without its value.
   */
  peek(key: string): KvRecord | null | undefined {
    const dirty = this.dirty(key);
    if (dirty !== undefined) return dirty;
    const cached = this.cache.peek(key);
    return cached ? storedPartOf(cached) : cached;
  }

  private dirty(key: string): KvRecord | null | undefined {
    const record = this.active.get(key);
    return record === undefined ? this.frozen?.get(key) : record;
  }

  set(key: string, record: KvRecord | null, isNew: boolean): void {
    this.active.set(key, record, isNew);
    if (record !== null) this.activeBytes += record.length;
  }

  freeze(): Layer {
    this.frozen = this.active;
    this.active = new Layer();
    this.activeBytes = 0;
    return this.frozen;
  }

  /** Called when the frozen layer is on disk. */
  releaseFrozen(): void {
    this.frozen = null;
  }

  /** Newest first. */
  layers(): Layer[] {
    return this.frozen === null ? [this.active] : [this.active, this.frozen];
  }
}
