/**
 * The idempotency table: results stored under Idempotency-Keys (PROTOCOL, "Exactly once"), retained for
 * IDEMPOTENCY_TTL_MS of cluster time after the request. The table is part of the replicated state and is held in
 * memory. Errors are not stored: they changed nothing, so the key stays available for another attempt.
 */
import { createHash } from 'node:crypto';
import {
  bin,
  type ClusterMs,
  type CommandResult,
  decodeAs,
  decodeResult,
  encodeAs,
  encodeResult,
  UsageByOwner,
  IDEMPOTENCY_KEYS_MAX,
  IDEMPOTENCY_TTL_MS,
  OWNER_BYTES_MAX,
  record,
  TXN_KEPT_RESULT_BYTES_MAX,
  uint,
  withReserve,
} from '@kvd/protocol';
import { compareText, damaged, decodeBody, keyBytes, keyText, recordHash, unseal } from '@kvd/storage';
import { KIND_IDEMPOTENCY } from '../persistence/state-records.js';
import { largeBytesOf } from './session-table.js';
import { logicalKey, sortMap, Table } from '../apply/table.js';
import { isWithinSharedLimit, type QuotaOwner } from '../auth/quota-owner.js';

const DIGEST_BYTES = 16;
/**
 * The size of the largest stored result, which is a transaction result plus overhead. Apply measures job ids in UTF-16
 * code units, each of which takes up to three bytes here.
 */
const KEPT_RESULT_BYTES_MAX = 4 * TXN_KEPT_RESULT_BYTES_MAX;
/** The limit on the total size of large results. Beyond it, a further large result is rejected as overloaded. */
const LARGE_BYTES_MAX = 64 * 1024 * 1024;
/** A wildcard digest that matches every command. */
const ANY_COMMAND = '0'.repeat(2 * DIGEST_BYTES);

interface IdempotencyEntry {
  readonly createdMs: ClusterMs;
  readonly digest: string;
  readonly result: CommandResult;
  readonly largeBytes: number;
}

const IDEMPOTENCY_ENTRY = record<{ createdMs: ClusterMs; digest: Uint8Array; result: Uint8Array }>(
  'kept result',
  {
    createdMs: uint('creation'),
    digest: bin('digest', DIGEST_BYTES),
    result: bin('result', KEPT_RESULT_BYTES_MAX),
  },
);

export class IdempotencyTable extends Table {
  /** Indexed by key string, in creation order, which is also expiry order. */
  private readonly kept = new Map<string, IdempotencyEntry>();

  private largeBytes = 0;
  private readonly keysOf = new UsageByOwner();
  private readonly largeBytesOf = new UsageByOwner();

  get size(): number {
    return this.kept.size;
  }

  /** True if even the reserve for owners with low usage is exhausted. */
  get isFull(): boolean {
    return this.kept.size >= withReserve(IDEMPOTENCY_KEYS_MAX);
  }

  mayKeep(taker: QuotaOwner): boolean {
    return isWithinSharedLimit(taker, this.keysOf.of(taker.owner), this.kept.size, IDEMPOTENCY_KEYS_MAX);
  }

  /** Returns the number of the owner's keys that have a stored result. */
  countOf(owner: string): number {
    return this.keysOf.of(owner);
  }

  /** When the newest result was stored, or 0 if there is none. Valid only after `loaded()`. */
  get latestMs(): ClusterMs {
    return [...this.kept.values()].at(-1)?.createdMs ?? 0;
  }

  mayKeepLarge(taker: QuotaOwner): boolean {
    return isWithinSharedLimit(taker, this.largeBytesOf.of(taker.owner), this.largeBytes, LARGE_BYTES_MAX);
  }

  /**
   * Returns the result stored under this key, `conflict` if it was stored for a different command, or undefined for a
   * new key.
   */
  find(key: Uint8Array, command: Uint8Array): CommandResult | 'conflict' | undefined {
    const kept = this.kept.get(keyText(key));
    if (kept === undefined) return undefined;
    return kept.digest === ANY_COMMAND || kept.digest === digestOf(command) ? kept.result : 'conflict';
  }

