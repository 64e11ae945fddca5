/**
 * Merges several range scans of a database into one sorted scan of key-value pairs (a k-way merge). The caller derives
 * a sort key from each pair, and each input must already be ordered by that sort key.
 */
import type { Done } from '@kvd/log-core';
import { type KeyCount, countPairs, type Pair, type RangeReader } from '@kvd/storage';

interface MergeInput {
  readonly reader: RangeReader;
  /** Sort key of the input's next pair. */
  sortKey: Buffer;
  /** The page of pairs that was last read from `reader`. */
  pairs: readonly Pair[];
  /** Index of the next pair. */
  position: number;
  /** True once `reader` has returned an empty page. */
  ended: boolean;
}

const NO_SORT_KEY = Buffer.alloc(0);
/** Minimum number of pairs to request from a reader, because a request costs more than a few extra pairs. */
const PAIRS_PER_READ_MIN = 16;

export class MergedReader implements RangeReader {
  private readonly inputs: readonly MergeInput[];

  /**
   * Takes at least one reader, in order of creation. Each must return its pairs in ascending order of their sort keys,
   * or in descending order with `reverse`.
   */
  constructor(
    private readonly readers: readonly RangeReader[],
    private readonly sortKeyOf: (pair: Pair) => Buffer,
    private readonly reverse: boolean,
  ) {
    this.inputs = readers.map((reader) => ({
      reader,
      sortKey: NO_SORT_KEY,
      pairs: [],
      position: 0,
      ended: false,
    }));
  }

  next(pairsMax: number, done: Done<readonly Pair[]>): void {
    const pairsPerRead = Math.max(PAIRS_PER_READ_MIN, Math.ceil(pairsMax / this.inputs.length));
    const fill = (): void => {
      const input = this.inputs.find(needsRefill);
      if (input === undefined) return done(null, this.take(pairsMax));
      input.reader.next(pairsPerRead, (error, pairs) => {
        if (error !== null) return done(error, []);
        input.pairs = pairs;
        input.ended = pairs.length === 0;
        this.moveTo(input, 0);
        fill();
      });
    };
    fill();
  }

  count(keysMax: number, done: Done<KeyCount>): void {
    countPairs(this, keysMax, done);
  }

  /** Reads records from the snapshot of the most recently created reader. */
  getMany(keys: readonly Buffer[], done: Done<readonly (Buffer | undefined)[]>): void {
    (this.readers.at(-1) as RangeReader).getMany(keys, done);
  }

  close(): void {
    for (const reader of this.readers) reader.close();
  }

  /** Takes the next pairs in order. Stops when an input's page runs out, since its next page may hold the next pair. */
  private take(pairsMax: number): readonly Pair[] {
    const taken: Pair[] = [];
    while (taken.length < pairsMax) {
      const input = this.nextInput();
      if (input === null) break;
      taken.push(input.pairs[input.position] as Pair);
      this.moveTo(input, input.position + 1);
      if (needsRefill(input)) break;
    }
    return taken;
  }

  /** The input that holds the next pair; null if all are exhausted. */
  private nextInput(): MergeInput | null {
    let first: MergeInput | null = null;
    for (const input of this.inputs)
      if (!input.ended && (first === null || this.isBefore(input, first))) first = input;
    return first;
  }

  private isBefore(a: MergeInput, b: MergeInput): boolean {
    const order = Buffer.compare(a.sortKey, b.sortKey);
    return this.reverse ? order > 0 : order < 0;
  }

  private moveTo(input: MergeInput, position: number): void {
    input.position = position;
    const pair = input.pairs[position];
    input.sortKey = pair === undefined ? NO_SORT_KEY : this.sortKeyOf(pair);
  }
}

const needsRefill = ({ ended, pairs, position }: MergeInput): boolean => !ended && position === pairs.length;
