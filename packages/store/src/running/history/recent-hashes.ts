/** The hash of all keys after each of the latest revisions, since the state was loaded. */
import type { Revision } from '@kvd/protocol';
import { Hash64 } from '../../bytes/content-hash.js';

/** How many revisions have their hash kept. Together they take half a megabyte. */
const KEPT = 2 ** 16;

export class RecentHashes {
  /** Two numbers for each revision. New ones overwrite the oldest. */
  private readonly halves = new Uint32Array(2 * KEPT);
  private first: Revision;
  private end: Revision;

  /** @param next the revision that will be added first */
  constructor(next: Revision) {
    this.first = next;
    this.end = next;
  }

  /** Adds the hash of the next revision. */
  add({ a, b }: Hash64): void {
    const place = 2 * (this.end % KEPT);
    this.halves[place] = a;
    this.halves[place + 1] = b;
    this.end += 1;
    this.first = Math.max(this.first, this.end - KEPT);
  }

  at(revision: Revision): Hash64 | undefined {
    if (revision < this.first || revision >= this.end) return undefined;
    const place = 2 * (revision % KEPT);
    return new Hash64(this.halves[place], this.halves[place + 1]);
  }
}
