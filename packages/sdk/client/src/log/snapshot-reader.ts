/** Reads a copy of a log's state. Any replica can begin it, but only that one can continue, because each has its own snapshot. */
import type { Page, PageReader } from './page-reader.js';

/** A copy of the state, as a log client's `snapshot()` returns it. */
export interface LogSnapshot {
  /** The position of the state in the log, as `log.read()` gives it. */
  readonly index: number;
  /** The version whose shape the state has. */
  readonly version: number;
  /**
   * The bytes of the machine's `snapshot()`, for `restore()` or `readRecords()`. They can be read once. The iteration fails with
   * KVD_UNAVAILABLE if the replica fails or the reader pauses for 30 s, and with KVD_OVERLOADED if the replica is short of
   * memory. Then discard the copy, and call `snapshot()` again.
   */
  readonly chunks: AsyncIterable<Uint8Array>;
}

/** @throws KvdError */
export async function readSnapshot(reader: PageReader<'read-snapshot'>): Promise<LogSnapshot> {
  try {
    for (;;) {
      const page = await reader.nextPage(0);
      const [first] = page.chunks;
      if (first !== undefined)
        return { index: first.index, version: first.version, chunks: chunksOf(reader, page) };
    }
  } catch (error) {
    reader.close();
    throw error;
  }
}

async function* chunksOf(
  reader: PageReader<'read-snapshot'>,
  first: Page<'read-snapshot'>,
): AsyncGenerator<Uint8Array> {
  try {
    for (let page = first, count = 0; ; page = await reader.nextPageOfSameReplica(count)) {
      count += page.chunks.length;
      for (const { bytes } of page.chunks) if (bytes.length > 0) yield bytes;
      if (page.isLast) return;
    }
  } finally {
    reader.close();
  }
}
