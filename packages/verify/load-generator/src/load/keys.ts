/**
 * The key space of a benchmark run: key names, which keys exist, and the distribution from which operations choose
 * them.
 *
 * Keys are numbered from 0: key 42 is named `PREFIX0000000042`. The first `loaded` keys are written before the
 * measurement. Workloads with inserts add keys with higher numbers while they run.
 */
import { scatteredZipfian, Zipfian } from './zipfian.js';

/** Enough digits that names sort like numbers, even with all keys that a run inserts. */
const DIGITS = 10;

/** As in YCSB. `zipfian`: a few keys are far more popular than the rest. `latest`: the newest keys are. */
export type Distribution = 'uniform' | 'zipfian' | 'latest';

export class BenchKeys {
  /** One above the highest number that may exist. */
  end: number;
  /** All keys below this number exist. */
  count: number;
  /** Keys that were inserted out of order, while an earlier one is still missing. */
  private readonly insertedOutOfOrder = new Set<number>();

  constructor(
    readonly prefix: string,
    readonly loaded: number,
  ) {
    this.end = loaded;
    this.count = loaded;
  }

  name(number: number): string {
    return this.prefix + String(number).padStart(DIGITS, '0');
  }

  /** Returns the number for the next insert. */
  beginInsert(): number {
    return this.end++;
  }

  /**
   * Records that an insert has finished. As in YCSB, a failed insert counts too, so that it does not block later ones.
   */
  finishInsert(number: number): void {
    this.insertedOutOfOrder.add(number);
    while (this.insertedOutOfOrder.delete(this.count)) this.count++;
  }
}

/** Returns a function that chooses keys. The same random numbers give the same keys. */
export function keyChooser(distribution: Distribution, keys: BenchKeys, random: () => number): () => number {
  switch (distribution) {
    case 'uniform':
      return () => Math.floor(random() * keys.count);
    case 'zipfian':
      // Chooses among the loaded keys only. If inserted ones counted, the popular keys would change during
      // the run.
      return scatteredZipfian(random, keys.loaded);
    case 'latest': {
      const ages = new Zipfian(random, keys.count);
      return () => {
        ages.grow(keys.count);
        return keys.count - 1 - ages.next();
      };
    }
  }
}
