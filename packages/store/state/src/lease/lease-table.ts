/**
 * The lease table: all leases and the keys attached to them. It is part of the replicated state and depends only on the
 * log. It is held in memory, and each flush (a periodic write of the state to disk) writes what changed.
 *
 * TTLs run on cluster time, a clock in the log that only the leader advances. A lease does not expire by itself. The
 * leader proposes its expiry, and applying that command checks that it is due, so no replica's local clock decides.
 *
 * A `LeaseIdentity` is the number that identifies a lease within kvd (`id`). If an etcd client chose an id too large
 * for a JavaScript number, it also has that full id (`leaseId`, lease-name.ts).
 *
 * On disk, each lease has one record, and each attached key an empty attachment record. An `unprefixedKey` is the key
 * of a record without the prefix that all records of the state share on disk (state-records.ts). The base class `Table`
 * provides two fields:
 *
 * - `dirty`: the records that the next flush writes. Null deletes a record.
 * - `hash`: the sum of the hashes of all records, which is this table's part of the state's content hash.
 */
import {
  type ClusterMs,
  encodeAs,
  UsageByOwner,
  LEASE_PAGE_MAX,
  type LeaseId,
  LEASES_MAX,
  type LeasesPage,
  OWNER_BYTES_MAX,
  PAGE_BYTES_MAX,
  type Revision,
  str,
  uint,
} from '@kvd/store-protocol';
import {
  damaged,
  decodeRecord,
  extendedRecord,
  Hash64,
  keyBytes,
  keyText,
  numberKey,
  recordHash,
  type StoreOp,
  U53_BYTES,
  verifyChecksum,
} from '@kvd/storage';
import { type LeaseIdentity, longLeaseId, readLease, writeLease } from './lease-name.js';
import { KIND_LEASE, KIND_LEASE_ATTACHMENT } from '../persistence/state-records.js';
import { sortMap, Table } from '../apply/table.js';
import { isWithinSharedLimit, type QuotaOwner } from '../auth/quota-owner.js';

export interface LeaseState extends LeaseIdentity {
  readonly ttlMs: number;
  readonly expiresMs: ClusterMs;
  /** Identifies the auth token that the lease was granted to. Empty if there was no token. */
  readonly owner: string;
  /** The attached keys, as strings with one character per byte. */
  readonly keys: Set<string>;
  /** The sum of the hashes of its attachment records, so that `remove()` can subtract them all at once. */
  readonly keysHash: Hash64;
}

interface PageContents {
  readonly pageLeases: readonly LeaseState[];
  readonly keys: Uint8Array[];
  /** True if further leases or keys did not fit. */
  readonly more: boolean;
}

/** A record's key begins with one byte for its kind, followed by the lease's id. */
const KIND_BYTES = 1;
const LEASE_PREFIX = String.fromCharCode(KIND_LEASE);
const ATTACHMENT_PREFIX = String.fromCharCode(KIND_LEASE_ATTACHMENT);
const EMPTY = new Uint8Array(0);
/** The limit on the keys of all leases that one call of `due()` returns. */
const DUE_KEYS_MAX = 10_000;

/** The codec of a lease's record. Arguments: name, fixed fields, optional fields, their defaults, when to omit them. */
const LEASE = extendedRecord<Pick<LeaseState, 'ttlMs' | 'expiresMs'>, Pick<LeaseState, 'owner'>>(
  'lease',
  { ttlMs: uint('time to live'), expiresMs: uint('end') },
  // Absent for leases granted without a token, and in older data directories.
  { owner: str('owner', OWNER_BYTES_MAX) },
  () => ({ owner: '' }),
  ({ owner }) => owner === '',
);

export class LeaseTable extends Table {
  /** The leases by id, in ascending order while `isInOrder` is true. */
  readonly leases = new Map<LeaseId, LeaseState>();
  private readonly leasesByOwner = new UsageByOwner();
  private isInOrder = true;
  /** An upper bound on the ids in `leases`. */
  private highestId: LeaseId = 0;

