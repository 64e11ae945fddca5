/**
 * What was applied and is not on disk yet, and a bounded cache of records that are (ARCHITECTURE, "The
 * state"). A read looks at the active layer, the frozen layer, the cache, and then at the disk.
 */
import type { Victims } from '../apply/victims.js';
import { KeyOrder } from './key-order.js';
import { isIn, type TextRange } from './key-range.js';
import { type KvRecord, storedOf } from './kv-record.js';
import { RecordCache } from './record-cache.js';

/** Putting the keys of a layer in order costs as much as looking at all of them this many times. */
const PASSES_MAX = 16;

/** Records by key as text (bytes.ts); null: the key was deleted. */
export class Layer {
  private readonly records = new Map<string, KvRecord | null>();
  /** Only once somebody has scanned, or looked at many ranges. */
  private order: KeyOrder | null = null;
  private passes = 0;
  /** Keys that were deleted together. If `records` has the key too, that is newer. */
  readonly deleted: Victims[] = [];

  get size(): number {
    return this.deleted.reduce((size, { length }) => size + length, this.records.size);
  }

  get(key: string): KvRecord | null | undefined {
    const record = this.records.get(key);
    if (record !== undefined || this.deleted.length === 0) return record;
    return this.deleted.some((victims) => victims.indexOf(key) >= 0) ? null : undefined;
  }

  set(key: string, record: KvRecord | null): void {
    if (this.order !== null && !this.records.has(key)) this.order.add(key);
    this.records.set(key, record);
  }

  /** The keys of a range that were set or deleted one by one, in the order of a scan. */
  keysIn({ from, to }: TextRange, reverse: boolean): Generator<string> {
    this.order ??= new KeyOrder(this.records.keys());
    return this.order.keysIn(from, to, reverse);
  }

  delete(victims: Victims): void {
    const { records } = this;
    if (victims.length < records.size) for (const key of victims.keys) records.delete(key);
    else for (const key of records.keys()) if (victims.indexOf(key) >= 0) records.delete(key);
    this.deleted.push(victims);
  }

  /** The keys in the range that were set or deleted one by one, in any order. */
  *changedIn(range: TextRange): Generator<readonly [key: string, record: KvRecord | null]> {
    if (this.order === null && this.passes < PASSES_MAX) {
      this.passes += 1;
      for (const change of this.records) if (isIn(change[0], range)) yield change;
      return;
    }
    for (const key of this.keysIn(range, false)) {
      const record = this.records.get(key);
      if (record !== undefined) yield [key, record];
    }
  }

  /** Keys that were set or deleted one by one. */
  changed(): Iterable<readonly [key: string, record: KvRecord | null]> {
    return this.records;
  }

  /** Keys that were deleted together and not set again. A key may come twice. */
  *swept(): Generator<string> {
    for (const { keys } of this.deleted) for (const key of keys) if (!this.records.has(key)) yield key;
  }
}

export class WriteBack {
  active = new Layer();
  /** The layer that a flush is writing. */
  frozen: Layer | null = null;
  /** Size of all records set since the last freeze, also of those superseded since. */
  activeBytes = 0;
  private readonly cache: RecordCache;

  constructor(cacheBytes: number) {
    this.cache = new RecordCache(cacheBytes);
  }

  get dirtyKeys(): number {
    return this.active.size + (this.frozen?.size ?? 0);
  }

  /** The newest record in memory; null if the key is absent; undefined if only the disk knows. */
  get(key: string): KvRecord | null | undefined {
    const dirty = this.dirty(key);
    return dirty === undefined ? this.cache.get(key) : dirty;
  }

  /**
   * The record as from get(). The result is valid only until the next call of any method. If the record is on
   * disk and its value is stored apart, the result is a stub.
   */
  lend(key: string): KvRecord | null | undefined {
    const dirty = this.dirty(key);
    if (dirty !== undefined) return dirty;
    const cached = this.cache.lend(key);
    return cached ? storedOf(cached) : cached;
  }

  /** The record in the cache, if it is there. */
  cached(key: string): KvRecord | null | undefined {
    return this.cache.get(key);
  }

  private dirty(key: string): KvRecord | null | undefined {
    const record = this.active.get(key);
    return record === undefined ? this.frozen?.get(key) : record;
  }

  set(key: string, record: KvRecord | null): void {
    this.active.set(key, record);
    if (record !== null) this.activeBytes += record.length;
  }

  delete(victims: Victims): void {
    this.active.delete(victims);
  }

  /** Adds a record that was read from disk to the cache. */
  remember(key: string, record: KvRecord | null): void {
    this.cache.set(key, record);
  }

  /** Puts a record that a flush writes into the cache. Until it is on disk, the frozen layer counts. */
  written(key: string, record: KvRecord | null): void {
    this.cache.set(key, record);
  }

  /**
   * Removes a key of a large deletion from the cache. An absent key is not kept there, because there are so many.
   */
  erased(key: string): void {
    this.cache.forget(key);
  }

  freeze(): Layer {
    this.frozen = this.active;
    this.active = new Layer();
    this.activeBytes = 0;
    return this.frozen;
  }

  /** Called when the frozen layer is on disk. */
  thaw(): void {
    this.frozen = null;
  }

  /** Newest first. */
  layers(): Layer[] {
    return this.frozen === null ? [this.active] : [this.active, this.frozen];
  }
}
