/** Serves the request that lists journals, with the last number and the retention policy of each. */
import {
  JOURNAL_PAGE_MAX,
  journalPrefix,
  JOURNALS_PREFIX,
  type JournalsPage,
  type JournalsRequest,
  type Revision,
} from '@kvd/protocol';
import type { JournalTable } from './journal-table.js';

export function journalsPage(
  table: JournalTable,
  { after }: Pick<JournalsRequest, 'after'>,
  revision: Revision,
): JournalsPage {
  const afterPrefix = after === '' ? '' : journalPrefix(after);
  const found = table.prefixes(JOURNALS_PREFIX, afterPrefix, JOURNAL_PAGE_MAX + 1);
  const journals = found.slice(0, JOURNAL_PAGE_MAX).map((prefix) => {
    const name = prefix.slice(JOURNALS_PREFIX.length, -1);
    return { name, last: table.lastOf(prefix), ...table.retentionOf(prefix) };
  });
  return { type: 'journals', journals, more: found.length > journals.length, revision };
}
