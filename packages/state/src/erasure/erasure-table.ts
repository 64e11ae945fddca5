/**
 * The erasure table: the permanent record of every erasure (ERASURE.md). Every read of the history consults it.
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
  erasureCodec,
  type ErasureId,
  rangesOfErasure,
  type Revision,
} from '@kvd/protocol';
import { damaged, decodeRecord, numberKey, recordHash, verifyChecksum } from '@kvd/storage';
import { Table } from '../apply/table.js';
import { type KeyStringRange, keyStringRangeOf } from '../kv/key-range.js';
import { ErasureIndex, lastNotAbove } from './erasure-index.js';

export class ErasureTable extends Table {
  /** The last erasure that all members have purged from their files. */
  completedThrough: ErasureId = 0;
  private readonly erasures: Erasure[] = [];
  private readonly index = new ErasureIndex();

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
    return this.erasures.slice(start, start + limit);
  }

  /** The id of the last erasure whose revision is at most this one, or 0. */
  lastIdAt(revision: Revision): ErasureId {
    return this.erasures[lastNotAbove(this.erasures, revision, (erasure) => erasure.revision)]?.id ?? 0;
  }

  /** The id and the revision must be higher than all earlier ones. */
  add(erasure: Erasure): void {
    const body = bodyOf(erasure);
    this.rewrite(keyOf(erasure), null, body);
    // The decoded copy does not retain the buffer of the whole batch, as the command's target would.
    this.insert(decodeAs(erasureCodec, body, 'erasure'));
  }

  /** Records the time of completion in the erasures up to and including `through` that have none. */
  complete(through: ErasureId, completedMs: number): void {
    const end = this.countThrough(through);
    for (let i = this.countThrough(this.completedThrough); i < end; i += 1) {
      const before = this.erasures[i] as Erasure;
      const after = { ...before, completedMs };
      this.rewrite(keyOf(before), bodyOf(before), bodyOf(after));
      this.erasures[i] = after;
      this.completedThrough = after.id;
    }
  }

  /** Loads one record. Records must arrive in key order. @throws StoreError damaged */
  load(unprefixedKey: Buffer, checksummed: Buffer): void {
    const { body } = verifyChecksum(unprefixedKey, checksummed);
    const erasure = decodeRecord(unprefixedKey, Buffer.from(body), erasureCodec);
    const isInOrder = erasure.id > this.lastId && erasure.revision > this.lastRevision;
    if (!isInOrder || !keyOf(erasure).equals(unprefixedKey))
      throw damaged(`the record of erasure ${erasure.id} is out of order`);
    this.hash.add(recordHash(unprefixedKey, body));
    this.insert(erasure);
  }

  private insert(erasure: Erasure): void {
    this.erasures.push(erasure);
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
const bodyOf = (erasure: Erasure): Buffer => Buffer.from(encodeAs(erasureCodec, erasure));
