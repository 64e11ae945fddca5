/**
 * The range reader of `StateStore` (state-store.ts), which keeps a state in two LevelDB databases: one for records, and
 * one for large values. The reader returns first the records and then the values, as one consistent view.
 *
 * A value that no record refers to any more is not deleted at once. Instead, a marker in the records database declares
 * it outdated. The reader collects these markers, which come after the other records, and hides both the markers and
 * the outdated values.
 */
import type { Done } from '@kvd/log-core';
import { asStoreError, countPairs, type KeyCount, keyText, type Pair, type RangeReader } from '@kvd/storage';
import { isOutdatedKey, isValueKey, outdatedValueKeyOf } from './state-records.js';

const OUTDATED_PAGE = 1024;

export class StateReader implements RangeReader {
  /** The disk keys of outdated values, which are hidden. They are read with the records, before the values. */
  private readonly outdated = new Set<string>();
  private recordsRead = false;

  /**
   * @param values null if the values database is empty
   * @param hasOldValues the records database may contain values too, as in data directories of older releases
   * @param hasOnlyKeyRecords the ranges contain only records of the user's keys, so nothing has to be hidden
   */
  constructor(
    private readonly records: RangeReader,
    private readonly values: RangeReader | null,
    private readonly hasOldValues: boolean,
    private readonly hasOnlyKeyRecords = false,
  ) {}

  next(pairsMax: number, done: Done<readonly Pair[]>): void {
    const source = this.recordsRead ? this.values : this.records;
    // The records are exhausted and there are no values, so this reports the end.
    if (source === null) return this.records.next(pairsMax, done);
    // After the first marker only markers are left among the records. The caller sees none, so its limit is ignored.
    const pageMax = source === this.records && this.outdated.size > 0 ? OUTDATED_PAGE : pairsMax;
    source.next(pageMax, (error, pairs) => {
      if (error !== null) return done(error, []);
      if (pairs.length === 0 && source === this.records && this.values !== null) {
        this.recordsRead = true;
        return this.next(pairsMax, done);
      }
      let visible: readonly Pair[];
      try {
        visible = pairs.filter((pair) => this.isVisible(pair));
      } catch (thrown) {
        return done(asStoreError(thrown), []);
      }
      // An empty page would signal the end, so read on if everything was hidden.
      if (visible.length === 0 && pairs.length > 0) this.next(pairsMax, done);
      else done(null, visible);
    });
  }

  count(keysMax: number, done: Done<KeyCount>): void {
    if (this.hasOnlyKeyRecords) this.records.count(keysMax, done);
    else countPairs(this, keysMax, done);
  }

  /** Looks up value keys in the values database first, and everything not found there in the records database. */
  getMany(keys: readonly Buffer[], done: Done<readonly (Buffer | undefined)[]>): void {
    const { values } = this;
    if (values === null) return this.records.getMany(keys, done);
    const valueKeys = keys.filter((key) => isValueKey(key));
    values.getMany(valueKeys, (error, found) => {
      if (error !== null) return done(error, []);
      const inValues = new Map(valueKeys.map((key, i) => [key, found[i]]));
      const rest = keys.filter((key) => inValues.get(key) === undefined && this.mayBeRecord(key));
      // No key is left, so all were value keys and `found` is already in the order of `keys`.
      if (rest.length === 0) return done(null, found);
      this.records.getMany(rest, (failure, others) => {
        const inRecords = new Map(rest.map((key, i) => [key, others[i]]));
        done(failure, failure === null ? keys.map((key) => inValues.get(key) ?? inRecords.get(key)) : []);
      });
    });
  }

  close(): void {
    this.records.close();
    this.values?.close();
  }

  private mayBeRecord(key: Buffer): boolean {
    return this.hasOldValues || !isValueKey(key);
  }

  /** Returns false for markers and outdated values. Also remembers each marker that it sees. */
  private isVisible([key, record]: Pair): boolean {
    if (isOutdatedKey(key)) {
      this.outdated.add(keyText(outdatedValueKeyOf(key, record)));
      return false;
    }
    return !isValueKey(key) || !this.outdated.has(keyText(key));
  }
}
