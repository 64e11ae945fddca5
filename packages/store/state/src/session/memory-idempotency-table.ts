/**
 * The idempotency keys of clusters without capability `stored-idempotency-keys`. After an upgrade, it keeps the keys
 * that it has until they expire.
 *
 * The table is part of the replicated state and is held in memory. The base class's `rewrite(key, before, after)`
 * queues a changed record for the next write to disk, and updates the hash of the table's contents.
 *
 * The limits on keys and bytes are shared among owners (auth tokens). Beyond each limit there is a small reserve for
 * owners that use little, so that one client cannot lock out the others.
 */
import {
  bin,
  type ClusterMs,
  decodeAs,
  encodeAs,
  UsageByOwner,
  IDEMPOTENCY_KEYS_MAX,
  IDEMPOTENCY_TTL_MS,
  OWNER_BYTES_MAX,
  record,
  TXN_STORED_RESULT_BYTES_MAX,
  uint,
  withReserve,
} from '@kvd/store-protocol';
import { damaged, decodeBody, keyBytes, keyText, recordHash, verifyChecksum } from '@kvd/storage';
import { compareText } from '../kv/compare-text.js';
import { KIND_IDEMPOTENCY } from '../persistence/state-records.js';
import { largeBytesOf } from './session-table.js';
import { unprefixedKeyOf, sortMap, Table } from '../apply/table.js';
import { isWithinSharedLimit, type QuotaOwner } from '../auth/quota-owner.js';
import type { KeyStringRange } from '../kv/key-range.js';
import type { ResultEntry } from '../result-store/result-store.js';
import { ResultIndex } from './result-index.js';
import {
  COUNTER_KEYS_BYTES_MAX,
  decodeStoredResult,
  DIGEST_BYTES,
  encodeStoredResult,
  redacted,
  type StoredResult,
} from './stored-result.js';

/**
 * The limit on an encoded result. The limit on a transaction's result counts job ids in UTF-16 code units, each of
 * which takes up to three bytes when encoded. The factor of four covers that and the overhead.
 */
const STORED_RESULT_BYTES_MAX = 4 * TXN_STORED_RESULT_BYTES_MAX + COUNTER_KEYS_BYTES_MAX;
/** The limit on the total size of large results. Beyond it, a further large result is rejected as overloaded. */
const LARGE_BYTES_MAX = 64 * 1024 * 1024;

interface IdempotencyEntry {
  readonly createdMs: ClusterMs;
  /** A hash of the command, which detects reuse of the key for a different one. */
  readonly digest: string;
  readonly result: StoredResult;
  /** The encoded size of the result if it is large (`largeBytesOf()`), otherwise 0. */
  readonly largeBytes: number;
}

const IDEMPOTENCY_ENTRY = record<{ createdMs: ClusterMs; digest: Uint8Array; result: Uint8Array }>(
  'kept result',
  {
    createdMs: uint('creation'),
    digest: bin('digest', DIGEST_BYTES),
    result: bin('result', STORED_RESULT_BYTES_MAX),
  },
);

export class MemoryIdempotencyTable extends Table {
  /** Indexed by key string, in creation order, which is also expiry order. */
  private readonly entries = new Map<string, IdempotencyEntry>();
  /** A result's location is its key in `entries`. */
  private readonly index = new ResultIndex<string>();

  private largeBytes = 0;
  private readonly keysByOwner = new UsageByOwner();
  private readonly largeBytesByOwner = new UsageByOwner();

  get size(): number {
    return this.entries.size;
  }

  /** True if even the reserve for owners with low usage is exhausted. */
  get isFull(): boolean {
    return this.entries.size >= withReserve(IDEMPOTENCY_KEYS_MAX);
  }

  hasCapacity(quotaOwner: QuotaOwner): boolean {
    return isWithinSharedLimit(
      quotaOwner,
      this.keysByOwner.get(quotaOwner.owner),
      this.entries.size,
      IDEMPOTENCY_KEYS_MAX,
    );
  }

  /** Returns the number of the owner's keys that have a stored result. */
  countOf(owner: string): number {
    return this.keysByOwner.get(owner);
  }

  /** When the newest result was stored, or 0 if there is none. Valid only after `finishLoading()`. */
  get latestMs(): ClusterMs {
    return [...this.entries.values()].at(-1)?.createdMs ?? 0;
  }

  hasCapacityForLargeResult(quotaOwner: QuotaOwner): boolean {
    return isWithinSharedLimit(
      quotaOwner,
      this.largeBytesByOwner.get(quotaOwner.owner),
      this.largeBytes,
      LARGE_BYTES_MAX,
    );
  }

