/**
 * A ring buffer that holds, for each recent revision, the hash of all keys at that revision. keys-hash.ts uses it to
 * avoid scanning the keys. It is kept only in memory, and starts empty when the state is loaded.
 */
import type { Revision } from '@kvd/store-protocol';
import { Hash64 } from '@kvd/storage';

/** The number of revisions whose hash is retained. They take half a megabyte in total. */
const RETAINED_HASHES = 2 ** 16;

export class RecentHashes {
  /** The two 32-bit halves of each hash. New entries overwrite the oldest. */
  private readonly halves = new Uint32Array(2 * RETAINED_HASHES);
  /** The buffer holds the revisions from `first` up to but excluding `end`. */
  private first: Revision;
  private end: Revision;

  /** @param next the revision that will be added first */
  constructor(next: Revision) {
    this.first = next;
    this.end = next;
  }

  /** Adds the hash of the next revision. */
  add({ a, b }: Hash64): void {
    const offset = 2 * (this.end % RETAINED_HASHES);
    this.halves[offset] = a;
    this.halves[offset + 1] = b;
    this.end += 1;
    this.first = Math.max(this.first, this.end - RETAINED_HASHES);
  }

  at(revision: Revision): Hash64 | undefined {
    if (revision < this.first || revision >= this.end) return undefined;
    const offset = 2 * (revision % RETAINED_HASHES);
    return new Hash64(this.halves[offset], this.halves[offset + 1]);
  }
}