  /** Revoked or expired leases, by id, whose key attachment records have yet to be deleted. */
  private ended = new Map<LeaseId, LeaseState>();
  /** No lease expires before this time. */
  private nextDueMs: ClusterMs = 0;

  get size(): number {
    return this.leases.size;
  }

  override get dirtySize(): number {
    let size = this.dirty.size;
    for (const { keys } of this.ended.values()) size += keys.size;
    return size;
  }

  /** True if the owner may have one more lease. All owners share the limit LEASES_MAX. */
  mayGrant(quotaOwner: QuotaOwner): boolean {
    return isWithinSharedLimit(
      quotaOwner,
      this.leasesByOwner.get(quotaOwner.owner),
      this.leases.size,
      LEASES_MAX,
    );
  }

  /** Returns the number of leases that the owner holds. */
  countOf(owner: string): number {
    return this.leasesByOwner.get(owner);
  }

  get(id: LeaseId): LeaseState | undefined {
    return this.leases.get(id);
  }

  /** Returns the first unused lease id at or above `id`. */
  firstUnusedId(id: LeaseId): LeaseId {
    let free = id;
    while (this.leases.has(free)) free += 1;
    return free;
  }

  /** The caller must ensure that the id is unused. */
  grant(identity: LeaseIdentity, fields: Pick<LeaseState, 'ttlMs' | 'expiresMs' | 'owner'>): void {
    this.queueEndedKeyDeletions(identity.id);
    this.leasesByOwner.add(fields.owner, 1);
    this.isInOrder &&= identity.id > this.highestId;
    this.highestId = Math.max(this.highestId, identity.id);
    this.put({ ...identity, ...fields, ...noKeys() });
  }

  /**
   * If a removed lease had this id, marks its attachment records as deleted now rather than at the flush. The flush
   * would delete them after all other writes, and so also delete the new lease's records for the same keys.
   */
  private queueEndedKeyDeletions(id: LeaseId): void {
    const ended = this.ended.get(id);
    if (ended === undefined) return;
    this.ended.delete(id);
    for (const key of ended.keys) this.dirty.set(keyText(attachmentKey(ended, key)), null);
  }

  keepAlive(lease: LeaseState, now: ClusterMs): void {
    this.deleteRecord(lease);
    this.put({ ...lease, expiresMs: now + lease.ttlMs });
  }

  /** Removes the lease and its key attachment records. */
  remove(lease: LeaseState): void {
    this.deleteRecord(lease);
    this.leases.delete(lease.id);
    this.leasesByOwner.add(lease.owner, -1);
    if (lease.keys.size === 0) return;
    this.hash.subtract(lease.keysHash);
    this.ended.set(lease.id, lease);
  }

  attach(id: LeaseId, key: string): void {
    const lease = this.leases.get(id);
    if (lease !== undefined && !lease.keys.has(key)) this.dirty.set(keyText(this.addKey(lease, key)), EMPTY);
  }

  /** Adds the key to the lease and to the hashes. Returns the unprefixed key of its attachment record. */
  private addKey(lease: LeaseState, key: string): Buffer {
    lease.keys.add(key);
    const unprefixedKey = attachmentKey(lease, key);
    const hash = recordHash(unprefixedKey, EMPTY);
    this.hash.add(hash);
    lease.keysHash.add(hash);
    return unprefixedKey;
  }

  detach(id: LeaseId, key: string): void {
    const lease = this.leases.get(id);
    if (!lease?.keys.delete(key)) return;
    const unprefixedKey = attachmentKey(lease, key);
    this.dirty.set(keyText(unprefixedKey), null);
    const hash = recordHash(unprefixedKey, EMPTY);
    this.hash.subtract(hash);
    lease.keysHash.subtract(hash);
  }

