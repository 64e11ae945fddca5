/**
 * The erasure table: the record of every erasure (ERASURE.md). Every read of the history consults it.
 *
 * Rule: a version of a key is erased if an erasure with a higher revision covers the key. (E1)
 * Persists: one record of kind KIND_ERASURE for each erasure. An empty table adds nothing to the content hash.
 *
 * Ids and revisions both ascend. The ids have gaps only in a state that was salvaged or restored.
 */
import {
  decodeAs,
  encodeAs,
  type Erasure,
  erasureRecordBytes,
  FORGET_ERASURES_MAX,
  type TokenStorageUsage,
  type ErasureId,
  rangesOfErasure,
  type Revision,
} from '@kvd/store-protocol';
import { damaged, decodeRecord, numberKey, recordHash, verifyChecksum } from '@kvd/storage';
import { Table } from '../apply/table.js';
import { type KeyStringRange, keyStringRangeOf } from '../kv/key-range.js';
import { ErasureIndex, lastNotAbove } from './erasure-index.js';
import { type ErasureRecord, erasureRecordCodec, type ForgottenErasures } from './erasure-record.js';

export class ErasureTable extends Table {
  /** The last erasure that all members have purged from their files. */
  completedThrough: ErasureId = 0;
  forgotten: ForgottenErasures | null = null;
  /** The size of all records, as erasureRecordBytes() counts it. */
  bytes = 0;
  private readonly erasures: ErasureRecord[] = [];
  /** For each record, the latest time of it and all earlier ones. Unlike the times themselves, these ascend. */
  private latestTimesMs: number[] = [];
  private readonly usageByOwner = new Map<string, TokenStorageUsage>();
  private readonly index = new ErasureIndex();

  get size(): number {
    return this.erasures.length;
  }

  get lastId(): ErasureId {
    return this.erasures.at(-1)?.id ?? 0;
  }

  /** The revision of the last erasure, or 0. */
  get lastRevision(): Revision {
    return this.erasures.at(-1)?.revision ?? 0;
  }

  /** The revision of the latest erasure that covers the key, or 0. */
  erasedAt(key: string): Revision {
    return this.erasures.length === 0 ? 0 : this.index.at(key);
  }

  /** True if the version of the key that this revision created is erased. */
  isErased(key: string, revision: Revision): boolean {
    return revision < this.erasedAt(key);
  }

  /**
   * Rule: a copy of a version may not be restored if the version is erased. A copy that another cluster made at
   *   `copiedMs` also may not if an erasure of its key came after that time. (E5)
   * Why safe: if the times are out of order, all erasures from the first later one on count as later.
   */
  isCopyErased(key: string, revision: Revision, copiedMs: number | null): boolean {
    if (this.isErased(key, revision)) return true;
    if (copiedMs === null) return false;
    const firstLater = this.erasures[lastNotAbove(this.latestTimesMs, copiedMs, (ms) => ms) + 1];
    return firstLater !== undefined && this.erasedAt(key) >= firstLater.revision;
  }

  /** Like isErased(), but also true if a forgotten erasure may have erased the version. */
  mayBeErased(key: string, revision: Revision): boolean {
    return revision < (this.forgotten?.revision ?? 0) || this.isErased(key, revision);
  }

  /** What a token's records count toward its quota: each is one key. */
  usageOf(owner: string): TokenStorageUsage {
    return this.usageByOwner.get(owner) ?? { keys: 0, bytes: 0 };
  }

  /** True if the latest erasure that covers the key named just this key, and not a prefix. */
  isErasedSingly(key: string): boolean {
    return this.erasedAt(key) > this.erasedAt(`${key}\0`);
  }

  /** The revision of the latest erasure that covers any key of the range, or 0. */
  latestIn(range: KeyStringRange): Revision {
    return this.index.latestIn(range);
  }

  /** At most `limit` erasures with ids above `after`, in ascending order. */
  list(after: ErasureId, limit: number): readonly Erasure[] {
    const start = this.countThrough(after);
    return this.erasures
      .slice(start, start + limit)
      .map(({ owner: _owner, forgotten: _forgotten, ...erasure }) => erasure);
  }

  /** The id of the last erasure whose revision is at most this one, or 0. */
  lastIdAt(revision: Revision): ErasureId {
    return this.erasures[lastNotAbove(this.erasures, revision, (erasure) => erasure.revision)]?.id ?? 0;
  }

  /** The id and the revision must be higher than all earlier ones. */
  add(erasure: ErasureRecord): void {
    const body = bodyOf(erasure);
    this.rewrite(keyOf(erasure), null, body);
    // The decoded copy does not retain the buffer of the whole batch, as the command's target would.
    this.insert(decodeAs(erasureRecordCodec, body, 'erasure'));
  }

  /** Records the time of completion in the erasures up to and including `through` that have none. */
  complete(through: ErasureId, completedMs: number): void {
    const end = this.countThrough(through);
    for (let i = this.countThrough(this.completedThrough); i < end; i += 1) {
      this.completedThrough = this.update(i, { completedMs }).id;
    }
  }

