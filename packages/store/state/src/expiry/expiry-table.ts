/**
 * What the state knows about the keys that have an expiry time: their number, the expiry clock, and their index
 * (EXPIRY.md). The first two are replicated in one record, the summary, which exists from the first such key on.
 */
import { encodeAs, record as recordCodec, uint } from '@kvd/store-protocol';
import { decodeRecord, recordHash, type StoreOp, verifyChecksum } from '@kvd/storage';
import { Table } from '../apply/table.js';
import { expiresMsOf, type KvRecord } from '../kv/kv-record.js';
import { KIND_EXPIRY_SUMMARY } from '../persistence/state-records.js';
import { ExpiryIndex } from './expiry-index.js';

interface Summary {
  readonly keys: number;
  readonly clockMs: number;
}

const SUMMARY_KEY = Buffer.of(KIND_EXPIRY_SUMMARY);
const SUMMARY = recordCodec<Summary>('expiry summary', { keys: uint('keys'), clockMs: uint('time') });
const NO_KEYS: Summary = { keys: 0, clockMs: 0 };

export class ExpiryTable extends Table {
  readonly index = new ExpiryIndex();
  /** The number of keys with an expiry time, including those that have expired but are not deleted yet. */
  keys = 0;
  /** The expiry clock (X2). Between slots it is 0 if there are no such keys. */
  clockMs = 0;
  private stored: Summary | null = null;

  override get dirtySize(): number {
    return super.dirtySize + this.index.dirtySize;
  }

  /** True if any key ever had an expiry time, so that the history may contain one. */
  get wasEverUsed(): boolean {
    return this.stored !== null;
  }

  /** @throws StoreError damaged */
  load(unprefixedKey: Buffer, record: Buffer): void {
    const { body } = verifyChecksum(unprefixedKey, record);
    this.stored = decodeRecord(unprefixedKey, body, SUMMARY);
    this.keys = this.stored.keys;
    this.clockMs = this.stored.clockMs;
    this.hash.add(recordHash(unprefixedKey, body));
  }

  /**
   * Rule: no batch moves the expiry clock backward while any key has an expiry time. (X2)
   * Why: a new leader's clock may be behind, and a key that one command found absent must not come back.
   */
  beginSlot(wallMs: number): void {
    if (wallMs > this.clockMs) this.clockMs = wallMs;
  }

  /**
   * Rule: the clock is set back only if it still shows `fromMs`. (X2)
   * Why safe: the leader found no key that had expired by that time, and every key that was stored since expires later.
   */
  rewind(fromMs: number, toMs: number): void {
    if (this.clockMs === fromMs) this.clockMs = toMs;
  }

  /** False if it is known without reading the disk that no stored key expires at or before this time. */
  mayHaveDue(timeMs: number): boolean {
    return this.keys > 0 && this.index.mayHaveDue(timeMs);
  }

  endSlot(): void {
    if (this.keys === 0) this.clockMs = 0;
    this.storeSummary();
  }

  /** Stores the summary as it would be if the slot ended now, if it has changed. */
  storeSummary(): void {
    const { keys, stored } = this;
    const clockMs = keys === 0 ? 0 : this.clockMs;
    const before = stored ?? NO_KEYS;
    if (keys !== before.keys || clockMs !== before.clockMs) this.store({ keys, clockMs });
  }

  /** The expiry time of a key that is stored now to expire at `timeMs`. A time in the past becomes the shortest TTL. */
  expiresMsAt(timeMs: number): number {
    return Math.max(timeMs, this.expiresMsAfter(1));
  }

  /** The expiry time of a key that is stored now with this TTL. */
  expiresMsAfter(ttlMs: number): number {
    return Math.min(this.clockMs + ttlMs, Number.MAX_SAFE_INTEGER);
  }

  /** Whether apply treats the record as absent. */
  isExpired(record: KvRecord): boolean {
    const expiresMs = expiresMsOf(record);
    return expiresMs !== 0 && expiresMs <= this.clockMs;
  }

  unlessExpired(record: KvRecord | null): KvRecord | null {
    return record !== null && this.isExpired(record) ? null : record;
  }

  /** Records that a key's expiry time has changed. 0 means none. */
  move(key: string, fromMs: number, toMs: number): void {
    if (fromMs === toMs) return;
    if (fromMs !== 0) {
      this.keys -= 1;
      this.index.remove(key, fromMs);
    }
    if (toMs === 0) return;
    this.keys += 1;
    this.index.add(key, toMs);
    // The key may be gone again when the slot ends, but it stays in the history.
    if (this.stored === null) this.store(NO_KEYS);
  }

  /** Replaces the number of keys after a salvage, which may have lost some of them, or the summary. */
  recount(keys: number): void {
    this.keys = keys;
    if (keys === 0) this.clockMs = 0;
    if (keys > 0 || this.wasEverUsed) this.store({ keys, clockMs: this.clockMs });
  }

  override takeChanges(flush: number): Iterable<StoreOp> {
    return concatenate(super.takeChanges(flush), this.index.takeChanges());
  }

  private store(summary: Summary): void {
    this.rewrite(SUMMARY_KEY, this.stored && encodeAs(SUMMARY, this.stored), encodeAs(SUMMARY, summary));
    this.stored = summary;
  }
}

function* concatenate(first: Iterable<StoreOp>, second: Iterable<StoreOp>): Generator<StoreOp> {
  yield* first;
  yield* second;
}