  /**
   * Returns the leases that are due to expire. Owners are served round-robin, so that one owner's lock does not wait
   * behind thousands of another's leases; each owner's leases are ordered by expiry time. Returns at most `max` leases,
   * with at most DUE_KEYS_MAX keys in total, because they all expire in one step.
   */
  due(now: ClusterMs, max: number): LeaseId[] {
    if (now < this.nextDueMs) return [];
    const due: LeaseState[] = [];
    this.nextDueMs = Number.POSITIVE_INFINITY;
    for (const lease of this.leases.values()) {
      if (lease.expiresMs <= now) due.push(lease);
      this.nextDueMs = Math.min(this.nextDueMs, lease.expiresMs);
    }
    due.sort((a, b) => a.expiresMs - b.expiresMs || a.id - b.id);
    const candidates = roundRobinByOwner(due, max);
    // Cut the list before the lease that exceeds DUE_KEYS_MAX, but always return at least one lease.
    let keyCount = 0;
    const firstExcess = candidates.findIndex((lease) => (keyCount += lease.keys.size) > DUE_KEYS_MAX);
    return candidates.slice(0, firstExcess < 0 ? max : Math.max(1, firstExcess)).map(({ id }) => id);
  }

  /** Returns one lease with its keys or, if `lease` is 0, a page of the leases after the id `after`. */
  page(lease: LeaseId, after: LeaseId, now: ClusterMs, revision: Revision): LeasesPage {
    const { pageLeases, keys, more } = lease === 0 ? this.leasesAfter(after) : this.leaseWithKeys(lease);
    const leases = pageLeases.map(({ id, leaseId, ttlMs, expiresMs }) => ({
      lease: id,
      ttlMs,
      remainingMs: Math.max(0, expiresMs - now),
      keys,
      ...(leaseId !== undefined && { leaseId }),
    }));
    return { type: 'leases', leases, more, revision };
  }

  /** Lists leases in order of id, without their keys. */
  private leasesAfter(after: LeaseId): PageContents {
    if (!this.isInOrder) this.sort();
    const pageLeases: LeaseState[] = [];
    for (const lease of this.leases.values()) {
      if (lease.id <= after) continue;
      if (pageLeases.length === LEASE_PAGE_MAX) return { pageLeases, keys: [], more: true };
      pageLeases.push(lease);
    }
    return { pageLeases, keys: [], more: false };
  }

  /** Returns one lease, if it exists, with as many of its keys as fit into a page. */
  private leaseWithKeys(id: LeaseId): PageContents {
    const lease = this.leases.get(id);
    if (lease === undefined) return { pageLeases: [], keys: [], more: false };
    const keys: Uint8Array[] = [];
    let bytes = 0;
    for (const key of [...lease.keys].sort()) {
      bytes += key.length;
      if (bytes > PAGE_BYTES_MAX) return { pageLeases: [lease], keys, more: true };
      keys.push(keyBytes(key));
    }
    return { pageLeases: [lease], keys, more: false };
  }

  /** Returns and resets the writes for the flush with this number. */
  override takeChanges(flush: number): Iterable<StoreOp> {
    const { ended } = this;
    this.ended = new Map();
    return withDeletions(super.takeChanges(flush), ended.values());
  }

  /**
   * Loads a lease. Its keys may already have been loaded.
   * @throws StoreError damaged
   */
  loadLease(unprefixedKey: Buffer, checksummed: Buffer): void {
    const { body } = verifyChecksum(unprefixedKey, checksummed);
    const { ttlMs, expiresMs, owner } = decodeRecord(unprefixedKey, body, LEASE);
    const identity = leaseIdentityIn(unprefixedKey);
    const { id } = identity;
    // Only a placeholder from `loadKey()`, whose `ttlMs` is 0, may already have this id.
    const placeholder = this.leases.get(id);
    if (placeholder !== undefined && placeholder.ttlMs !== 0) throw damaged(`lease ${id} exists twice`);
    const { keys, keysHash } = placeholder ?? noKeys();
    const lease = { ...identity, ttlMs, expiresMs, owner, keys, keysHash };
    this.leases.set(id, lease);
    this.leasesByOwner.add(owner, 1);
    this.hash.add(recordHash(unprefixedKey, encodeAs(LEASE, lease)));
  }

