/**
 * Reads a consistent view of a state's two databases (state-store.ts): first the records, then the large values that
 * are stored separately. It hides outdated values, which no record refers to but which have not been deleted yet.
 */
import type { Done } from '@kvd/replica';
import { asStoreError, countPairs, type KeyCount, keyText, type Pair, type RangeReader } from '@kvd/storage';
import { isOutdatedKey, isValueKey, valueOfOutdated } from './state-records.js';

const OUTDATED_PAGE = 1024;

export class StateReader implements RangeReader {
  /** The disk keys of outdated values, which are hidden. They are read with the records, before the values. */
  private readonly outdated = new Set<string>();
  private recordsRead = false;

  /**
   * `values` is null if there are none. `hasOldValues` means that there may be values among the records.
   * `hasOnlyKeyRecords` means that all ranges contain only visible records.
   */
  constructor(
    private readonly records: RangeReader,
    private readonly values: RangeReader | null,
    private readonly hasOldValues: boolean,
    private readonly hasOnlyKeyRecords = false,
  ) {}

  next(pairsMax: number, done: Done<readonly Pair[]>): void {
    const source = this.recordsRead ? this.values : this.records;
    if (source === null) return this.records.next(pairsMax, done);
    // Only the list of outdated values is left to read, so larger pages are cheaper.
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
      if (visible.length === 0 && pairs.length > 0) this.next(pairsMax, done);
      else done(null, visible);
    });
  }

  count(keysMax: number, done: Done<KeyCount>): void {
    if (this.hasOnlyKeyRecords) this.records.count(keysMax, done);
    else countPairs(this, keysMax, done);
  }

  getMany(keys: readonly Buffer[], done: Done<readonly (Buffer | undefined)[]>): void {
    const { values } = this;
    if (values === null) return this.records.getMany(keys, done);
    const valueKeys = keys.filter((key) => isValueKey(key));
    values.getMany(valueKeys, (error, found) => {
      if (error !== null) return done(error, []);
      const inValues = new Map(valueKeys.map((key, i) => [key, found[i]]));
      const rest = keys.filter((key) => inValues.get(key) === undefined && this.mayBeRecord(key));
      // In this case all the keys are value keys.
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

  private isVisible([key, record]: Pair): boolean {
    if (isOutdatedKey(key)) {
      this.outdated.add(keyText(valueOfOutdated(key, record)));
      return false;
    }
    return !isValueKey(key) || !this.outdated.has(keyText(key));
  }
}
