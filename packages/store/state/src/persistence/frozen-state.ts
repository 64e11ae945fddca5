/**
 * Generates the writes of a flush. A flush first freezes the changes up to the end of a slot, as an LSM tree freezes
 * its memtable, and then turns them into store operations in pages, while later slots are being applied.
 *
 * The caller writes the pages to LevelDB as one batch. The state has four parts: the user's keys (`layer`), their
 * earlier versions (`history`), the tables of sessions, leases and the like (`tables`), and a metadata record (`head`).
 * Disk keys begin with a generation number, which changes when a snapshot replaces the state.
 */
import type { Revision } from '@kvd/store-protocol';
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
   * The state's metadata record. Its `retainedHistory` field is not up to date: how much history the disk holds is
   * known only when the flush is written.
   */
  readonly head: StateHead;
  /** The keys that were changed since the previous flush. */
  readonly layer: Layer;
  readonly history: HistoryLayer;
  /** The changes of each table, on keys without the generation prefix (state-records.ts). */
  readonly tables: readonly Iterable<StoreOp>[];
}

/**
 * Generates the operations of a flush, except for the head, and updates the record cache to match. `flushed` is the
 * latest revision on disk.
 */
export function* operationsOf(
  { head, layer, tables }: FrozenState,
  history: HistoryRecords,
  flushed: Revision,
  writeBack: WriteBack,
): Generator<StoreOp> {
  const { generation } = head;
  const prefix = generationPrefix(generation);
  for (const [key, record] of layer.changed()) {
    if (record === null && layer.isAbsentBelow(key)) continue;
    writeBack.cache.set(key, record);
    // A large value is left out of its record and written under a separate key (out-of-line-values.ts).
    yield { key: kvKey(prefix, key), value: record === null ? null : storedPartOf(record) };
    if (record !== null && hasNewValue(record, flushed)) yield onDisk(generation, valueOp(key, record));
  }
  for (const key of layer.bulkDeletedKeys()) {
    // A bulk deletion removes very many keys, so they are evicted rather than cached as absent.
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