  /**
   * Loads an attachment record. These sort before the leases on disk, so a placeholder lease with `ttlMs: 0` collects
   * the keys until `loadLease()` replaces it.
   * @throws StoreError damaged
   */
  loadKey(unprefixedKey: Buffer, checksummed: Buffer): void {
    verifyChecksum(unprefixedKey, checksummed);
    const identity = leaseIdentityIn(unprefixedKey);
    const lease = this.leases.get(identity.id) ?? {
      ...identity,
      ttlMs: 0,
      expiresMs: 0,
      owner: '',
      ...noKeys(),
    };
    this.leases.set(identity.id, lease);
    this.addKey(lease, keyText(unprefixedKey.subarray(KIND_BYTES + U53_BYTES)));
  }

  /**
   * Must be called after the last record has been loaded.
   * @throws StoreError damaged
   */
  finishLoading(): void {
    this.sort();
    for (const { id, ttlMs } of this.leases.values())
      if (ttlMs === 0) throw damaged(`there are keys of lease ${id}, but no such lease`);
  }

  private sort(): void {
    sortMap(this.leases, ([a], [b]) => a - b);
    this.highestId = [...this.leases.keys()].at(-1) ?? 0;
    this.isInOrder = true;
  }

  /** Stores the lease and writes its record. `rewrite(key, before, after)` updates `hash` and `dirty`. */
  private put(lease: LeaseState): void {
    this.leases.set(lease.id, lease);
    this.rewrite(leaseKey(lease), null, encodeAs(LEASE, lease));
    this.nextDueMs = Math.min(this.nextDueMs, lease.expiresMs);
  }

  private deleteRecord(lease: LeaseState): void {
    this.rewrite(leaseKey(lease), encodeAs(LEASE, lease), null);
  }
}

/** Returns at most `max` of the leases: the first of each owner, then the second of each owner, and so on. */
function roundRobinByOwner(leases: readonly LeaseState[], max: number): LeaseState[] {
  // `rounds[n]` holds the nth lease of every owner.
  const rounds: LeaseState[][] = [];
  const countByOwner = new UsageByOwner();
  for (const lease of leases) {
    const round = countByOwner.get(lease.owner);
    if (round === max) continue;
    (rounds[round] ??= []).push(lease);
    countByOwner.add(lease.owner, 1);
  }
  return rounds.flat().slice(0, max);
}

const noKeys = (): Pick<LeaseState, 'keys' | 'keysHash'> => ({ keys: new Set(), keysHash: new Hash64() });

/** Appends the deletions of these leases' key attachment records. */
function* withDeletions(ops: Iterable<StoreOp>, ended: Iterable<LeaseState>): Generator<StoreOp> {
  yield* ops;
  for (const lease of ended)
    for (const key of lease.keys) yield { key: attachmentKey(lease, key), value: null };
}

const leaseKey = (lease: LeaseIdentity): Buffer => leaseRecordKey(LEASE_PREFIX, lease);

function attachmentKey(lease: LeaseIdentity, key: string): Buffer {
  return Buffer.concat([leaseRecordKey(ATTACHMENT_PREFIX, lease), keyBytes(key)]);
}

function leaseRecordKey(prefix: string, lease: LeaseIdentity): Buffer {
  // Allocates the key with a zero in place of the id, which `writeLease()` then overwrites.
  const key = numberKey(prefix, 0);
  writeLease(key, lease, prefix.length);
  return key;
}

/** Decodes the lease that a record's key refers to. */
function leaseIdentityIn(unprefixedKey: Buffer): LeaseIdentity {
  const leaseId = longLeaseId(unprefixedKey, KIND_BYTES);
  return { id: readLease(unprefixedKey, KIND_BYTES), ...(leaseId !== undefined && { leaseId }) };
}
