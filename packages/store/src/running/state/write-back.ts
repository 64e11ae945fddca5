/**
 * The write-back cache: changes that are applied but not yet on disk, and a bounded cache of records that are
 * (ARCHITECTURE, "The state"). A read checks the active layer, the frozen layer, the cache, and then the disk.
 */
import type { Revision } from '@kvd/protocol';
import { compareText, lowerBoundIn } from '../../bytes/bytes.js';
import type { StoreOp } from '../../database/ordered-store.js';
import { isDeletedIn, type DeleteSet } from '../apply/delete-set.js';
import type { HistoryLayer, HistoryRecords } from '../history/history-buffer.js';
import { isIn, type KeyStringRange } from './key-range.js';
import { type KvRecord, storedOf } from './kv-record.js';
import { RecordCache } from './record-cache.js';
import { generationPrefix, kvKey, type StateHead, stateKey } from './state-records.js';
import { hasNewValue, valueOp } from './out-of-line-values.js';

/** Sorting a layer's keys costs as much as this many full passes over them. */
const PASSES_MAX = 16;

/** An in-memory layer of changes (a memtable): records by key string (bytes.ts). Null marks a deleted key. */
export class Layer {
  private readonly records = new Map<string, KvRecord | null>();
  /** Built lazily, after a scan or after many range lookups. */
  private order: KeyOrder | null = null;
  private passes = 0;
  /** Keys that were deleted in bulk. If a key is also in `records`, that entry is newer. */
  readonly deleted: DeleteSet[] = [];

  get size(): number {
    return this.deleted.reduce((size, { length }) => size + length, this.records.size);
  }

  get(key: string): KvRecord | null | undefined {
    const record = this.records.get(key);
    if (record !== undefined || this.deleted.length === 0) return record;
    return isDeletedIn(this.deleted, key) ? null : undefined;
  }

  set(key: string, record: KvRecord | null): void {
    if (this.order !== null && !this.records.has(key)) this.order.add(key);
    this.records.set(key, record);
  }

  /** The keys in a range that were set or deleted individually, in scan order. */
  keysIn({ from, to }: KeyStringRange, reverse: boolean): Generator<string> {
    this.order ??= new KeyOrder(this.records.keys());
    return this.order.keysIn(from, to, reverse);
  }

  delete(deleteSet: DeleteSet): void {
    const { records } = this;
    if (deleteSet.length < records.size) for (const key of deleteSet.keys) records.delete(key);
    else for (const key of records.keys()) if (deleteSet.indexOf(key) >= 0) records.delete(key);
    this.deleted.push(deleteSet);
  }

