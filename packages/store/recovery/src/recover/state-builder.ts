/**
 * Writes a new state (a replica's database of keys) from the records that a disaster recovery has salvaged from a
 * damaged one (salvage-state.ts), and computes its hashes. The head is the state's metadata record. A disk key starts
 * with a generation prefix, which identifies one copy of the state (state-records.ts).
 */
import { closeStore, type Hash64, type OrderedStore, type StoreOp, writeAll } from '@kvd/storage';
import { makeDirectory, openStateStore } from '@kvd/data-directory';
import {
  expiryIndexRecordOf,
  flushKey,
  initialStateOps,
  freshState,
  encodeFlushRecord,
  encodeStateHeadRecord,
  STATE_HEAD_KEY,
  type StateHead,
  stateKey,
  StateRecords,
} from '@kvd/state';

const PAGE_RECORDS = 1024;
const PAGE_BYTES = 1024 * 1024;

/**
 * Creates a state in `directory`, laid out as in a data directory. `fill` adds the records and returns the head; the
 * content hash and the number of keys are filled in here. Returns the head as written.
 * @throws StoreError
 */
export async function writeState(
  directory: string,
  fill: (state: StateBuilder) => Promise<StateHead>,
): Promise<StateHead> {
  makeDirectory(directory);
  const store = await openStateStore(directory, { createIfMissing: true, mayCreate: true });
  try {
    await writeAll(store, initialStateOps());
    const state = new StateBuilder(store);
    return await state.finish(await fill(state));
  } finally {
    await closeStore(store);
  }
}

export class StateBuilder {
  private readonly records = new StateRecords();
  private readonly generation = freshState().head.generation;
  private ops: StoreOp[] = [];
  private bytes = 0;
  private written = 0;

  constructor(private readonly store: OrderedStore) {}

  /** Hash of the records added so far. */
  contentHash(): Hash64 {
    return this.records.contentHash();
  }

  /**
   * Adds a record by its unprefixed key. Its value must be inside the record, not stored separately.
   * @throws StoreError
   */
  async add(unprefixedKey: Buffer, record: Buffer): Promise<void> {
    this.records.add(unprefixedKey, record);
    this.ops.push({ key: stateKey(this.generation, unprefixedKey), value: record });
    const indexed = expiryIndexRecordOf(unprefixedKey, record);
    if (indexed !== null) this.ops.push({ key: stateKey(this.generation, indexed[0]), value: indexed[1] });
    this.bytes += record.length;
    if (this.ops.length >= PAGE_RECORDS || this.bytes >= PAGE_BYTES) await this.write();
  }

  /** Writes the head last, because a state without a head is not valid. */
  async finish(head: StateHead): Promise<StateHead> {
    const { records, generation } = this;
    records.finish();
    const complete = { ...head, generation, contentHash: this.contentHash(), keys: records.keys };
    // A replica numbers its flushes (writes of the state), and stores a marker for each. Record all this as one flush.
    const flush = freshState().flush + 1;
    this.ops.push(
      { key: STATE_HEAD_KEY, value: encodeStateHeadRecord(flush, complete) },
      {
        key: flushKey(flush),
        value: encodeFlushRecord(flush, head.appliedThrough, this.written + this.ops.length),
      },
    );
    await this.write();
    return complete;
  }

  private async write(): Promise<void> {
    const { ops } = this;
    this.ops = [];
    this.bytes = 0;
    this.written += ops.length;
    await writeAll(this.store, ops);
  }
}
