/** Finds and empties the result store's payloads that contain an erased value (RESULT-STORE.md, "Erasure"). */
import type { Revision } from '@kvd/store-protocol';
import {
  addChecksum,
  decodeBody,
  decodeRecord,
  type KeyRange,
  keyText,
  type Pair,
  readU53,
  type StoreOp,
  U53_BYTES,
  verifyChecksum,
} from '@kvd/storage';
import type { ErasureTable } from '../erasure/erasure-table.js';
import type { KeyStringRange } from '../kv/key-range.js';
import { generationOf, PREFIX_BYTES, stateKey } from '../persistence/state-records.js';
import { decodeStoredResult, UNKNOWN_KEY, valueKeysOf } from '../session/stored-result.js';
import {
  type EntryRecord,
  erasureIndexRange,
  isPayloadKey,
  NUMBER,
  payloadKey,
  VACUUMED_PAYLOAD,
} from './result-records.js';

export function hasErasedPayload({ valueKeys, revision }: EntryRecord, erasures: ErasureTable): boolean {
  return valueKeys.some((key) => isErased(keyText(key), revision, erasures));
}

/** A sum that was stored without its key may belong to any erasure. */
function isErased(key: string, revision: Revision, erasures: ErasureTable): boolean {
  return key === UNKNOWN_KEY ? revision < erasures.lastRevision : erasures.mayBeErased(key, revision);
}

/** The disk ranges of the erasure index that the vacuum of these keys reads. */
export function erasureIndexRanges(generation: number, ranges: readonly KeyStringRange[]): KeyRange[] {
  const coversUnknownKey = ranges.some(({ from }) => from === UNKNOWN_KEY);
  const all = coversUnknownKey ? ranges : [{ from: UNKNOWN_KEY, to: `${UNKNOWN_KEY}\0` }, ...ranges];
  return all.map((range) => erasureIndexRange(generation, range));
}

/**
 * Takes a record of the erasure index as it is on disk. Returns the write that empties its payload, or null if the
 * result is newer than the erasure.
 * @throws StoreError damaged
 */
export function vacuumPayload([diskKey, record]: Pair, erasedAt: Revision): StoreOp | null {
  const indexKey = diskKey.subarray(PREFIX_BYTES);
  if (decodeRecord(indexKey, verifyChecksum(indexKey, record).body, NUMBER) >= erasedAt) return null;
  const key = payloadKey(readU53(indexKey, indexKey.length - U53_BYTES));
  return { key: stateKey(generationOf(diskKey), key), value: addChecksum(key, 0, VACUUMED_PAYLOAD) };
}

/**
 * Takes any record by its unprefixed key, and empties it if it is a payload with an erased value.
 * @throws StoreError damaged
 */
export function withoutErasedPayload(key: Buffer, record: Buffer, erasures: ErasureTable): Buffer {
  if (!isPayloadKey(key) || erasures.lastRevision === 0) return record;
  const { body } = verifyChecksum(key, record);
  if (body.length === 0) return record;
  const result = decodeBody(key, body, decodeStoredResult);
  const hasErasedValue =
    result.type === 'txn' && valueKeysOf(result).some((each) => isErased(each, result.revision, erasures));
  return hasErasedValue ? addChecksum(key, 0, VACUUMED_PAYLOAD) : record;
}
