/**
 * Stores the results of requests that had an Idempotency-Key, so that a retry gets the same result instead of being
 * applied again (PROTOCOL, "Exactly once"). A result is retained for IDEMPOTENCY_TTL_MS of cluster time. Errors are not
 * stored: they changed nothing, so the key stays available for another attempt.
 *
 * The keys are on disk, in the result store. Those from before capability `stored-idempotency-keys` stay in
 * memory until they expire.
 */
import { createHash } from 'node:crypto';
import { type ClusterMs, type CommandResult, supports } from '@kvd/store-protocol';
import { keyText } from '@kvd/storage';
import type { QuotaOwner } from '../auth/quota-owner.js';
import { NAMESPACES } from '../result-store/result-records.js';
import type { ResultEntry, ResultStore } from '../result-store/result-store.js';
import type { MemoryIdempotencyTable } from './memory-idempotency-table.js';
import { DIGEST_BYTES, type StoredResult } from './stored-result.js';

/** A wildcard digest that matches every command. */
const ANY_COMMAND = Buffer.alloc(DIGEST_BYTES);

/** An entry's metadata is the digest of its command, which detects reuse of the key for a different one. */
export class IdempotencyTable {
  constructor(
    private readonly results: ResultStore,
    readonly inMemory: MemoryIdempotencyTable,
  ) {}

  hasCapacity(quotaOwner: QuotaOwner): boolean {
    if (!usesDisk(quotaOwner)) return this.inMemory.hasCapacity(quotaOwner);
    return quotaOwner.isReplica || this.results.hasCapacity(quotaOwner.owner);
  }

  hasCapacityForLargeResult(quotaOwner: QuotaOwner): boolean {
    return usesDisk(quotaOwner) || this.inMemory.hasCapacityForLargeResult(quotaOwner);
  }

  /** Returns the number of the owner's keys that have a stored result. */
  countOf(owner: string): number {
    return this.results.table.usageOf(owner).idempotencyKeys + this.inMemory.countOf(owner);
  }

  /**
   * Returns the result stored under this key, `conflict` if it was stored for a different command, or undefined for a
   * new key.
   */
  find(key: Uint8Array, command: Uint8Array): StoredResult | 'conflict' | undefined {
    const entry = this.get(key);
    if (entry === undefined) return undefined;
    const matches = ANY_COMMAND.equals(entry.metadata) || digestOf(command).equals(entry.metadata);
    return matches ? entry.result : 'conflict';
  }

  /** Returns the result stored under this key, regardless of the command. */
  resultOf(key: Uint8Array): StoredResult | undefined {
    return this.get(key)?.result;
  }

  /**
   * Blocks the key: any command that uses it gets `result`, an error, instead of being applied. Called after a client
   * was told that its request was never applied, so that a delayed copy cannot take effect.
   */
  fence(key: Uint8Array, result: CommandResult, now: ClusterMs, quotaOwner: QuotaOwner): void {
    this.set(key, { metadata: ANY_COMMAND, result }, now, quotaOwner);
  }

  store(
    key: Uint8Array,
    command: Uint8Array,
    result: StoredResult,
    now: ClusterMs,
    quotaOwner: QuotaOwner,
  ): void {
    this.set(key, { metadata: digestOf(command), result }, now, quotaOwner);
  }

  private get(key: Uint8Array): ResultEntry | undefined {
    return this.inMemory.get(key) ?? this.results.get(nameOf(key));
  }

  private set(key: Uint8Array, entry: ResultEntry, now: ClusterMs, quotaOwner: QuotaOwner): void {
    if (usesDisk(quotaOwner)) this.results.set(nameOf(key), quotaOwner.owner, entry);
    else this.inMemory.set(key, entry, now);
  }
}

function usesDisk({ clusterVersion }: QuotaOwner): boolean {
  return supports(clusterVersion, 'stored-idempotency-keys');
}

function nameOf(key: Uint8Array): string {
  return NAMESPACES.idempotencyKey + keyText(key);
}

function digestOf(command: Uint8Array): Buffer {
  return createHash('sha256').update(command).digest().subarray(0, DIGEST_BYTES);
}
