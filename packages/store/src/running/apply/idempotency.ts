/**
 * Results kept under Idempotency-Keys (PROTOCOL, "Exactly once"), for IDEMPOTENCY_TTL_MS of cluster time
 * after the request. The table is part of the state and lies in memory. Errors are not kept: they changed
 * nothing, so the key stays free for another try.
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
  Holdings,
  IDEMPOTENCY_KEYS_MAX,
  IDEMPOTENCY_TTL_MS,
  OWNER_BYTES_MAX,
  record,
  TXN_KEPT_RESULT_BYTES_MAX,
  uint,
  withReserve,
} from '@kvd/protocol';
import { compareText, keyBytes, keyText } from '../../bytes/bytes.js';
import { recordHash } from '../../bytes/content-hash.js';
import { decodeBody, unseal } from '../../bytes/sealed.js';
import { damaged } from '../../errors.js';
import { KIND_IDEMPOTENCY } from '../state/state-records.js';
import { largeBytesOf } from './sessions.js';
import { logicalKey, mayTake, sortMap, Table, type Taker } from './table.js';

const DIGEST_BYTES = 16;
/**
 * The largest result that is kept: one of a transaction, with its overhead. Apply measures the ids of jobs in UTF-16
 * units, and each of those takes up to three bytes here.
 */
const KEPT_RESULT_BYTES_MAX = 4 * TXN_KEPT_RESULT_BYTES_MAX;
/** Limit of all large results together. Beyond it, another large one is refused as overloaded. */
const LARGE_BYTES_MAX = 64 * 1024 * 1024;
/** Stands in place of a digest, and matches every command. */
const ANY_COMMAND = '0'.repeat(2 * DIGEST_BYTES);

interface Kept {
  readonly createdMs: ClusterMs;
  readonly digest: string;
  readonly result: CommandResult;
  readonly largeBytes: number;
}

const KEPT = record<{ createdMs: ClusterMs; digest: Uint8Array; result: Uint8Array }>('kept result', {
  createdMs: uint('creation'),
  digest: bin('digest', DIGEST_BYTES),
  result: bin('result', KEPT_RESULT_BYTES_MAX),
});

export class IdempotencyTable extends Table {
  /** By key as text, in the order of creation. They expire in the same order. */
  private readonly kept = new Map<string, Kept>();

  private largeBytes = 0;
  private readonly keysOf = new Holdings();
  private readonly largeBytesOf = new Holdings();

  get size(): number {
    return this.kept.size;
  }

  /** Is there no room even for those who hold little? */
  get isFull(): boolean {
    return this.kept.size >= withReserve(IDEMPOTENCY_KEYS_MAX);
  }

  mayKeep(taker: Taker): boolean {
    return mayTake(taker, this.keysOf.of(taker.owner), this.kept.size, IDEMPOTENCY_KEYS_MAX);
  }

  /** How many keys of the owner have a result. */
  countOf(owner: string): number {
    return this.keysOf.of(owner);
  }

  /** When the newest result was kept; 0 if there is none. To be used after loaded(). */
  get latestMs(): ClusterMs {
    return [...this.kept.values()].at(-1)?.createdMs ?? 0;
  }

  mayKeepLarge(taker: Taker): boolean {
    return mayTake(taker, this.largeBytesOf.of(taker.owner), this.largeBytes, LARGE_BYTES_MAX);
  }

  /** The result under this key; `conflict` if the command was another one; undefined for a new key. */
  find(key: Uint8Array, command: Uint8Array): CommandResult | 'conflict' | undefined {
    const kept = this.kept.get(keyText(key));
    if (kept === undefined) return undefined;
    return kept.digest === ANY_COMMAND || kept.digest === digestOf(command) ? kept.result : 'conflict';
  }

  /** The result under this key, whatever the command was. */
  resultOf(key: Uint8Array): CommandResult | undefined {
    return this.kept.get(keyText(key))?.result;
  }

  /** Keeps `result` for any command that comes under this key. */
  fence(key: Uint8Array, result: CommandResult, now: ClusterMs): void {
    this.add(key, { createdMs: now, digest: ANY_COMMAND, result, largeBytes: 0 });
  }

  keep(key: Uint8Array, command: Uint8Array, result: CommandResult, now: ClusterMs): void {
    this.add(key, { createdMs: now, digest: digestOf(command), result, largeBytes: largeBytesOf(result) });
  }

  private add(key: Uint8Array, kept: Kept): void {
    const text = keyText(key);
    const before = this.kept.get(text);
    if (before !== undefined) this.remove(text, before);
    this.kept.set(text, kept);
    this.count(text, kept, 1);
    this.rewrite(logicalKey(KIND_IDEMPOTENCY, key), null, encodeKept(kept));
  }

  expire(now: ClusterMs): void {
    for (const [key, kept] of this.kept) {
      if (now - kept.createdMs < IDEMPOTENCY_TTL_MS) return;
      this.remove(key, kept);
    }
  }

  private remove(key: string, kept: Kept): void {
    this.kept.delete(key);
    this.count(key, kept, -1);
    this.rewrite(logicalKey(KIND_IDEMPOTENCY, keyBytes(key)), encodeKept(kept), null);
  }

  private count(key: string, { largeBytes }: Kept, keys: 1 | -1): void {
    const owner = ownerIn(key);
    this.keysOf.add(owner, keys);
    this.largeBytes += keys * largeBytes;
    if (largeBytes > 0) this.largeBytesOf.add(owner, keys * largeBytes);
  }

  /** Loads one record. @throws StoreError damaged */
  load(logical: Buffer, sealed: Buffer): void {
    const { body } = unseal(logical, sealed);
    if (this.isFull) throw damaged('too many idempotency keys');
    const kept = decodeBody(logical, body, decodeKept);
    const text = keyText(logical.subarray(1));
    this.kept.set(text, kept);
    this.count(text, kept, 1);
    this.hash.add(recordHash(logical, encodeKept(kept)));
  }

  /** To be called after the last record was loaded. Sorts the results by expiry. */
  loaded(): void {
    sortMap(this.kept, ([a, x], [b, y]) => x.createdMs - y.createdMs || compareText(a, b));
  }
}

/** The owner that a token's own key begins with; empty: there is none. (ExactlyOnce, ownKey) */
function ownerIn(text: string): string {
  const end = text.indexOf('\0');
  return end > 0 && end <= OWNER_BYTES_MAX ? Buffer.from(text.slice(0, end), 'latin1').toString('utf8') : '';
}

function encodeKept({ createdMs, digest, result }: Kept): Uint8Array {
  return encodeAs(KEPT, { createdMs, digest: Buffer.from(digest, 'hex'), result: encodeResult(result) });
}

function decodeKept(bytes: Uint8Array): Kept {
  const { createdMs, digest, result: encoded } = decodeAs(KEPT, bytes, 'kept result');
  const result = decodeResult(encoded);
  return { createdMs, digest: Buffer.from(digest).toString('hex'), result, largeBytes: largeBytesOf(result) };
}

function digestOf(command: Uint8Array): string {
  return createHash('sha256')
    .update(command)
    .digest('hex')
    .slice(0, 2 * DIGEST_BYTES);
}
