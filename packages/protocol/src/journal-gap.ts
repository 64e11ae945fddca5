/** For readers that follow a journal: its numbers may go on behind a gap, as when `kvctl load` puts later entries. */
import { KvdError } from './errors.js';
import type { JournalPage } from './requests/responses.js';

/** Behind the keys of all entries. */
export const JOURNAL_END = ':';

/**
 * Reads a page from `from` on, where nothing was before. `came`: the number of the first entry that came since. As long
 * as that is there, nothing is missing, and the reader goes on with the first entry.
 *
 * @throws KvdError KVD_COMPACTED: entries were deleted before they could be read
 */
export async function readJournalOn(
  read: (from: number) => Promise<JournalPage>,
  from: number,
  came: number | null,
): Promise<JournalPage> {
  try {
    return await read(from);
  } catch (error) {
    if (came === null || !(error instanceof KvdError) || error.code !== 'KVD_COMPACTED') throw error;
    const page = await read(0);
    const [first] = page.entries;
    if (first === undefined || first.index < from || first.index > came) throw error;
    return page;
  }
}