  /**
   * Removes the oldest records, through the id `through` and at most FORGET_ERASURES_MAX.
   *
   * Rule: a record is removed only if the history is compacted beyond it, and a later one is complete. (E6)
   * Why safe: no member has its values any more, and no read can ask for them. The later record preserves `lastId` and
   *   `completedThrough`.
   */
  forget(through: ErasureId, compactRevision: Revision): void {
    const lastId = Math.min(through, this.completedThrough - 1, this.lastIdAt(compactRevision - 1));
    const count = Math.min(this.countThrough(lastId), FORGET_ERASURES_MAX);
    if (count <= 0) return;
    const { revision, wallMs } = this.forgotten ?? { revision: 0, wallMs: 0 };
    this.forgotten = {
      revision: Math.max(revision, (this.erasures[count - 1] as Erasure).revision),
      wallMs: Math.max(wallMs, this.latestTimesMs[count - 1] as number),
    };
    this.removeFirst(count);
    this.update(0, { forgotten: this.forgotten });
  }

  /**
   * Inserts erasures at their own revisions, which the state has passed. Ids are raised as far as they must be to
   * ascend. Only for a state that is being restored, and that has no key which they erase.
   */
  insertEarlier(earlier: readonly Erasure[], stateRevision: Revision): void {
    const records = this.removeFirst(this.size);
    const taken = new Set(records.map(({ revision }) => revision));
    const lastComplete = records.findLast(({ completedMs }) => completedMs !== null);
    for (const erasure of earlier) {
      // Two clusters may have erased at the same revision. No client wrote at it, so the next one erases the same.
      let { revision } = erasure;
      while (taken.has(revision) && revision < stateRevision) revision += 1;
      while (taken.has(revision)) revision -= 1;
      taken.add(revision);
      // The complete erasures must remain the first ones. The new cluster's files never had these values.
      const isComplete = lastComplete !== undefined && revision < lastComplete.revision;
      const completedMs = isComplete ? (erasure.completedMs ?? lastComplete.completedMs) : null;
      records.push({ ...erasure, revision, completedMs, owner: '', forgotten: null });
    }
    for (const each of records.sort((a, b) => a.revision - b.revision))
      this.add({ ...each, id: Math.max(each.id, this.lastId + 1) });
  }

  /** Loads one record. Records must arrive in key order. @throws StoreError damaged */
  load(unprefixedKey: Buffer, checksummed: Buffer): void {
    const { body } = verifyChecksum(unprefixedKey, checksummed);
    const erasure = decodeRecord(unprefixedKey, Buffer.from(body), erasureRecordCodec);
    const isInOrder = erasure.id > this.lastId && erasure.revision > this.lastRevision;
    if (!isInOrder || !keyOf(erasure).equals(unprefixedKey))
      throw damaged(`the record of erasure ${erasure.id} is out of order`);
    this.hash.add(recordHash(unprefixedKey, body));
    this.insert(erasure);
  }

  private update(
    position: number,
    fields: Partial<Pick<ErasureRecord, 'completedMs' | 'forgotten'>>,
  ): ErasureRecord {
    const before = this.erasures[position] as ErasureRecord;
    const after = { ...before, ...fields };
    this.rewrite(keyOf(before), bodyOf(before), bodyOf(after));
    this.erasures[position] = after;
    return after;
  }

  private removeFirst(count: number): ErasureRecord[] {
    const removed = this.erasures.splice(0, count);
    for (const erasure of removed) {
      this.rewrite(keyOf(erasure), bodyOf(erasure), null);
      this.charge(erasure, -1);
    }
    this.index.removeThrough(removed.at(-1)?.revision ?? 0);
    this.latestTimesMs = [];
    for (const erasure of this.erasures) this.appendTime(erasure);
    return removed;
  }

  private appendTime({ wallMs }: Erasure): void {
    this.latestTimesMs.push(Math.max(wallMs, this.latestTimesMs.at(-1) ?? 0));
  }

  private charge(erasure: ErasureRecord, sign: 1 | -1): void {
    const { keys, bytes } = this.usageOf(erasure.owner);
    const growthBytes = sign * erasureRecordBytes(erasure);
    this.bytes += growthBytes;
    if (keys + sign === 0) this.usageByOwner.delete(erasure.owner);
    else this.usageByOwner.set(erasure.owner, { keys: keys + sign, bytes: bytes + growthBytes });
  }

  private insert(erasure: ErasureRecord): void {
    this.erasures.push(erasure);
    this.appendTime(erasure);
    this.charge(erasure, 1);
    this.forgotten ??= erasure.forgotten;
    if (erasure.completedMs !== null) this.completedThrough = erasure.id;
    for (const range of rangesOfErasure(erasure.target))
      this.index.add(keyStringRangeOf(range), erasure.revision);
  }

  /** The number of erasures with ids up to and including this one. */
  private countThrough(id: ErasureId): number {
    return lastNotAbove(this.erasures, id, (erasure) => erasure.id) + 1;
  }
}

/** The letter is KIND_ERASURE. */
const keyOf = ({ id }: Erasure): Buffer => numberKey('e', id);
const bodyOf = (erasure: ErasureRecord): Buffer => Buffer.from(encodeAs(erasureRecordCodec, erasure));
