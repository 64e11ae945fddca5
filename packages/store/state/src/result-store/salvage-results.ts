/**
 * Rebuilds the result store of a damaged state from its surviving entries. They are renumbered, and the indexes and the
 * summary are derived again. Sessions are dropped, because a salvage ends them all.
 */
import { type ClusterMs, IDEMPOTENCY_TTL_MS, type Revision } from '@kvd/store-protocol';
import {
  decodeRecord,
  type KeyRange,
  keyText,
  type Pair,
  readU53,
  U53_BYTES,
  verifyChecksum,
} from '@kvd/storage';
import type { ErasureTable } from '../erasure/erasure-table.js';
import { KIND_RESULT_SUMMARY, PREFIX_BYTES, stateKey } from '../persistence/state-records.js';
import { hasErasedPayload } from './erased-payloads.js';
import {
  entriesRange,
  ENTRY,
  type EntryRecord,
  isIdempotencyKey,
  payloadKey,
  VACUUMED_PAYLOAD,
} from './result-records.js';
import { ResultTable } from './result-table.js';

interface IntactRecords {
  readonly generation: number;
  readonly erasures: ErasureTable;
  scan(range: KeyRange): AsyncIterable<Pair>;
  get(diskKey: Buffer): Buffer | undefined;
}

/** Passes each new record to `add`. Returns the lowest cluster time and revision that the new state may have. */
export async function salvageResults(
  source: IntactRecords,
  add: (unprefixedKey: Buffer, record: Buffer) => Promise<void>,
): Promise<{ readonly clusterMs: ClusterMs; readonly revision: Revision }> {
  const range = entriesRange(source.generation);
  let clusterMs = 0;
  let revision = 0;
  for await (const pair of source.scan(range)) clusterMs = Math.max(clusterMs, entryOf(pair).createdMs);

  const table = new ResultTable();
  const summaries = new Map<string, Pair>();
  for await (const pair of source.scan(range)) {
    const entry = entryOf(pair);
    // A key is used again only after it has expired, so the entries that pass have distinct names.
    if (!isIdempotencyKey(entry) || clusterMs - entry.createdMs >= IDEMPOTENCY_TTL_MS) continue;
    revision = Math.max(revision, entry.revision);
    table.append(entry, payloadOf(source, pair, entry));
    for (const { key, value } of table.takeChanges(0)) {
      if (value === null) continue;
      if (key[0] === KIND_RESULT_SUMMARY) summaries.set(keyText(key), [key, Buffer.from(value)]);
      else await add(key, value);
    }
  }
  for (const [key, record] of summaries.values()) await add(key, record);
  return { clusterMs, revision };
}

function entryOf([diskKey, record]: Pair): EntryRecord {
  const key = diskKey.subarray(PREFIX_BYTES);
  return decodeRecord(key, verifyChecksum(key, record).body, ENTRY);
}

/** A damaged LevelDB may have lost the payload, or may return it as it was before its vacuum. */
function payloadOf(source: IntactRecords, [diskKey]: Pair, entry: EntryRecord): Uint8Array {
  if (entry.valueKeys.length === 0 || hasErasedPayload(entry, source.erasures)) return VACUUMED_PAYLOAD;
  const key = payloadKey(readU53(diskKey, diskKey.length - U53_BYTES));
  const record = source.get(stateKey(source.generation, key));
  return record === undefined ? VACUUMED_PAYLOAD : verifyChecksum(key, record).body;
}
