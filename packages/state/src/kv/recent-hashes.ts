/**
 * A ring buffer of the hash of all keys after each recent revision, going back no further than the loading of the
 * state.
 */
import type { Revision } from '@kvd/protocol';
import { Hash64 } from '@kvd/storage';

/** The number of revisions whose hash is retained. They take half a megabyte in total. */
const RETAINED_HASHES = 2 ** 16;

export class RecentHashes {
  /** Two numbers per revision. New entries overwrite the oldest. */
  private readonly halves = new Uint32Array(2 * RETAINED_HASHES);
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