  /** Returns the result stored under this key, regardless of the command. */
  resultOf(key: Uint8Array): CommandResult | undefined {
    return this.kept.get(keyText(key))?.result;
  }

  /** Stores `result` as the response to any command that uses this key. */
  fence(key: Uint8Array, result: CommandResult, now: ClusterMs): void {
    this.add(key, { createdMs: now, digest: ANY_COMMAND, result, largeBytes: 0 });
  }

  keep(key: Uint8Array, command: Uint8Array, result: CommandResult, now: ClusterMs): void {
    this.add(key, { createdMs: now, digest: digestOf(command), result, largeBytes: largeBytesOf(result) });
  }

  private add(key: Uint8Array, kept: IdempotencyEntry): void {
    const text = keyText(key);
    const before = this.kept.get(text);
    if (before !== undefined) this.remove(text, before);
    this.kept.set(text, kept);
    this.count(text, kept, 1);
    this.rewrite(logicalKey(KIND_IDEMPOTENCY, key), null, encodeEntry(kept));
  }

  expire(now: ClusterMs): void {
    for (const [key, kept] of this.kept) {
      if (now - kept.createdMs < IDEMPOTENCY_TTL_MS) return;
      this.remove(key, kept);
    }
  }

  private remove(key: string, kept: IdempotencyEntry): void {
    this.kept.delete(key);
    this.count(key, kept, -1);
    this.rewrite(logicalKey(KIND_IDEMPOTENCY, keyBytes(key)), encodeEntry(kept), null);
  }

  private count(key: string, { largeBytes }: IdempotencyEntry, keys: 1 | -1): void {
    const owner = ownerIn(key);
    this.keysOf.add(owner, keys);
    this.largeBytes += keys * largeBytes;
    if (largeBytes > 0) this.largeBytesOf.add(owner, keys * largeBytes);
  }

  /** Loads one record. @throws StoreError damaged */
  load(logical: Buffer, sealed: Buffer): void {
    const { body } = unseal(logical, sealed);
    if (this.isFull) throw damaged('too many idempotency keys');
    const kept = decodeBody(logical, body, decodeEntry);
    const text = keyText(logical.subarray(1));
    this.kept.set(text, kept);
    this.count(text, kept, 1);
    this.hash.add(recordHash(logical, encodeEntry(kept)));
  }

  /** Must be called after the last record has been loaded. Sorts the results by expiry. */
  loaded(): void {
    sortMap(this.kept, ([a, x], [b, y]) => x.createdMs - y.createdMs || compareText(a, b));
  }
}

/**
 * Returns the owner prefix of a token-scoped key, or an empty string if there is none. See `scopedKey()` in ExactlyOnce.
 */
function ownerIn(text: string): string {
  const end = text.indexOf('\0');
  return end > 0 && end <= OWNER_BYTES_MAX ? Buffer.from(text.slice(0, end), 'latin1').toString('utf8') : '';
}

function encodeEntry({ createdMs, digest, result }: IdempotencyEntry): Uint8Array {
  return encodeAs(IDEMPOTENCY_ENTRY, {
    createdMs,
    digest: Buffer.from(digest, 'hex'),
    result: encodeResult(result),
  });
}

function decodeEntry(bytes: Uint8Array): IdempotencyEntry {
  const { createdMs, digest, result: encoded } = decodeAs(IDEMPOTENCY_ENTRY, bytes, 'kept result');
  const result = decodeResult(encoded);
  return { createdMs, digest: Buffer.from(digest).toString('hex'), result, largeBytes: largeBytesOf(result) };
}

function digestOf(command: Uint8Array): string {
  return createHash('sha256')
    .update(command)
    .digest('hex')
    .slice(0, 2 * DIGEST_BYTES);
}
