/** Reads a page of a journal: its entries, with the author and time of each. */
import {
  JOURNAL_END,
  type Entry,
  journalDigits,
  journalIndex,
  type JournalPage,
  journalPrefix,
  type JournalRequest,
  KvdError,
  type ScanPage,
} from '@kvd/protocol';
import type { Done } from '@kvd/replica';
import type { StateModel } from '../apply/model.js';
import type { OrderedStore } from '../../database/ordered-store.js';
import { notesOf } from './notes.js';
import { scanState } from './scan.js';

const SCAN = {
  type: 'scan',
  timeoutMs: 0,
  consistency: 'stale',
  keysOnly: false,
  countOnly: false,
  revision: 0,
  reverse: false,
} as const;
interface Numbered {
  readonly index: number;
  readonly entry: Entry;
}

export function journalPage(
  store: OrderedStore,
  model: StateModel,
  { journal, from, limit }: Pick<JournalRequest, 'journal' | 'from' | 'limit'>,
  done: Done<JournalPage>,
): void {
  const prefix = journalPrefix(journal);
  const to = Buffer.from(prefix + JOURNAL_END);
  const last = model.journals.lastOf(prefix);
  const nothing: JournalPage = { type: 'journal', entries: [], last, more: false, revision: model.revision };
  const scan = (first: Uint8Array, count: number, then: (page: ScanPage, found: Numbered[]) => void): void =>
    scanState(store, model, { ...SCAN, from: first, to, limit: count }, (error, page) => {
      if (error !== null) return done(error, nothing);
      const found = page.entries.flatMap((entry) => {
        const index = journalIndex(prefix, Buffer.from(entry.key).toString('utf8'));
        return index === null ? [] : [{ index, entry }];
      });
      // Somebody may have put other keys there.
      if (found.length === 0 && page.next !== null) scan(page.next, count, then);
      else then(page, found);
    });
  const answer = ({ next, revision }: ScanPage, found: readonly Numbered[]): void => {
    const revisions = [...new Set(found.map(({ entry }) => entry.modRevision))].sort((a, b) => a - b);
    notesOf(store, model, { from: prefix, to: prefix + JOURNAL_END }, revisions, (error, notes) => {
      const entries = found.map(({ index, entry: { value, modRevision } }) => {
        const { wallMs = 0, principal = '' } = notes.get(modRevision) ?? {};
        return { index, value, wallMs, principal };
      });
      done(error, { ...nothing, entries, more: next !== null, revision });
    });
  };
  scan(Buffer.from(prefix + journalDigits(from)), limit, (page, found) => {
    if (from === 0 || from > last || found[0]?.index === from) return answer(page, found);
    // The entry is missing. That is an error only if all before it are missing, too: single entries may have
    // been deleted.
    scan(Buffer.from(prefix), 1, (_, [first]) => {
      if (first !== undefined && first.index < from) return answer(page, found);
      const message = `the first entry of journal '${journal}' that is there is ${first?.index ?? last + 1}, not ${from}`;
      done(new KvdError('KVD_COMPACTED', message), nothing);
    });
  });
}