  /** The keys in the range that were set or deleted individually, in any order. */
  *changedIn(range: KeyStringRange): Generator<readonly [key: string, record: KvRecord | null]> {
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

  /** The keys that were set or deleted individually. */
  changed(): Iterable<readonly [key: string, record: KvRecord | null]> {
    return this.records;
  }

  /** The keys that were deleted in bulk and not set again. A key may appear twice. */
  *swept(): Generator<string> {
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

  get dirtyKeys(): number {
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
   * value is stored separately, the result is a stub.
   */
  lend(key: string): KvRecord | null | undefined {
    const dirty = this.dirty(key);
    if (dirty !== undefined) return dirty;
    const cached = this.cache.lend(key);
    return cached ? storedOf(cached) : cached;
  }

  private dirty(key: string): KvRecord | null | undefined {
    const record = this.active.get(key);
    return record === undefined ? this.frozen?.get(key) : record;
  }

  set(key: string, record: KvRecord | null): void {
    this.active.set(key, record);
    if (record !== null) this.activeBytes += record.length;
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

// A sorted index of a layer's keys, for scans. It holds sorted lists, each at least twice as long as the next, so a key
// is merged only a few times, no matter how many are added between two scans. It may still contain keys that the layer
// no longer has.

class KeyOrder {
  private readonly lists: string[][] = [];
  private added: string[];

  constructor(keys: Iterable<string>) {
    this.added = [...keys];
  }

  add(key: string): void {
    this.added.push(key);
  }

  /**
   * Yields the keys k with from <= k < to. An empty `to` means no upper bound. No key may be added during the
   * iteration.
   * @param reverse yield them in descending order
   */
  *keysIn(from: string, to: string, reverse: boolean): Generator<string> {
    this.sortAdded();
    const step = reverse ? -1 : 1;
    const cursors = this.lists.map((list) => {
      const first = lowerBoundIn(list, from);
      // A range may end before it begins.
      const end = to === '' ? list.length : Math.max(first, lowerBoundIn(list, to));
      return reverse ? { list, at: end - 1, end: first - 1 } : { list, at: first, end };
    });
    for (;;) {
      let next: string | undefined;
      for (const { list, at, end } of cursors) {
        const key = at === end ? undefined : list[at];
        if (key !== undefined && (next === undefined || compareText(key, next) * step < 0)) next = key;
      }
      if (next === undefined) return;
      for (const cursor of cursors)
        if (cursor.at !== cursor.end && cursor.list[cursor.at] === next) cursor.at += step;
      yield next;
    }
  }

  private sortAdded(): void {
    if (this.added.length === 0) return;
    // A key that was deleted in bulk and then put again has been added twice.
    let list = this.added.sort(compareText).filter((key, i, sorted) => key !== sorted[i - 1]);
    this.added = [];
    for (let last = this.lists.at(-1); last !== undefined && last.length < 2 * list.length; ) {
      list = merged(last, list);
      this.lists.pop();
      last = this.lists.at(-1);
    }
    this.lists.push(list);
  }
}

function merged(a: readonly string[], b: readonly string[]): string[] {
  const keys: string[] = [];
  for (let i = 0, j = 0; i < a.length || j < b.length; ) {
    const [x, y] = [a[i], b[j]];
    const key = y === undefined || (x !== undefined && x <= y) ? (x as string) : y;
    if (x === key) i += 1;
    if (y === key) j += 1;
    keys.push(key);
  }
  return keys;
}

// What a flush writes: the state at the end of a slot, as operations in pages.

/** The number of operations generated in one event loop turn, which takes a fraction of a millisecond. */
const PAGE_OPS = 256;

export interface FrozenState {
  /** Does not account for the retained history, which is known only when the flush is written. */
  readonly head: StateHead;
  readonly layer: Layer;
  readonly history: HistoryLayer;
  /** Operations on logical keys. */
  readonly tables: readonly Iterable<StoreOp>[];
}

/** Generates the operations of a flush, except for the head. `flushed` is the latest revision on disk. */
export function* operationsOf(
  { head, layer, tables }: FrozenState,
  history: HistoryRecords,
  flushed: Revision,
  writeBack: WriteBack,
): Generator<StoreOp> {
  const { generation } = head;
  const prefix = generationPrefix(generation);
  for (const [key, record] of layer.changed()) {
    writeBack.cache.set(key, record);
    yield { key: kvKey(prefix, key), value: record === null ? null : storedOf(record) };
    if (record !== null && hasNewValue(record, flushed)) yield onDisk(generation, valueOp(key, record));
  }
  for (const key of layer.swept()) {
    // Their absence is not cached, because there are so many of them.
    writeBack.cache.forget(key);
    yield { key: kvKey(prefix, key), value: null };
  }
  for (const table of tables) for (const op of table) yield onDisk(generation, op);
  for (const op of history.make()) yield onDisk(generation, op);
}

function onDisk(generation: number, { key, value }: StoreOp): StoreOp {
  return { key: stateKey(generation, key), value };
}

export function* inPages(ops: Iterable<StoreOp>): Generator<readonly StoreOp[]> {
  let page: StoreOp[] = [];
  for (const op of ops) {
    page.push(op);
    if (page.length < PAGE_OPS) continue;
    yield page;
    page = [];
  }
  if (page.length > 0) yield page;
}
