/**
 * Generates the writes of a flush. A flush first freezes the changes up to the end of a slot, as an LSM tree freezes
 * its memtable, and then turns them into store operations in pages, while later slots are being applied.
 */
import type { Revision } from '@kvd/protocol';
import type { StoreOp } from '@kvd/storage';
import type { HistoryLayer, HistoryRecords } from '../history/history-buffer.js';
import { storedPartOf } from '../kv/kv-record.js';
import { generationPrefix, kvKey, type StateHead, stateKey } from './state-records.js';
import { hasNewValue, valueOp } from './out-of-line-values.js';
import type { Layer, WriteBack } from './write-back.js';

/** The number of operations generated in one event loop turn, which takes a fraction of a millisecond. */
const PAGE_OPS = 256;

export interface FrozenState {
  /**
   * The state's metadata record. Does not account for the retained history, which is known only when the flush is
   * written.
   */
  readonly head: StateHead;
  readonly layer: Layer;
  readonly history: HistoryLayer;
  /** The changes of each table, on logical keys: disk keys without the generation prefix (state-records.ts). */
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
    yield { key: kvKey(prefix, key), value: record === null ? null : storedPartOf(record) };
    if (record !== null && hasNewValue(record, flushed)) yield onDisk(generation, valueOp(key, record));
  }
  for (const key of layer.bulkDeletedKeys()) {
    // Their absence is not cached, because there are so many of them.
    writeBack.cache.evict(key);
    yield { key: kvKey(prefix, key), value: null };
  }
  for (const table of tables) for (const op of table) yield onDisk(generation, op);
  for (const op of history.generate()) yield onDisk(generation, op);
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
