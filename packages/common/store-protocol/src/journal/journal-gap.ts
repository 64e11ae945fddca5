/**
 * Helps readers that tail a journal (an application's append-only log, with entries numbered from 1) to cross a gap in
 * its indexes. Example: a reader waits at index 1 of an empty journal, and `kvctl load` imports entries from index 500
 * on. Reading from 1 now fails with KVD_COMPACTED, although the reader has missed nothing.
 */
import { KvdError } from '@kvd/protocol';
import type { JournalPage } from '../requests/responses.js';

/** A key suffix that sorts after the keys of all entries: those end in digits, and `:` follows `9` in ASCII. */
export const JOURNAL_END = ':';

/**
 * Reads a page starting at index `from`, which was previously the end of the journal. `firstNewIndex` is the index of
 * the first entry appended since then, or null if that is unknown. If the read fails with KVD_COMPACTED but that entry
 * still exists, nothing is missing, and the page starts at the journal's oldest entry (`read(0)`).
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
