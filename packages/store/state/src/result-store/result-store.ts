/**
 * The result store: keeps the results of commands on disk for IDEMPOTENCY_TTL_MS, by name (RESULT-STORE.md). It holds
 * idempotency keys and idle sessions. Names are key strings, and begin with one of NAMESPACES.
 *
 * Rule: what `get()` returns depends only on the log. (S6)
 * Why safe: cluster time decides whether an entry has expired, and the erasure table whether its result is redacted.
 *   A replica vacuums only payloads that the erasure table already hides.
 *
 * Methods that read the disk throw StoreError.
 */
import { type ClusterMs, IDEMPOTENCY_TTL_MS, STORED_RESULTS_BYTES_MAX } from '@kvd/store-protocol';
import {
  damaged,
  decodeBody,
  decodeRecord,
  formatKey,
  keyBytes,
  keyText,
  verifyChecksum,
} from '@kvd/storage';
import type { ErasureTable } from '../erasure/erasure-table.js';
import {
  decodeStoredResult,
  encodeStoredResult,
  redacted,
  type StoredResult,
  valueKeysOf,
} from '../session/stored-result.js';
import { hasErasedPayload } from './erased-payloads.js';
import {
  ENTRY,
  entryKey,
  type EntryRecord,
  lookupKey,
  NUMBER,
  payloadKey,
  VACUUMED_PAYLOAD,
} from './result-records.js';
import type { ResultTable } from './result-table.js';

/** A slot deletes this many expired entries, and two more for each of its commands, so deletion outpaces creation. */
const DELETIONS_PER_SLOT = 128;

export interface ResultEntry {
  /** The caller's own data. It must not contain values of keys, because no erasure looks at it. */
  readonly metadata: Uint8Array;
  readonly result: StoredResult;
}

/** What the store needs of the state model. */
interface ResultStoreContext {
  readonly clusterMs: ClusterMs;
  readonly erasures: ErasureTable;
  readonly readFromDisk: (unprefixedKey: Buffer) => Buffer | undefined;
}

export class ResultStore {
  /** True if the last slot may have left expired entries for later slots to delete. */
  hasBacklog = false;
  /** No entry is older than this. It saves most slots a read. */
  private oldestMs: ClusterMs = 0;

  constructor(
    readonly table: ResultTable,
    private readonly model: ResultStoreContext,
    private readonly ownerBytesMax = STORED_RESULTS_BYTES_MAX,
  ) {}

  /** Each owner has a limit of its own, so none can crowd out another. */
  hasCapacity(owner: string): boolean {
    return this.table.usageOf(owner).bytes < this.ownerBytesMax;
  }

  get(name: string): ResultEntry | undefined {
    const number = this.numberOf(name);
    if (number === undefined) return undefined;
    const entry = this.entryAt(number);
    if (this.isExpired(entry.createdMs)) return undefined;
    const hasPayload = entry.valueKeys.length > 0 && !hasErasedPayload(entry, this.model.erasures);
    const payload = hasPayload ? this.readExisting(payloadKey(number)) : VACUUMED_PAYLOAD;
    // A salvage replaces a lost payload with an empty one.
    const encoded = payload.length > 0 ? payload : entry.result;
    return { metadata: entry.metadata, result: decodeBody(entryKey(number), encoded, decodeStoredResult) };
  }

  set(name: string, owner: string, { metadata, result }: ResultEntry): void {
    this.delete(name);
    const valueKeys = [...new Set(valueKeysOf(result))].map(keyBytes);
    const hasValues = result.type === 'txn' && valueKeys.length > 0;
    const payload = hasValues ? encodeStoredResult(result) : VACUUMED_PAYLOAD;
    const entry = {
      name: keyBytes(name),
      owner,
      createdMs: this.model.clusterMs,
      metadata,
      result: encodeStoredResult(hasValues ? redacted(result) : result),
      valueKeys,
      revision: hasValues ? result.revision : 0,
      payloadBytes: payload.length,
    };
    this.table.append(entry, payload);
  }

  /** The entry's space is freed when it expires. */
  delete(name: string): void {
    const number = this.numberOf(name);
    if (number !== undefined) this.table.unlink(name, number);
  }

  /** Deletes some of the expired entries, at the start of a slot with this many commands. */
  deleteExpired(commands: number): void {
    const { table } = this;
    const end = table.first + DELETIONS_PER_SLOT + 2 * commands;
    while (table.first < Math.min(end, table.next) && this.isExpired(this.oldestMs)) {
      const entry = this.entryAt(table.first);
      this.oldestMs = entry.createdMs;
      if (!this.isExpired(entry.createdMs)) break;
      const name = keyText(entry.name);
      // The name may have been used again since.
      if (this.numberOf(name) === table.first) table.unlink(name, table.first);
      table.removeFirst(entry);
    }
    this.hasBacklog = table.first === end;
  }

  private isExpired(createdMs: ClusterMs): boolean {
    return this.model.clusterMs - createdMs >= IDEMPOTENCY_TTL_MS;
  }

  private numberOf(name: string): number | undefined {
    if (this.table.first === this.table.next) return undefined;
    const key = lookupKey(name);
    const body = this.read(key);
    return body === null ? undefined : decodeRecord(key, body, NUMBER);
  }

  private entryAt(number: number): EntryRecord {
    const key = entryKey(number);
    return decodeRecord(key, this.readExisting(key), ENTRY);
  }

  private readExisting(key: Buffer): Uint8Array {
    const body = this.read(key);
    if (body === null) throw damaged(`the stored result ${formatKey(key)} is missing`);
    return body;
  }

  private read(key: Buffer): Uint8Array | null {
    const unflushed = this.table.unflushed(key);
    if (unflushed !== undefined) return unflushed;
    const record = this.model.readFromDisk(key);
    return record === undefined ? null : verifyChecksum(key, record).body;
  }
}
