/**
 * A cursor over a key range of the kvd cluster, on which all iterators of the Level adapter are built. It reads in
 * pages, all at the same revision, so an iterator sees a consistent snapshot. The page size grows as it advances: an
 * iterator that is dropped after one entry costs little, and a long one needs few round trips.
 */
import type { Entry } from '@kvd/client';
import { beyond, fromBound, isEmpty, isIn, type Range } from './keyspace.js';
import type { Remote } from './remote.js';

const FIRST_PAGE_ENTRIES = 64;
const PAGE_GROWTH = 16;

export interface CursorOptions {
  readonly range: Range;
  readonly reverse: boolean;
  readonly keysOnly: boolean;
  /** The maximum number of entries, counted across all seeks. */
  readonly limit: number;
  readonly signal: AbortSignal | undefined;
}

export class Cursor {
  readonly #remote: Remote;
  readonly #revision: Promise<number>;
  readonly #options: CursorOptions;
  /** The range of the entries that were not taken yet. */
  #rest: Range;
  #remaining: number;
  #generator: AsyncGenerator<Entry, void, void> | null = null;

  /**
   * `remote` is the connection to the cluster. `revision` is the revision to read at, which may still be on its way.
   */
  constructor(remote: Remote, revision: Promise<number>, options: CursorOptions) {
    this.#remote = remote;
    this.#revision = revision;
    this.#options = options;
    this.#rest = options.range;
    this.#remaining = options.limit;
    // If `revision` rejects, take() throws the error. This avoids an unhandled rejection if take() is never called.
    revision.catch(() => undefined);
  }

  /**
   * The next entries, at most `size`. Empty at the end. After an error the position is the same as before the
   * call.
   */
  async take(size: number): Promise<Entry[]> {
    const count = Math.min(size, this.#remaining);
    const entries: Entry[] = [];
    try {
      this.#generator ??= this.#pages(await this.#revision, count);
      while (entries.length < count) {
        const step = await this.#generator.next();
        if (step.done === true) break;
        entries.push(step.value);
      }
    } catch (error) {
      this.#generator = null;
      throw error;
    }
    const last = entries.at(-1);
    if (last !== undefined) this.#rest = beyond(this.#rest, last.keyBytes, this.#options.reverse);
    this.#remaining -= entries.length;
    return entries;
  }

  /** Continues at `target`. If that is outside the range, the cursor is exhausted. */
  seek(target: Uint8Array): void {
    const { range, reverse } = this.#options;
    this.#generator = null;
    this.#rest = isIn(range, target) ? fromBound(range, target, reverse) : { from: target, to: target };
  }

  /** Yields the remaining entries as of revision `at`. The first page has room for at least `wanted` entries. */
  async *#pages(at: number, wanted: number): AsyncGenerator<Entry, void, void> {
    const { reverse, keysOnly, signal } = this.#options;
    let rest = this.#rest;
    let remaining = this.#remaining;
    for (
      let page = Math.max(FIRST_PAGE_ENTRIES, wanted);
      remaining > 0 && !isEmpty(rest);
      page *= PAGE_GROWTH
    ) {
      const limit = Math.min(page, remaining);
      let last: Entry | null = null;
      let count = 0;
      for await (const entry of this.#remote.scan({ range: rest, at, reverse, keysOnly, limit, signal })) {
        last = entry;
        count++;
        yield entry;
      }
      if (last === null || count < limit) return;
      rest = beyond(rest, last.keyBytes, reverse);
      remaining -= count;
    }
  }
}