  get(key: Uint8Array): ResultEntry | undefined {
    const entry = this.entries.get(keyText(key));
    return entry && { metadata: Buffer.from(entry.digest, 'hex'), result: entry.result };
  }

  set(key: Uint8Array, { metadata, result }: ResultEntry, now: ClusterMs): void {
    // The index needs a copy, because retries within a session can store one result under several keys.
    this.add(key, {
      createdMs: now,
      digest: Buffer.from(metadata).toString('hex'),
      result: { ...result },
      largeBytes: largeBytesOf(result),
    });
  }

  /** Replaces the results that contain a value of a key in the ranges. They expire when they would have. */
  redact(ranges: readonly KeyStringRange[]): void {
    for (const [result, key] of this.index.find(ranges)) {
      const before = this.entries.get(key) as IdempotencyEntry;
      const after = { ...before, result: redacted(result), largeBytes: 0 };
      this.index.delete(result);
      this.entries.set(key, after);
      this.updateUsage(key, before, -1);
      this.updateUsage(key, after, 1);
      this.rewrite(unprefixedKeyOf(KIND_IDEMPOTENCY, keyBytes(key)), encodeEntry(before), encodeEntry(after));
    }
  }

  private add(key: Uint8Array, entry: IdempotencyEntry): void {
    const keyString = keyText(key);
    const before = this.entries.get(keyString);
    if (before !== undefined) this.remove(keyString, before);
    this.entries.set(keyString, entry);
    this.index.add(entry.result, keyString);
    this.updateUsage(keyString, entry, 1);
    this.rewrite(unprefixedKeyOf(KIND_IDEMPOTENCY, key), null, encodeEntry(entry));
  }

  expire(now: ClusterMs): void {
    for (const [key, entry] of this.entries) {
      if (now - entry.createdMs < IDEMPOTENCY_TTL_MS) return;
      this.remove(key, entry);
    }
  }

  private remove(key: string, entry: IdempotencyEntry): void {
    this.entries.delete(key);
    this.index.delete(entry.result);
    this.updateUsage(key, entry, -1);
    this.rewrite(unprefixedKeyOf(KIND_IDEMPOTENCY, keyBytes(key)), encodeEntry(entry), null);
  }

  /** Updates the usage counters for an entry that is added (`sign` is 1) or removed (-1). */
  private updateUsage(key: string, { largeBytes }: IdempotencyEntry, sign: 1 | -1): void {
    const owner = ownerIn(key);
    this.keysByOwner.add(owner, sign);
    this.largeBytes += sign * largeBytes;
    if (largeBytes > 0) this.largeBytesByOwner.add(owner, sign * largeBytes);
  }

  /**
   * Loads one record, given its unprefixed key (state-records.ts) and its checksummed bytes.
   * @throws StoreError damaged
   */
  load(unprefixedKey: Buffer, checksummed: Buffer): void {
    const { body } = verifyChecksum(unprefixedKey, checksummed);
    if (this.isFull) throw damaged('too many idempotency keys');
    const entry = decodeBody(unprefixedKey, body, decodeEntry);
    const keyString = keyText(unprefixedKey.subarray(1));
    this.entries.set(keyString, entry);
    this.index.add(entry.result, keyString);
    this.updateUsage(keyString, entry, 1);
    this.hash.add(recordHash(unprefixedKey, encodeEntry(entry)));
  }

  /** Must be called after the last record has been loaded. Sorts the results by expiry. */
  finishLoading(): void {
    sortMap(this.entries, ([keyA, a], [keyB, b]) => a.createdMs - b.createdMs || compareText(keyA, keyB));
  }
}

/**
 * With authentication, keys are stored as `OWNER\0KEY` (`scopedKey()` in exactly-once.ts). Returns the OWNER part, or
 * an empty string if there is none.
 */
function ownerIn(keyString: string): string {
  const end = keyString.indexOf('\0');
  return end > 0 && end <= OWNER_BYTES_MAX
    ? Buffer.from(keyString.slice(0, end), 'latin1').toString('utf8')
    : '';
}

function encodeEntry({ createdMs, digest, result }: IdempotencyEntry): Uint8Array {
  return encodeAs(IDEMPOTENCY_ENTRY, {
    createdMs,
    digest: Buffer.from(digest, 'hex'),
    result: encodeStoredResult(result),
  });
}

function decodeEntry(bytes: Uint8Array): IdempotencyEntry {
  const { createdMs, digest, result: encoded } = decodeAs(IDEMPOTENCY_ENTRY, bytes, 'kept result');
  const result = decodeStoredResult(encoded);
  return { createdMs, digest: Buffer.from(digest).toString('hex'), result, largeBytes: largeBytesOf(result) };
}
