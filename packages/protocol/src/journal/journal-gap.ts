/** Helps readers that tail a journal to cross a gap in its indexes, as when `kvctl load` writes later entries. */
import { KvdError } from '../errors.js';
import type { JournalPage } from '../requests/responses.js';

/** A key suffix that sorts after the keys of all entries. */
export const JOURNAL_END = ':';

/**
 * Reads a page starting at `from`, which was previously the end of the journal. `firstNewIndex` is the index of the
 * first entry appended since then. As long as that entry still exists, nothing is missing, and the reader continues
 * with the journal's first entry.
 *
 * @throws KvdError KVD_COMPACTED: entries were deleted before they could be read
 */
export async function readJournalAcrossGap(
  read: (from: number) => Promise<JournalPage>,
  from: number,
  firstNewIndex: number | null,
): Promise<JournalPage> {
  try {
    return await read(from);
  } catch (error) {
    if (firstNewIndex === null || !(error instanceof KvdError) || error.code !== 'KVD_COMPACTED') throw error;
    const page = await read(0);
    const [first] = page.entries;
    if (first === undefined || first.index < from || first.index > firstNewIndex) throw error;
    return page;
  }
}
