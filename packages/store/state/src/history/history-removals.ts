/**
 * Collects the store operations that remove history records, for a page of a compaction or of an erasure's vacuum. It
 * keeps the count and hash of the history up to date, which the head must hold after the page is written.
 */
import { type Hash64, keyBytes, type Pair, type StoreOp, subtractRecordFromHash } from '@kvd/storage';
import { isStub, type KvRecord, modRevisionOf, sizeOf } from '../kv/kv-record.js';
import { type StateHead, stateKey, valueKey } from '../persistence/state-records.js';

export class HistoryRemovals {
  readonly ops: StoreOp[] = [];
  /** Deletions of separately stored values. */
  readonly valueDeletions: StoreOp[] = [];
  /** The hash and the number of the history records that remain on disk after these operations. */
  readonly hash: Hash64;
  records: number;
  protected readonly generation: number;

  constructor({ generation, retainedHistory }: StateHead) {
    this.generation = generation;
    this.hash = retainedHistory.hash.clone();
    this.records = retainedHistory.records;
  }

  /** Deletes an earlier version, given as it is on disk. `record` is the key's record in that version. */
  deleteVersion(pair: Pair, key: string, record: KvRecord): void {
    this.deleteRecord(pair);
    // A stub is a record whose large value is stored under a separate disk key, which must be deleted too.
    if (!isStub(record)) return;
    const valueDiskKey = stateKey(this.generation, valueKey(keyBytes(key), modRevisionOf(record)));
    this.valueDeletions.push({ key: valueDiskKey, value: null, freedBytes: sizeOf(record) });
  }

  protected deleteRecord([diskKey, checksummed]: Pair): void {
    subtractRecordFromHash(this.hash, checksummed);
    this.records -= 1;
    this.ops.push({ key: diskKey, value: null });
  }
}
