/**
 * Writes, reads and verifies out-of-line values. A key's record (kv-record.ts) normally contains its value. A large
 * value is instead stored out of line, under its own disk key, and the record without the value is called a stub.
 *
 * The flush that first writes a record, whether as the key's current version or as history, also writes its value.
 * Compacting the history removes both. On disk, stubs and values therefore correspond one to one. All values up to the
 * revision of the last flush are on disk.
 *
 * A disk key is a prefix with the state's `generation` number, followed by the record's own key (state-records.ts).
 */
import { crc32 } from 'node:zlib';
import type { Revision } from '@kvd/store-protocol';
import {
  damaged,
  Hash64,
  keyBytes,
  mixA,
  mixB,
  formatKey,
  RANGE_PAGE_BYTES,
  type RangeReader,
  type Coroutine,
  type StoreOp,
} from '@kvd/storage';
import {
  checkOfStub,
  checkOfValueRecord,
  checkValueRecord,
  isOutOfLine,
  isStub,
  joinRecord,
  type KvRecord,
  modRevisionOf,
  sizeOf,
  valueRecordOf,
} from '../kv/kv-record.js';
import { getMany } from './read-coroutines.js';
import { stateKey, valueKey } from './state-records.js';

/**
 * True if the record's value is stored separately and no flush has written it yet. `flushed` is the latest revision on
 * disk. A stub's value is always on disk.
 */
export const hasNewValue = (record: KvRecord, flushed: Revision): boolean =>
  isOutOfLine(record) && modRevisionOf(record) > flushed;

/** Returns the operation that writes a record's value under its unprefixed key. `key` has one character per byte. */
export function valueOp(key: string, record: KvRecord): StoreOp {
  return { key: valueKey(keyBytes(key), modRevisionOf(record)), value: valueRecordOf(record) };
}

/**
 * Returns the record with its value. `read` takes an unprefixed key.
 * @throws StoreError damaged: the value does not exist
 */
export function withLoadedValue(
  key: Uint8Array,
  record: KvRecord,
  read: (unprefixedKey: Buffer) => Buffer | undefined,
): KvRecord {
  if (!isStub(record)) return record;
  const valueRecord = read(valueKey(key, modRevisionOf(record)));
  if (valueRecord === undefined) throw damaged(`the value of ${formatKey(key)} is missing`);
  return joinRecord(key, record, valueRecord);
}

/**
 * Returns the records with their values, read in pages of bounded size, each in a separate event loop turn. Does not
 * wait if all values are already present.
 * @throws StoreError damaged, or a disk error
 */
export function* loadValues(
  reader: RangeReader,
  generation: number,
  records: readonly (readonly [key: Uint8Array, record: KvRecord])[],
): Coroutine<readonly KvRecord[]> {
  const results = records.map(([, record]) => record);
  const stubs = records.flatMap(([key, stub], at) => (isStub(stub) ? [{ key, stub, at }] : []));
  while (stubs.length > 0) {
    // A page ends with the stub whose value brings it to RANGE_PAGE_BYTES.
    let bytes = 0;
    const last = stubs.findIndex(({ stub }) => (bytes += sizeOf(stub)) >= RANGE_PAGE_BYTES);
    const page = stubs.splice(0, last < 0 ? stubs.length : last + 1);
    const keys = page.map(({ key, stub }) => stateKey(generation, valueKey(key, modRevisionOf(stub))));
    const found = yield* getMany(reader, keys);
    for (const [i, { key, stub, at }] of page.entries())
      results[at] = withLoadedValue(key, stub, () => found[i]);
  }
  return results;
}

/**
 * Checks that stubs and values correspond one to one, in constant memory. A stub and its value both yield the same
 * hash, of the value's key and checksum (`checkOf…`). Stubs add that hash and values subtract it, so the sum must end
 * at zero.
 */
export class ValueBalance {
  private readonly sum = new Hash64();
  private stubs = 0;
  private values = 0;

  addRecord(key: Uint8Array, record: KvRecord): void {
    if (!isStub(record)) return;
    this.stubs += 1;
    this.sum.add(hashOfValue(valueKey(key, modRevisionOf(record)), checkOfStub(record)));
  }

  /** @throws StoreError damaged */
  addValue(unprefixedKey: Buffer, record: Buffer): void {
    checkValueRecord(unprefixedKey, record);
    this.values += 1;
    this.sum.subtract(hashOfValue(unprefixedKey, checkOfValueRecord(record)));
  }

  /** @throws StoreError damaged: stubs and values do not match */
  check(): void {
    if (this.stubs !== this.values || !this.sum.equals(new Hash64()))
      throw damaged(
        `${this.stubs} records have out-of-line values, but there are ${this.values} such values`,
      );
  }
}

function hashOfValue(unprefixedKey: Buffer, crc: number): Hash64 {
  const name = crc32(unprefixedKey);
  return new Hash64(mixA(name, crc) >>> 0, mixB(crc, name) >>> 0);
}
